"""Leases while a task blocks its worker, and results after a node has given up on a job."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import signal
import sys
import threading
import unittest
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import support
import workmanager
from celery import chain, chord
from celery.exceptions import ChordError, WorkerLostError
from workmanager_celery import leases, lost, messages, private, renewer
from workmanager_celery import worker as transport_worker

LEASE = 6  # seconds
MAX_LOST_WORKERS = 5

transport_worker._LEASE = LEASE
lost._INTERVAL = 1

app = support.make_app("leases", worker_proc_alive_timeout=60)
client = workmanager.Client()


@app.task(bind=True, name="block", acks_late=True)
def block(self: Any, path: str) -> str:
    """Hold the GIL until the file is unlocked."""
    with open(path) as file:
        support.record("run", self.request.id)
        while ctypes.PyDLL(None).flock(file.fileno(), fcntl.LOCK_EX):
            pass  # a signal has interrupted it
    return "done"


@app.task(bind=True, name="late", acks_late=True, reject_on_worker_lost=True)
def late(self: Any, *_: object) -> str:
    support.record("run", self.request.id)
    return "done"


@app.task(bind=True, name="crash", acks_late=True)
def crash(self: Any) -> None:
    """Kill the main process, if the pool has no other."""
    support.record("run", self.request.id)
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(name="errback")
def errback(request: Any, error: BaseException, traceback: Any) -> None:
    support.record("errback", request.id, error=type(error).__name__)


def count(task_id: str, event: str) -> int:
    return sum(entry["event"] == event for entry in support.records(task_id))


def new_queue() -> str:
    return uuid.uuid4().hex


def job_of(task_id: str) -> workmanager.Job:
    [job] = support.jobs_of(task_id)
    return job


def worker(queue: str, pool: str = "threads") -> contextlib.AbstractContextManager[support.Worker]:
    return support.worker("test_leases", "-Q", queue, "-P", pool, "-c", "2", "-n", f"{uuid.uuid4().hex}@test")


def lease(kind: str, name: str, seconds: float) -> None:
    """Lease a job, and never renew it."""
    query = {"worker": name, "lease": seconds, "jobs": 1}
    support.wait_for(lambda: private.request(client, "POST", f"/v1/work/{kind}", query, wait=5))


def wait_for_expiry(seconds: float) -> None:
    """Return when the node has ended a new lease of this length."""
    job = client.submit(new_queue())
    lease(job["kind"], "witness", seconds)
    support.wait_for(lambda: client.get(job)["state"] == "queued")


def abandon(queue: str, task_id: str) -> workmanager.Job:
    """Lose a task's job until the node fails it. It must be the only job of its queue."""
    for number in range(MAX_LOST_WORKERS):
        lease(messages.kind_of(queue), f"{queue}-{number}", 1)
    return client.wait(job_of(task_id), 60)


def cleanups(job: workmanager.Job) -> list[str]:
    """Return the states of a job's cleanup jobs."""
    return [found["state"] for found in client.jobs(name=f"failure of {job['id']}")]


def status_of(pid: int) -> dict[str, str]:
    """Return the fields of /proc/PID/status, or nothing if the process has ended."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return {}
    fields = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
    return {} if fields["State"].startswith("Z") else fields


def wait_for_renewer(parent: int) -> int:
    """Return the process ID of a worker's renewer, once that has started its thread."""

    def find() -> int:
        for path in Path("/proc").glob("[0-9]*"):
            status = status_of(int(path.name))
            if status.get("PPid") == str(parent) and status["Threads"] == "2":
                return int(path.name)
        return 0

    return int(support.wait_for(find))


@contextlib.contextmanager
def locked_file() -> Iterator[str]:
    path = support.DIRECTORY / uuid.uuid4().hex
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield str(path)


