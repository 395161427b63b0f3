"""Revoking and ping."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

import support
import workmanager
from celery import Task, chord, group, signals, uuid
from kombu.exceptions import OperationalError
from workmanager_celery import clients, control, messages, private, results

app = support.make_app("test_control", task_default_queue="control")
client = workmanager.Client(os.environ["WORKMANAGER_NODE"])

WORKER = "control@test"


@signals.task_prerun.connect
def record_run(task_id: str, **_: Any) -> None:
    support.record("run", task_id)


@signals.task_received.connect
def hold_before_start(request: Any, **_: Any) -> None:
    """Keep a leased task from starting, as a rate limit does, but for as long as the test needs."""
    if request.args == ["hold"]:
        support.record("received", request.id)
        time.sleep(1.1)  # a shorter wait leads to no second check
        support.wait_for(lambda: "unblock" in events(request.id))


@signals.task_revoked.connect
def record_revocation(request: Any, signum: int | None, **_: Any) -> None:
    support.record("revoked", request.id, signum=signum)


def events(task_id: str) -> list[str]:
    return [entry["event"] for entry in support.records(task_id)]


@app.task
def nothing(*_: Any) -> None:
    pass


@app.task(bind=True)
def block(self: Task) -> None:
    support.wait_for(lambda: "unblock" in events(self.request.id), 300)


def revoke(task_ids: list[str], **options: Any) -> list[Any]:
    """Revoke tasks, and return the requests, except the polls, whose number depends on the machine."""
    send = workmanager._Transport.request
    with mock.patch.object(workmanager._Transport, "request", autospec=True, side_effect=send) as spy:
        app.control.revoke(task_ids, **options)
    return [call.args[1] for call in spy.call_args_list if not call.args[1].path.startswith("/v1/actions/")]


def send_unread(count: int, **options: Any) -> tuple[str, list[str]]:
    """Send tasks to a new queue. Return its kind and their IDs."""
    queue = uuid()
    result = group(nothing.si() for _ in range(count)).apply_async(queue=queue, **options)
    return messages.kind_of(queue), [task.id for task in result.results]


def rated_queue() -> str:
    """Return a new queue that has a rate and no worker. Its kind has a "+", which goes into a URL."""
    queue = f"rated/{uuid()}"
    private.request(client, "PUT", f"/v1/kinds/{messages.kind_of(queue)}/limit", body={"rate": "1/1h"})
    return queue


def job_states(*task_ids: str) -> list[str]:
    return [job.get("delayed", job["state"]) for task_id in task_ids for job in support.jobs_of(task_id)]


@contextlib.contextmanager
def full_queue(room: int) -> Iterator[None]:
    """Fill the queue up to the node's --max-open-jobs, except for some room."""
    try:
        clients.retrying_for(0).submit_many([{"kind": "filler"}] * 2000)
    except workmanager.SubmitFailed as error:
        for index in range(room):
            client.cancel(error.stored[index])
    else:
        raise AssertionError("the queue has no limit")
    try:
        yield
    finally:
        client.cancel(kind="filler")


class ControlTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.early = nothing.delay()
        cls.early.revoke()
        cls.early_state = cls.early.state
        stack = contextlib.ExitStack()
        cls.addClassCleanup(stack.close)
        cls.worker = stack.enter_context(support.worker("test_control", "-c", "1", "-n", WORKER))

    def assert_ends(self, task_id: str, state: str) -> None:
        self.assertEqual(client.wait(support.jobs_of(task_id)[0], 60)["state"], state)

    def assert_discarded(self, result: Any) -> None:
        self.assert_ends(result.id, "cancelled")
        self.assertEqual(result.state, "REVOKED")
        self.assertEqual([event for event in events(result.id) if event in ("run", "revoked")], ["revoked"])

    def start_blocking_task(self, **options: Any) -> Any:
        result = block.apply_async(**options)
        self.addCleanup(support.record, "unblock", result.id)
        support.wait_for(lambda: "run" in events(result.id))
        return result

    def test_revoke_while_no_worker_runs(self) -> None:
        self.assertEqual(self.early_state, "REVOKED")
        self.assert_discarded(self.early)

    def test_revoke_of_delayed_and_future_tasks(self) -> None:
        delayed = nothing.apply_async(countdown=3600)
        future_id = uuid()
        app.control.revoke([delayed.id, future_id])
        self.assertEqual(app.AsyncResult(future_id).state, "REVOKED")
        self.assert_discarded(delayed)
        self.assert_discarded(nothing.apply_async(task_id=future_id))

    def assert_recorded(self, prefix: str, task_ids: list[str]) -> None:
        where: Any = {"kind": messages.REVOKED_KIND, "search": prefix}
        support.wait_for(lambda: all(job["state"] == "cancelled" for job in client.jobs(**where)))
        self.assertCountEqual([job["name"] for job in client.jobs(**where)], task_ids)

    def test_revoke_of_a_list_tells_the_workers_after_a_few_requests(self) -> None:
        task_ids = [f"listed-{n}" for n in range(200)]
        paths = [request.path for request in revoke(task_ids)]
        broadcast = next(i for i, path in enumerate(paths) if path.startswith("/v1/channels/"))
        self.assertIn(broadcast, range(1, 5))
        self.assertLess(len(paths), 12)
        self.assert_recorded("listed-", task_ids)

    def test_revoke_of_delayed_tasks_takes_a_few_requests(self) -> None:
        kind, task_ids = send_unread(100, countdown=3600)
        spared = task_ids.pop()
        with mock.patch.object(control, "_PAGE_JOBS", 60):
            requests = revoke(task_ids)
        self.assertEqual({app.AsyncResult(task_id).state for task_id in task_ids}, {"REVOKED"})
        self.assertEqual([job["name"].split()[0] for job in client.jobs(kind=kind, state="scheduled")], [spared])
        self.assertLess(len(requests), 15)

    def test_revoke_of_a_few_among_many_searches(self) -> None:
        _, task_ids = send_unread(20)
        with mock.patch.object(control, "_PAGE_JOBS", 2):
            requests = revoke(task_ids[:5])
        self.assertEqual(sum(request.path == "/v1/jobs" for request in requests), 1 + 5)
        self.assertEqual([app.AsyncResult(task_id).state for task_id in task_ids[:6]], ["REVOKED"] * 5 + ["PENDING"])

    def test_revoke_changes_jobs_singly_if_actions_are_refused(self) -> None:
        kind, task_ids = send_unread(5, countdown=3600)
        with mock.patch.object(control, "_run_action", return_value=False):
            revoke(task_ids)
        self.assertEqual(list(client.jobs(kind=kind, state="scheduled")), [])

    def test_terminate_of_a_list_matches_the_exact_ids(self) -> None:
        running = self.start_blocking_task()
        delayed = [nothing.apply_async(task_id=task_id, countdown=3600) for task_id in ("a b", "a", "a b c", "A b")]
        revoke([running.id, "a b", *(uuid() for _ in range(5))], terminate=True, destination=["absent"])
        self.assert_ends(running.id, "cancelled")
        self.assertEqual([result.state for result in delayed], ["REVOKED"] + ["PENDING"] * 3)

    def test_nearly_full_queue_takes_all_records_in_batches(self) -> None:
        task_ids = [f"crowded-{n}" for n in range(200)]
        with full_queue(room=50):
            self.assertLess(len(revoke(task_ids)), 25)
        self.assert_recorded("crowded-", task_ids)

    def test_full_queue_still_tells_the_workers_and_terminates(self) -> None:
        running = self.start_blocking_task()
        delayed = nothing.apply_async(countdown=3600)
        with full_queue(room=0), self.assertRaisesRegex(OperationalError, "cannot record 2 of 2 revocations"):
            revoke([running.id, delayed.id], terminate=True)
        self.assert_ends(running.id, "cancelled")
        self.assertIn(delayed.id, app.control.inspect([WORKER], timeout=60).revoked()[WORKER])
        self.assertIn("delayed", support.jobs_of(delayed.id)[0])  # a new worker would run it

    def test_record_holds_before_it_is_cancelled_and_broadcast(self) -> None:
        with control.revoking({"method": "revoke", "arguments": {"task_id": uuid()}}) as [task_id]:
            self.assert_discarded(nothing.apply_async(task_id=task_id))

    def test_refused_id_leaves_no_record_queued(self) -> None:
        with self.assertRaises(OperationalError):
            app.control.revoke(["refused-1", "refused-2", "refused-3" * 100])
        self.assert_recorded("refused-", ["refused-1", "refused-2"])

    def test_revoke_and_terminate_find_labelled_tasks(self) -> None:
        headers = {"workmanager_label": "acct-7"}
        for prefix in "", "with space ":
            delayed = nothing.apply_async(task_id=prefix + uuid(), countdown=3600, headers=headers)
            delayed.revoke()
            self.assert_discarded(delayed)
            running = self.start_blocking_task(task_id=prefix + uuid(), headers=headers)
            running.revoke(terminate=True)
            self.assert_ends(running.id, "cancelled")
            support.wait_for(lambda task_id=running.id: "revoked" in events(task_id))

    def test_revoked_member_ends_its_chord(self) -> None:
        member = nothing.si().set(task_id=uuid(), countdown=3600)
        result = chord([member, nothing.si()])(nothing.s())
        app.control.revoke(member.id)
        support.wait_for(result.failed)

    def test_rate_cancels_only_jobs_that_show_no_chord(self) -> None:
        queue = rated_queue()
        cases: dict[str, tuple[dict[str, Any], str]] = {
            "scheduled": ({}, "cancelled"),
            "due": ({"countdown": None}, "cancelled"),
            "chain": ({"chain": [nothing.si()]}, "cancelled"),
            "member": ({"chord": nothing.s()}, "queued"),
            "before-member": ({"chain": [nothing.si().set(chord=nothing.s())]}, "queued"),
            "before-chord": ({"chain": [chord([nothing.si()], nothing.s())]}, "queued"),
            "pickle": ({"serializer": "pickle"}, "queued"),
            "compressed": ({"compression": "gzip"}, "queued"),
            "no-rate": ({"queue": "unread"}, "queued"),
        }
        for task_id, (options, _) in cases.items():
            nothing.apply_async(**{"task_id": task_id, "queue": queue, "countdown": 3600, **options})
        client.submit(messages.kind_of(queue), "[]", name="malformed task", delay="1h")
        revoke([*cases, "malformed"])
        for task_id, (_, state) in cases.items():
            self.assertEqual((job_states(task_id), app.AsyncResult(task_id).state), ([state], "REVOKED"), task_id)
        self.assertEqual(job_states("malformed"), ["queued"])

    def test_rate_leaves_a_job_to_a_worker_if_its_state_is_missing(self) -> None:
        queue = rated_queue()
        task_ids = [nothing.apply_async(queue=queue, ignore_result=ignores).id for ignores in (False, False, True)]
        app.backend.mark_as_revoked(task_ids[1])
        failing = mock.patch.object(type(app.backend), "mark_as_revoked", side_effect=OSError)
        with failing, self.assertLogs("workmanager.celery"):
            revoke(task_ids)
        self.assertEqual(job_states(*task_ids), ["queued", "cancelled", "cancelled"])

    def test_job_that_is_leased_before_it_is_cancelled_does_not_run(self) -> None:
        result = nothing.apply_async(countdown=3600)

        def lease_meanwhile(_kind: str) -> bool:
            client.reschedule(support.jobs_of(result.id)[0])
            support.wait_for(lambda: job_states(result.id) != ["queued"])
            return True

        with mock.patch.object(control, "_has_rate", lease_meanwhile):
            revoke([result.id], destination=["absent"])
        support.wait_for(lambda: events(result.id))
        self.assert_discarded(result)

    def test_revoke_keeps_the_state_of_a_failed_or_running_task(self) -> None:
        failed, running = app.AsyncResult(uuid()), self.start_blocking_task()
        app.backend.mark_as_failure(failed.id, ValueError())
        queue = rated_queue()
        for result in failed, running:
            nothing.apply_async(task_id=result.id, queue=queue)
        revoke([failed.id, running.id])
        self.assertEqual((failed.state, running.state), ("FAILURE", "PENDING"))
        self.assertEqual(job_states(failed.id, running.id), ["queued", "leased", "queued"])

    def test_revoke_matches_the_exact_id(self) -> None:
        others = [nothing.apply_async(task_id=task_id, countdown=3600) for task_id in ("EXACT", "exact 2", "exactly")]
        foreign = client.submit("mail", name="exact copy", delay="1h")
        app.control.revoke("exact", terminate=True)
        self.assertEqual(client.get(foreign)["delayed"], "scheduled")
        for other in others:
            client.reschedule(support.jobs_of(other.id)[0])
            self.assert_ends(other.id, "completed")

    def test_revoke_never_replaces_a_success(self) -> None:
        for options in {}, {"terminate": True}:
            result = nothing.delay()
            self.assert_ends(result.id, "completed")
            nothing.apply_async(task_id=result.id, countdown=3600)
            app.control.revoke(result.id, destination=[WORKER], reply=True, timeout=60, **options)
            self.assertEqual(job_states(result.id), ["completed", "scheduled"])
            client.reschedule(support.jobs_of(result.id)[1])
            self.assertEqual(client.wait(support.jobs_of(result.id)[1], 60)["state"], "cancelled")
            self.assertEqual(app.backend.get_task_meta(result.id, cache=False)["status"], "SUCCESS")

    def test_revoke_without_a_backend_keeps_the_time_and_does_not_warn(self) -> None:
        result = nothing.apply_async(queue="unread", countdown=3600)
        code = f"import celery; celery.Celery(broker='workmanager.celery://').control.revoke({result.id!r})"
        self.assertEqual(subprocess.check_output([sys.executable, "-c", code], stderr=subprocess.STDOUT), b"")
        self.assertEqual(job_states(result.id), ["scheduled"])

    def test_revoke_warns_once_and_exits_if_the_backend_is_down(self) -> None:
        code = """if True:
            import celery, sys, workmanager_celery.results
            workmanager_celery.results._TIMEOUT = 0.2
            app = celery.Celery(broker="workmanager.celery://", backend=sys.argv[1], result_backend_always_retry=True)
            app.control.revoke(sys.argv[2:])
        """
        for fault in "refusing", "silent":
            task_ids = [f"{fault}-{n}" for n in range(200)]
            with self.subTest(fault), socket.socket() as backend:
                backend.bind(("127.0.0.1", 0))
                if fault == "silent":
                    backend.listen()
                command = [sys.executable, "-c", code, f"redis://127.0.0.1:{backend.getsockname()[1]}", *task_ids]
                output = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True, timeout=30)
                self.assertEqual(output.count("cannot store REVOKED"), 1, output)
                self.assert_recorded(fault, task_ids)

    def test_revoke_stores_the_state_although_an_earlier_call_hangs(self) -> None:
        released = threading.Event()
        self.addCleanup(released.set)
        hanging = mock.patch.object(results, "_store", side_effect=lambda *_: released.wait())
        with hanging, mock.patch.object(results, "_TIMEOUT", 0.2), self.assertLogs("workmanager.celery"):
            app.control.revoke(uuid())

        task_id = uuid()
        app.control.revoke(task_id)
        self.assertEqual(app.AsyncResult(task_id).state, "REVOKED")

    def test_revoke_of_a_leased_task_that_waits(self) -> None:
        result = nothing.delay("hold")
        support.wait_for(lambda: "received" in events(result.id))
        result.revoke()
        support.record("unblock", result.id)
        self.assert_discarded(result)

    def test_terminate_of_a_leased_task_that_waits(self) -> None:
        result = nothing.delay("hold")
        support.wait_for(lambda: "received" in events(result.id))
        result.revoke(terminate=True)
        support.record("unblock", result.id)
        support.wait_for(lambda: "revoked" in events(result.id))
        self.assert_discarded(result)

    def test_revoke_leaves_a_running_task(self) -> None:
        result = self.start_blocking_task()
        result.revoke()
        support.record("unblock", result.id)
        self.assert_ends(result.id, "completed")

    def test_terminate_sends_the_signal_and_frees_the_slot(self) -> None:
        result = self.start_blocking_task()
        result.revoke(terminate=True, signal="KILL")
        support.wait_for(lambda: "revoked" in events(result.id))
        self.assertEqual((result.state, support.records(result.id)[-1]["signum"]), ("REVOKED", 9))
        self.assert_ends(result.id, "cancelled")
        self.assert_ends(nothing.delay().id, "completed")
        self.assertNotIn(support.jobs_of(result.id)[0]["id"], self.worker.log())

    def test_ping_of_an_idle_and_a_full_worker(self) -> None:
        pong = [{WORKER: {"ok": "pong"}}]
        self.assertEqual(app.control.ping(timeout=60, limit=1), pong)
        self.start_blocking_task()
        self.assertEqual(app.control.ping([WORKER], timeout=60), pong)
        self.assertEqual(app.control.ping(["other@test"]), [])
        options = {"reply": True, "matcher": "glob", "limit": 1}
        self.assertEqual(app.control.broadcast("ping", pattern="control@*", timeout=60, **options), pong)
        self.assertEqual(app.control.broadcast("ping", pattern="other@*", **options), [])

    def test_worker_is_found_and_listed_as_listening(self) -> None:
        self.start_blocking_task()
        self.assertEqual(control.find_workers({}), {WORKER})
        listening = private.list_kinds(clients.current(), kind=messages.CONTROL_KIND)
        self.assertEqual(control._workers_of(listening), {WORKER})

    def test_probe_does_not_list_all_kinds(self) -> None:
        support.wait_for(lambda: control.find_workers({}) == {WORKER})
        for destination, lists_all in ([WORKER], False), ([WORKER, "absent"], True), (None, True):
            with mock.patch.object(private, "list_kinds", wraps=private.list_kinds) as list_kinds:
                self.assertEqual(control.find_workers({"destination": destination}), {WORKER})
            self.assertEqual(any("kind" not in call.kwargs for call in list_kinds.call_args_list), lists_all)

    def test_command_line(self) -> None:
        def celery(*args: str) -> str:
            return subprocess.check_output([sys.executable, "-m", "celery", "-A", "test_control", *args], text=True)

        result = self.start_blocking_task()
        self.assertIn(f"{WORKER}: OK", celery("status", "--timeout", "60", "--destination", WORKER))
        self.assertIn(result.id, celery("control", "terminate", "SIGTERM", result.id))
        support.wait_for(lambda: result.state == "REVOKED")

    def test_unknown_signal_is_refused(self) -> None:
        with self.assertRaisesRegex(OperationalError, "workmanager.*unknown signal 'STRIKE'"):
            app.control.revoke(uuid(), terminate=True, signal="STRIKE")
