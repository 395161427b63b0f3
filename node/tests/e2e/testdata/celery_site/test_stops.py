"""What becomes of tasks when their worker stops, and when its pool forks."""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import unittest
import uuid
from functools import partial
from typing import Any
from unittest import mock

import support
import workmanager
from celery import signals
from celery.contrib.testing.worker import start_worker
from celery.exceptions import WorkerLostError
from celery.worker import state
from celery.worker.request import Request

app = support.make_app("stops", worker_proc_alive_timeout=60)


def _run_until_allowed(task_id: str) -> str:
    support.record("run", task_id)
    support.wait_for(lambda: count(task_id, "allow"), 600)
    return "done"


class RecordedRequest(Request):
    """Records when the worker learns that a process has the task. Before that, Celery's cold stop would wait for it."""

    def on_accepted(self, pid: int, time_accepted: float) -> None:
        super().on_accepted(pid, time_accepted)
        support.record("accept", self.id, worker=os.getpid())


@app.task(bind=True, name="early", Request=RecordedRequest)
def early(self: Any) -> str:
    return _run_until_allowed(self.request.id)


@app.task(bind=True, name="late", acks_late=True, Request=RecordedRequest)
def late(self: Any) -> str:
    return _run_until_allowed(self.request.id)


@app.task(bind=True, name="limited", rate_limit="1/h")
def limited(self: Any) -> str:
    return _run_until_allowed(self.request.id)


@app.task(name="errback")
def errback(request: Any, error: BaseException, traceback: Any) -> None:
    support.record("errback", request.id, error=type(error).__name__)


@app.task(name="parent", ignore_result=True)
def parent(batch: str) -> None:
    support.record("run", batch)
    child.apply_async(queue=batch)


@app.task(name="child", ignore_result=True)
def child() -> None:
    pass


@signals.worker_ready.connect
def _speed_up_forks(**_: Any) -> None:
    gc.freeze()  # the pool collects garbage before each fork


@signals.task_received.connect
def _record_receipt(request: Any, **_: Any) -> None:
    support.record("receive", request.id)


def count(task_id: str, event: str) -> int:
    return sum(entry["event"] == event for entry in support.records(task_id))


def send(task: Any, queue: str) -> str:
    return str(task.apply_async(queue=queue, link_error=errback.s()).id)


def start(task: Any, queue: str) -> str:
    task_id = send(task, queue)
    support.wait_for(lambda: count(task_id, "run"))
    return task_id


def allow(*task_ids: str) -> None:
    for task_id in task_ids:
        support.record("allow", task_id)


def job_of(task_id: str) -> workmanager.Job:
    [job] = support.jobs_of(task_id)
    return job


def wait_for_end(task_id: str) -> workmanager.Job:
    support.wait_for(lambda: job_of(task_id)["state"] not in ("queued", "leased"), 180)
    return job_of(task_id)


def worker(queues: str, *args: str) -> contextlib.AbstractContextManager[support.Worker]:
    return support.worker("test_stops", "-Q", queues, "-c", "3", *args)


class Case(unittest.TestCase):
    def assert_succeeds(self, task_id: str, runs: int) -> None:
        self.assertEqual(wait_for_end(task_id)["state"], "completed")
        self.assertEqual(app.AsyncResult(task_id).result, "done")
        self.assertEqual((count(task_id, "run"), count(task_id, "errback")), (runs, 0))

    def assert_fails_as_lost(self, task_id: str) -> None:
        job = wait_for_end(task_id)
        self.assertEqual(job["state"], "failed")
        self.assertIn("WorkerLostError", job["error"])
        self.assertIsInstance(app.AsyncResult(task_id).result, WorkerLostError)
        self.assertEqual((count(task_id, "run"), count(task_id, "errback")), (1, 1))


class Signals(Case):
    def test_sigterm_waits_and_sigkill_follows_acks_late(self) -> None:
        """The two run side by side: when the killed worker's leases expire, the older tasks have outlasted theirs."""
        with worker("term", "-n", "term@test") as stopping, worker("kill", "-n", "kill@test") as killed:
            long_tasks = start(early, "term"), start(late, "term")
            stopping.terminate()

            first_limited = start(limited, "kill")
            allow(first_limited)
            self.assert_succeeds(first_limited, runs=1)
            killed_early, killed_late = start(early, "kill"), start(late, "kill")
            waiting = send(limited, "kill")
            support.wait_for(lambda: count(waiting, "receive"))
            os.killpg(killed.pid, signal.SIGKILL)
            killed.wait()
            allow(killed_early, killed_late, waiting)

            with worker("term,kill", "-n", "kill@test"):
                self.assert_fails_as_lost(killed_early)
                self.assert_succeeds(killed_late, runs=2)
                self.assert_succeeds(waiting, runs=1)

                self.assertIsNone(stopping.poll())
                allow(*long_tasks)
                self.assertEqual(stopping.wait(120), 0)
                for task_id in long_tasks:
                    self.assert_succeeds(task_id, runs=1)
                    self.assertEqual(job_of(task_id)["attempts"], 1)

    def test_sigquit_follows_acks_late(self) -> None:
        for pool in "prefork", "gevent":
            with self.subTest(pool=pool):
                queue = "quit-" + pool
                with worker(queue, "-P", pool) as stopping:
                    stopped_early, stopped_late = start(early, queue), start(late, queue)
                    for task_id in stopped_early, stopped_late:
                        support.wait_for(partial(count, task_id, "accept"))
                    stopping.send_signal(signal.SIGQUIT)
                    stopping.wait(120)
                for task_id in stopped_early, stopped_late:
                    self.assertEqual(job_of(task_id)["state"], "queued", stopping.log())
                allow(stopped_early, stopped_late)
                with worker(queue, "-P", "solo"):
                    self.assert_fails_as_lost(stopped_early)
                    self.assert_succeeds(stopped_late, runs=2)

    def test_sigterm_releases_a_task_that_waits_for_its_rate_limit(self) -> None:
        with worker("limit") as stopping:
            running, waiting = start(limited, "limit"), send(limited, "limit")
            support.wait_for(lambda: count(waiting, "receive"))
            stopping.terminate()
            support.wait_for(lambda: job_of(waiting)["state"] == "queued")
            allow(running, waiting)
            self.assertEqual(stopping.wait(120), 0)
        self.assert_succeeds(running, runs=1)
        with worker("limit", "-P", "solo"):
            self.assert_succeeds(waiting, runs=1)