class Renewer(unittest.TestCase):
    def test_renews_only_for_a_late_worker_and_for_an_hour(self) -> None:
        for silence, since_renewal, expected in [
            (3, 1000, False),
            (14, 1000, False),
            (16, 1000, True),
            (20, 4, False),
            (30, 11, True),
            (3599, 11, True),
            (3601, 11, False),
        ]:
            with self.subTest(silence=silence, since_renewal=since_renewal):
                self.assertEqual(renewer._is_due(30, silence, since_renewal), expected)

    def test_blocked_workers_keep_their_leases(self) -> None:
        with contextlib.ExitStack() as stack:
            workers = {queue: stack.enter_context(worker(queue, queue)) for queue in ("threads", "gevent")}
            children = [wait_for_renewer(process.pid) for process in workers.values()]
            with locked_file() as first, locked_file() as second:
                tasks = [block.apply_async([path], queue=queue) for path, queue in zip((first, second), workers)]
                support.wait_for(lambda: all(count(task.id, "run") for task in tasks))
                for pid in children:  # a service manager signals every process, and a warm stop needs renewals
                    os.kill(pid, signal.SIGTERM)
                wait_for_expiry(2 * LEASE)
                jobs = [job_of(task.id) for task in tasks]
            self.assertEqual([(job["state"], job["attempts"]) for job in jobs], [("leased", 1)] * 2)
            for task in tasks:
                self.assertEqual(client.wait(job_of(task.id), 60)["state"], "completed")
                self.assertEqual((task.result, count(task.id, "run")), ("done", 1))
        self.assertEqual([status_of(pid) for pid in children], [{}, {}])

    def test_ends_with_a_killed_worker(self) -> None:
        with worker(new_queue()) as process:
            child = wait_for_renewer(process.pid)
            process.kill()
            process.wait()
            support.wait_for(lambda: not status_of(child))

    def test_worker_warns_once_and_continues_after_its_death(self) -> None:
        queue = new_queue()
        with worker(queue) as process:
            os.kill(wait_for_renewer(process.pid), signal.SIGKILL)
            support.wait_for(lambda: "may run twice" in process.log())
            self.assertEqual(late.apply_async(queue=queue).get(60), "done")
        self.assertEqual(process.log().count("may run twice"), 1)

    def test_warns_if_it_cannot_start(self) -> None:
        for name, value in [("frozen", True), ("executable", ""), ("executable", str(support.DIRECTORY / "absent"))]:
            leaser = mock.Mock()
            with self.subTest(name=name, value=value), mock.patch.object(sys, name, value, create=True):
                with self.assertLogs("workmanager.celery", "WARNING"):
                    renewer.start(leaser, LEASE)()
                leaser.watch_leases.assert_not_called()


class Consumer:
    """Runs each job of a Leaser in a thread."""

    def __init__(self, handler: Callable[[workmanager.Attempt], object]) -> None:
        self.reserve = leases.Reserve(0)
        self._handler = handler

    def accept(self, batch: list[leases.Leased]) -> None:
        for leased in batch:
            threading.Thread(target=lambda each: each.end(self._handler(each.job)), args=[leased]).start()

    def on_dropped(self, job: workmanager.Attempt) -> None:
        pass


class Leaser(unittest.TestCase):
    @contextlib.contextmanager
    def running(self, leaser: private.Leaser, stop: threading.Event) -> Iterator[None]:
        thread = threading.Thread(target=leaser.run)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def test_job_of_a_late_response_does_not_run_if_another_worker_has_it(self) -> None:
        kind, stop, slow_client = new_queue(), threading.Event(), workmanager.Client()
        taken = client.submit(kind, "taken")
        transport = slow_client._transport
        try_nodes = transport.request
        later: list[workmanager.Job] = []
        inputs: list[bytes] = []

        def delay_first_lease(request: Any, **options: Any) -> Any:
            response = try_nodes(request, **options)
            if request.path.startswith("/v1/work/") and response and not later:
                lease(kind, "other", 600)
                later.append(client.submit(kind, "later"))
            return response

        consumer = Consumer(lambda job: inputs.append(job.input))
        leaser = private.Leaser(slow_client, consumer, [kind], 1, name="slow", stop=stop, lease=2)
        with slow_client, mock.patch.object(transport, "request", delay_first_lease), self.running(leaser, stop):
            client.wait(support.wait_for(lambda: later)[0], 60)
        self.assertEqual(inputs, [b"later"])
        self.assertEqual(client.get(taken)["worker"], "other")

    def test_reconfigure_changes_the_kinds_and_the_slots(self) -> None:
        old, new, stop = new_queue(), new_queue(), threading.Event()
        both_run = threading.Barrier(2, timeout=60)
        leaser = private.Leaser(client, Consumer(lambda job: both_run.wait()), [old], 1, name="changing", stop=stop)
        leaser.reconfigure([old], 0)
        with self.running(leaser, stop):
            wait_for_expiry(1)
            jobs = [client.submit(new, retries=0) for _ in range(2)]
            leaser.reconfigure([new], 2)
            self.assertEqual([client.wait(job, 60)["state"] for job in jobs], ["completed"] * 2)


class Reserve(unittest.TestCase):
    def test_size_is_the_number_of_recent_short_tasks(self) -> None:
        plain = {"lookup": messages.REVOKED_KIND}
        limited = {**plain, "limited": True}
        recent = [9.95] * 3
        for name, batches, paused_at, began, expected in [
            ("short tasks", [plain], 0, recent, 3),
            ("long or old tasks", [plain], 0, [9.95, 9.85, 2], 1),
            ("the maximum", [plain], 0, recent * 100, 128),
            ("no response yet", [], 0, recent, 0),
            ("a batch without a lookup", [plain, {}], 0, recent, 0),
            ("a limit", [plain, limited], 0, recent, 0),
            ("a removed limit", [limited, plain], 0, recent, 3),
            ("a recent pause", [plain], 9.1, recent, 0),
            ("an earlier pause", [plain], 8.9, recent, 3),
        ]:
            reserve = leases.Reserve(leases.MAX_AHEAD)
            reserve.pause(paused_at)
            for batch in batches:
                reserve.record_batch(batch)
            for began_at in began:
                reserve.record_end(began_at)
            with self.subTest(name):
                self.assertEqual(reserve.size(10), expected)

    def test_only_a_first_attempt_with_its_input_can_be_held(self) -> None:
        for attempt, download, expected in [(1, None, True), (2, None, False), (1, mock.Mock(), False)]:
            with self.subTest(attempt=attempt, download=download):
                leased = leases.Leased(mock.Mock(attempt=attempt), mock.Mock(), download=download)
                self.assertEqual(leased.can_be_held(), expected)

    def test_room_waits_until_half_is_used(self) -> None:
        for limit, free, expected in [(10, 2, 12), (10, -4, 6), (10, -5, 0), (1, 0, 0), (0, 2, 2), (0, -1, 0)]:
            reserve = leases.Reserve(limit)
            reserve.record_batch({"lookup": messages.REVOKED_KIND})
            for _ in range(20):
                reserve.record_end(0)
            with self.subTest(limit=limit, free=free):
                self.assertEqual(reserve.room(free, 0), expected)


