"""How a worker executes remote control commands."""

from __future__ import annotations

import contextlib
import os
import socket
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

import celery
import support
import workmanager
from celery import Task, signals
from celery.result import AsyncResult
from celery.worker.control import control_command
from kombu import Queue
from kombu.common import Broadcast
from support import record, records, wait_for
from workmanager_celery import clients, messages, private

TIMEOUT = 120

app = support.make_app(
    "test_commands",
    task_queues=[Queue("celery"), Broadcast("news", queue="news")],
    worker_enable_remote_control="SITE_NO_CONTROL" not in os.environ,
)


def events(key: str, event: str) -> list[dict[str, Any]]:
    return [entry for entry in records(key) if entry["event"] == event]


def block(key: str) -> None:
    record("blocked", key)
    wait_for(lambda: events(key, "release"), 600)


@app.task(name="echo")
def echo(value: Any) -> Any:
    return value


@app.task(name="hold", bind=True)
def hold(self: Task) -> None:
    block(self.request.id)


@app.task(name="linger")
def linger() -> str:
    return "stored"


@signals.task_postrun.connect
def block_after_result(task: Task, task_id: str, **_: Any) -> None:
    if task.name == "linger":
        block(task_id)


@control_command()
def note(state: Any, key: str) -> dict[str, str]:
    record("note", key)
    return {"ok": key}


@control_command()
def hang(state: Any, key: str) -> None:
    block(key)


@control_command()
def unencodable(state: Any, key: str) -> object:
    record("note", key)
    return object()


@control_command()
def swap_queue(state: Any, old: str, new: str) -> None:
    state.consumer.cancel_task_queue(old)
    state.consumer.add_task_queue(new)


def ask(name: str, command: str, **arguments: Any) -> Any:
    """Return a worker's reply to a command."""
    replies = app.control.broadcast(command, arguments, destination=[name], reply=True, timeout=TIMEOUT)
    assert len(replies) == 1, f"{name} replied to {command} with {replies}"
    return replies[0][name]


def start(queue: str, *args: str, **options: Any) -> contextlib.AbstractContextManager[support.Worker]:
    """Run the worker QUEUE@site."""
    return support.worker("test_commands", "-n", f"{queue}@site", "-Q", queue, *args, **options)


@contextlib.contextmanager
def running(queue: str, count: int) -> Iterator[list[AsyncResult]]:
    """Keep tasks running during the block, after which they must succeed."""
    results = [hold.apply_async(queue=queue) for _ in range(count)]
    try:
        wait_for(lambda: all(events(result.id, "blocked") for result in results), TIMEOUT)
        yield results
    finally:
        for result in results:
            record("release", result.id)
    wait_for(lambda: all(result.successful() for result in results), TIMEOUT)


@contextlib.contextmanager
def hung(name: str, key: str) -> Iterator[None]:
    """Block a worker's loop during the block."""
    app.control.broadcast("hang", {"key": key}, destination=[name])
    try:
        wait_for(lambda: events(key, "blocked"), TIMEOUT)
        yield
    finally:
        record("release", key)


def listed(kind: str) -> list[str]:
    return [name for row in private.list_kinds(clients.current(), kind=kind) for name in row["workers"] or ()]