class UnderHandlers(Case):
    def worker(self, queue: str) -> contextlib.AbstractContextManager[support.Worker]:
        flags = "--handlers", "-j", "2", "--per-process", "2", "--shutdown-timeout", "1s"
        prefix = os.environ["SITE_BINARY"], "worker", *flags, "--"
        return support.worker("test_stops", "-Q", queue, "-c", "2", prefix=prefix)

    def test_end_of_the_grace_follows_acks_late(self) -> None:
        with self.worker("grace"):
            stopped_early, stopped_late = start(early, "grace"), start(late, "grace")
        allow(stopped_early, stopped_late)

        with self.worker("grace"):
            self.assert_fails_as_lost(stopped_early)
            self.assert_succeeds(stopped_late, runs=2)

    def test_crash_of_celery_follows_acks_late(self) -> None:
        with self.worker("crash"):
            killed_early, killed_late = start(early, "crash"), start(late, "crash")
            support.wait_for(lambda: count(killed_late, "accept"))
            (pid,) = (entry["worker"] for entry in support.records(killed_late) if entry["event"] == "accept")
            os.kill(pid, signal.SIGKILL)

            support.wait_for(lambda: count(killed_late, "run") == 2, 120)
            allow(killed_late, killed_early)
            self.assert_fails_as_lost(killed_early)
            self.assert_succeeds(killed_late, runs=2)


class EmbeddedWorker(Case):
    def test_a_stop_just_after_a_task_is_written_to_a_process_keeps_its_outcome(self) -> None:
        for flag in "should_stop", "should_terminate":
            with self.subTest(flag=flag):
                self.stop_at_handover(flag)

    def test_a_celery_without_a_needed_name_is_refused(self) -> None:
        with mock.patch.dict(vars(state)):
            del state.task_ready
            with self.assertRaisesRegex(SystemExit, "workmanager does not support .* celery.worker.state.task_ready"):
                app.WorkController(pool="solo")
            # A worker that empties the old broker is left alone.
            moving = support.make_app("moving", broker_read_url="memory://")
            self.assertNotIn("start", vars(moving.WorkController(pool="solo")))

    def stop_at_handover(self, flag: str) -> None:
        def stop_soon(sender: Any, **_: Any) -> None:
            # The loop's next turn writes the task, and the worker stops before it reads the process's answer.
            sender.call_soon(setattr, state, flag, 0)

        signals.task_received.connect(stop_soon)
        try:
            # Without the outcome, the process waits 30 s for the pool.
            with start_worker(app, pool="prefork", queues=[flag], perform_ping_check=False, shutdown_timeout=25):
                task_id = str(uuid.uuid4())
                allow(task_id)
                late.apply_async(queue=flag, task_id=task_id)
                support.wait_for(lambda: count(task_id, "run"))
        finally:
            signals.task_received.disconnect(stop_soon)
            setattr(state, flag, None)
        self.assertEqual(job_of(task_id)["state"], "completed")
        self.assertEqual(count(task_id, "run"), 1)


class Forks(unittest.TestCase):
    def test_each_new_process_can_send_a_task(self) -> None:
        """The worker's threads use TLS while the pool forks, and a child must inherit none of their locks."""
        total = int(os.environ["SITE_FORKS"])
        batch = uuid.uuid4().hex
        for _ in range(total):
            parent.apply_async([batch], queue="forks")
        with workmanager.Client(os.environ["WORKMANAGER_NODE"]) as client:

            def jobs(queue: str, **where: Any) -> int:
                return len(list(client.jobs(kind="celery." + queue, **where)))

            with support.worker("test_stops", "-Q", "forks", "-c", "8", "--max-tasks-per-child", "1") as process:
                while (done := count(batch, "run")) < total:
                    support.wait_for(lambda: count(batch, "run") > done, 120)
                support.wait_for(lambda: jobs("forks", state="completed") == total, 120)
            self.assertEqual(jobs(batch), total)
        self.assertEqual(count(batch, "run"), total)
        self.assertNotIn("ERROR", process.log())  # such as for a process that hung before its first task