class Abandoned(unittest.TestCase):
    def test_one_worker_stores_the_failure_and_retry_runs_the_task(self) -> None:
        queue, chord_queue = new_queue(), new_queue()
        last = chain(late.s().set(queue=queue).on_error(errback.s()), late.s().set(queue=queue))()
        first = last.parent
        job = abandon(queue, first.id)
        self.assertEqual((job["state"], first.state), ("failed", "PENDING"))
        body = chord([late.s().set(queue=chord_queue)], late.s().set(queue=queue))()
        abandon(chord_queue, body.parent.results[0].id)

        with worker(f"{queue},{chord_queue}", "prefork"), worker(f"{queue},{chord_queue}"):
            support.wait_for(lambda: cleanups(job) == ["completed"] and body.ready())
            self.assertIsInstance(app.AsyncResult(first.id).result, WorkerLostError)
            self.assertIn("5 workers were lost", str(app.AsyncResult(first.id).result))
            self.assertEqual(last.state, "FAILURE")
            self.assertIsInstance(body.result, ChordError)
            self.assertEqual((client.get(job)["state"], count(first.id, "run")), ("failed", 0))

            client.retry(job)
            support.wait_for(lambda: app.AsyncResult(last.id).successful())
        self.assertEqual(app.AsyncResult(first.id).result, "done")
        self.assertEqual((count(first.id, "run"), count(first.id, "errback")), (1, 1))
        self.assertEqual(cleanups(job), ["completed"])

    def test_crash_of_a_handler_process_fails_the_result(self) -> None:
        queue = new_queue()
        task = crash.apply_async(queue=queue, link_error=errback.s())

        prefix = [os.environ["SITE_BINARY"], "worker", "--handlers", "-j", "1", "--"]
        with support.worker("test_leases", "-Q", queue, "-P", "solo", prefix=prefix):
            job = client.wait(job_of(task.id), 180)
            self.assertRegex(job["error"], "^the handler process crashed")
            support.wait_for(lambda: cleanups(job) == ["completed"], 120)

        self.assertIsInstance(task.result, WorkerLostError)
        self.assertEqual((count(task.id, "run"), count(task.id, "errback")), (2, 1))

    def test_stored_success_stays_and_stale_cleanup_does_nothing(self) -> None:
        queues = [new_queue() for _ in range(3)]
        succeeded, revoked, retried = (late.apply_async(queue=queue, link_error=errback.s()) for queue in queues)

        app.backend.mark_as_done(succeeded.id, "stored")
        succeeded_job = abandon(queues[0], succeeded.id)

        lease(messages.kind_of(queues[1]), "lost", 1)
        app.backend.mark_as_done(revoked.id, "stored")
        client.cancel(client.submit(messages.REVOKED_KIND, name=revoked.id, delay="24h"))

        retried_job = abandon(queues[2], retried.id)
        lost._submit_cleanup(retried_job)
        client.retry(retried_job)
        invalid = client.submit(messages.kind_of(queues[2]), b'{"abandoned": 1')

        with worker(",".join(queues)):
            support.wait_for(lambda: cleanups(succeeded_job) == cleanups(retried_job) == ["completed"])
            for task in revoked, retried:
                self.assertEqual(client.wait(job_of(task.id), 60)["state"], "completed")
            self.assertIn("InvalidTaskError", client.wait(invalid, 60)["error"])
        tasks = succeeded, revoked, retried
        outcomes = [(task.result, count(task.id, "run"), count(task.id, "errback")) for task in tasks]
        self.assertEqual(outcomes, [("stored", 0, 0), ("stored", 0, 0), ("done", 1, 0)])

    def test_error_of_a_task_is_not_taken_for_the_nodes(self) -> None:
        for error, expected in [
            ("5 workers were lost while running this job; the job may be killing its worker", True),
            ("10 attempts were lost, on 1 worker; the job may be killing its worker", True),
            ("JobFailed: 5 workers were lost while running this job; the job may be killing its worker", False),
            ("the handler process crashed: exit 1: MemoryError", True),
            ("JobFailed: the handler process crashed: exit 1", False),
        ]:
            with self.subTest(error):
                self.assertEqual(lost._is_abandoned({"state": "failed", "error": error}), expected)