class AnyPool:
    """The cases that each pool must pass, on one worker with two slots."""

    pool: str

    @classmethod
    def setUpClass(cls) -> None:
        cls.name = f"{cls.pool}@site"
        stack = contextlib.ExitStack()
        cls.addClassCleanup(stack.close)
        cls.worker = stack.enter_context(start(cls.pool, "-P", cls.pool, "-c", "2"))

    def queues(self) -> list[str]:
        return sorted(queue["name"] for queue in ask(self.name, "active_queues"))

    def assert_runs_tasks(self, queue: str | None = None) -> None:
        self.assertEqual(echo.apply_async([7], queue=queue or self.pool).get(TIMEOUT), 7)

    def test_full_worker_answers(self) -> None:
        with running(self.pool, 2) as results:
            self.assertEqual(ask(self.name, "ping"), {"ok": "pong"})
            self.assertCountEqual([task["id"] for task in ask(self.name, "active")], [result.id for result in results])
            self.assertIn("hold", ask(self.name, "registered"))
            self.assertEqual(ask(self.name, "stats")["pid"], self.worker.pid)

    def test_hung_loop_does_not_answer(self) -> None:
        wait_for(lambda: self.name in listed(messages.REVOKED_KIND))  # where a sender looks for all workers
        with hung(self.name, f"hung {self.pool}"):
            self.assertEqual(app.control.ping([self.name], timeout=1), [])
        self.assertEqual(ask(self.name, "ping"), {"ok": "pong"})

    def test_failed_commands_neither_repeat_nor_stop_the_worker(self) -> None:
        key = f"unencodable {self.pool}"
        self.assertIn("KeyError", ask(self.name, "missing")["error"])
        # A reply that cannot be encoded makes Celery replace its consumer of commands.
        app.control.broadcast("unencodable", {"key": key}, destination=[self.name], reply=True, timeout=0.1)
        wait_for(lambda: "Control command error" in self.worker.log())
        wait_for(lambda: app.control.ping([self.name], timeout=2), TIMEOUT)
        self.assert_runs_tasks()
        self.assertEqual(len(events(key, "note")), 1)

    def test_queues_are_cancelled_and_added(self) -> None:
        other = f"other-{self.pool}"
        self.assertIn("ok", ask(self.name, "cancel_consumer", queue=self.pool))
        self.assertEqual(self.queues(), [])
        waiting = echo.apply_async([1], queue=self.pool)  # a pending lease request may still get it
        self.assertIn("ok", ask(self.name, "add_consumer", queue=other))
        self.assert_runs_tasks(other)
        wait_for(lambda: support.jobs_of(waiting.id)[0]["state"] == "queued")
        self.assertEqual(waiting.state, "PENDING")

        ask(self.name, "swap_queue", old=other, new=self.pool)
        self.assertEqual(waiting.get(TIMEOUT), 1)
        self.assertEqual(self.queues(), [self.pool])

    def test_pool_grows_and_shrinks(self) -> None:
        self.assertIn("ok", ask(self.name, "pool_grow", n=1))
        with running(self.pool, 2):
            self.assert_runs_tasks()
            wait_for(lambda: "ok" in ask(self.name, "pool_shrink", n=1))  # it needs an idle process
            waiting = echo.apply_async([1], queue=self.pool)  # a pending lease request may still get it
            self.assertEqual(ask(self.name, "ping"), {"ok": "pong"})
            wait_for(lambda: support.jobs_of(waiting.id)[0]["state"] == "queued")
        self.assertEqual(waiting.get(TIMEOUT), 1)

    def test_revoke_keeps_a_stored_success(self) -> None:
        result = echo.apply_async([1], queue=self.pool)
        result.get(TIMEOUT)
        self.assertIn("flagged as revoked", ask(self.name, "revoke", task_id=result.id)["ok"])
        self.assertIn("ok", ask(self.name, "terminate", task_id=result.id, signal="KILL"))
        self.assertIn(result.id, ask(self.name, "revoked"))
        self.assertEqual(AsyncResult(result.id, app=app).state, "SUCCESS")

    def test_terminate_keeps_the_success_of_an_active_task(self) -> None:
        if self.pool == "gevent" and celery.VERSION < (5, 5):
            self.skipTest("this Celery cannot terminate a greenlet")
        task_id = linger.apply_async(queue=self.pool).id
        wait_for(lambda: events(task_id, "blocked") and ask(self.name, "active"), TIMEOUT)
        ask(self.name, "revoke", task_id=task_id, terminate=True, signal="KILL")
        wait_for(lambda: not ask(self.name, "active"))
        with running(self.pool, 2):  # the pool has replaced it
            self.assertEqual(AsyncResult(task_id, app=app).state, "SUCCESS")


class Gevent(AnyPool, unittest.TestCase):
    pool = "gevent"


class Prefork(AnyPool, unittest.TestCase):
    pool = "prefork"

    def test_revoke_by_stamp_cancels_the_job(self) -> None:
        ask(self.name, "revoke_by_stamped_headers", headers={"batch": "b1"})
        result = echo.s(1).stamp(batch="b1").apply_async(queue=self.pool)
        wait_for(lambda: support.jobs_of(result.id)[0]["state"] == "cancelled")
        self.assertEqual(result.state, "REVOKED")

    def test_unsupported_queues_are_refused(self) -> None:
        for arguments in ({"queue": "news"}, {"queue": "all", "exchange_type": "fanout"}):
            self.assertIn("fanout", ask(self.name, "add_consumer", **arguments)["error"])
        self.assertIn("headers", ask(self.name, "add_consumer", queue="all", exchange_type="headers")["error"])
        self.assertEqual(self.queues(), [self.pool])
        self.assert_runs_tasks()


class OwnWorker(unittest.TestCase):
    def test_command_does_not_reach_a_later_worker(self) -> None:
        name = "again@site"
        with start("again", "-c", "1") as worker:
            with running("again", 1):  # the stop is warm
                app.control.shutdown(destination=[name])
                wait_for(lambda: "Got shutdown from remote" in worker.log())
                app.control.broadcast("note", {"key": "while stopping"})
            self.assertEqual(worker.wait(TIMEOUT), 0)
        app.control.broadcast("note", {"key": "while absent"})
        with start("again", "-c", "1") as worker:
            self.assertEqual(ask(name, "note", key="after the start"), {"ok": "after the start"})
            self.assertEqual(records("while stopping") + records("while absent"), [])
            self.assertNotIn("Got shutdown from remote", worker.log())

    def test_worker_without_remote_control_does_not_answer(self) -> None:
        with start("deaf", "-P", "solo", env={"SITE_NO_CONTROL": "1"}):
            self.assertEqual(echo.apply_async([1], queue="deaf").get(TIMEOUT), 1)
            self.assertIn("deaf@site", listed(messages.REVOKED_KIND))
            self.assertEqual(app.control.ping(["deaf@site"], timeout=1), [])

    def test_worker_takes_at_most_63_queues(self) -> None:
        name = "many@site"
        with support.worker("test_commands", "-n", name, "-P", "solo", "-Q", ",".join(f"q{n}" for n in range(62))):
            for _ in range(2):
                self.assertIn("ok", ask(name, "add_consumer", queue="q62"))
            self.assertIn("at most 63", ask(name, "add_consumer", queue="q63")["error"])
            self.assertEqual(len(ask(name, "active_queues")), 63)
            self.assertEqual(echo.apply_async([1], queue="q62").get(TIMEOUT), 1)

    def test_autoscale_changes_the_slots(self) -> None:
        with start("scaled", "--autoscale", "1,1"):
            self.assertIn("ok", ask("scaled@site", "autoscale", max=2, min=2))
            with running("scaled", 2):
                pass

    def test_handler_process_answers_but_keeps_its_queues_and_size(self) -> None:
        name = "handled@site"
        prefix = [os.environ["SITE_BINARY"], "worker", "--handlers", "-j", "1", "--per-process", "1", "--"]
        with start("handled", "-c", "1", prefix=prefix), running("handled", 1) as (result,):
            for command in "add_consumer", "cancel_consumer", "pool_grow", "pool_shrink", "autoscale", "shutdown":
                self.assertIn("workmanager starts and stops", ask(name, command, queue="handled")["error"])
            self.assertEqual([task["id"] for task in ask(name, "active")], [result.id])
            self.assertEqual(len(listed(messages.kind_of("handled"))), 1)
            self.assertNotIn(listed(messages.kind_of("handled"))[0], listed(messages.CONTROL_KIND))


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


class Pair(unittest.TestCase):
    def setUp(self) -> None:
        self.api = {name: free_address() for name in "ab"}
        self.gossip = {name: free_address() for name in "ab"}
        self.nodes = {name: self.start_node(name) for name in "ab"}
        self.await_pair()
        self.env = {"WORKMANAGER_NODE": ",".join(f"http://{address}" for address in self.api.values())}
        client = workmanager.Client(self.env["WORKMANAGER_NODE"])
        self.addCleanup(client.close)
        patch = mock.patch.object(clients, "current", lambda: client)
        patch.start()
        self.addCleanup(patch.stop)

    def start_node(self, name: str) -> support.Worker:
        peer = "b" if name == "a" else "a"
        command = [os.environ["SITE_BINARY"], "node", "--name", name, "--workers", "0", "--listen", self.api[name]]
        command += ["--gossip", self.gossip[name], "--join", self.gossip[peer], "--log-format", "text"]
        node = support.Worker([*command, "--data-dir", str(support.DIRECTORY / f"node-{name}")], {})
        self.addCleanup(node.wait)
        self.addCleanup(node.kill)
        return node

    def await_pair(self) -> None:
        for node in self.nodes.values():
            wait_for(lambda node=node: "is=sync" in node.log().rpartition("msg=session ")[2], TIMEOUT)

    def test_full_worker_answers_and_repeats_nothing_when_a_node_dies(self) -> None:
        name = "paired@site"
        with start("paired", "-c", "1", env=self.env), running("paired", 1):
            for victim in "ab":
                ask(name, "note", key=f"before {victim}")  # both nodes have it
                self.nodes[victim].kill()
                self.nodes[victim].wait()
                self.assertEqual(ask(name, "ping"), {"ok": "pong"})
                ask(name, "note", key=f"without {victim}")
                with hung(name, f"hung without {victim}"):
                    self.assertEqual(app.control.ping([name], timeout=1), [])
                self.nodes[victim] = self.start_node(victim)
                self.await_pair()
            ask(name, "active")
        for key in "before a", "without a", "before b", "without b":
            self.assertEqual(len(records(key)), 1, key)
