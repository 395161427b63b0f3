"""Tasks that send tasks while their client is at a limit. The nodes have a low one."""

from __future__ import annotations

import os
import signal
import threading
import unittest
import uuid
from collections.abc import Iterator
from typing import Any

import support
import workmanager
from celery import Signature, Task, group, signals
from kombu.exceptions import OperationalError

POOL = os.environ["SITE_POOL"]
PADDING = "x" * int(os.environ["SITE_PADDING"])

app = support.make_app("test_limits", task_ignore_result=True)
sent: list[bool] = []  # for each job that this process has submitted, whether it was a follow-up
send = workmanager._Node.request


def spy(node: Any, request: Any, *args: Any) -> Any:
    if b"celery.idle" in request.body or "celery.idle" in request.path:
        count = request.body.count(b"\n") if request.path == "/v1/jobs/batch" else 1
        sent.extend(count * ["Workmanager-Follow-Up" in request.headers])
    return send(node, request, *args)


workmanager._Node.request = spy


@app.task(name="step")
def step(name: str, _padding: str) -> None:
    support.record("ran", name)


@app.task(name="flaky", bind=True)
def flaky(self: Task, name: str, _padding: str) -> None:
    support.record("ran", name)
    if not self.request.retries:
        raise self.retry(countdown=0)


@app.task(name="send_one")
def send_one() -> None:
    step.apply_async(["", ""], queue="idle")


@app.task(name="fan_out", bind=True)
def fan_out(self: Task) -> None:
    def members() -> Iterator[Signature]:
        for _ in range(5):
            yield step.si("", "").set(queue="idle")
        support.wait_for(lambda: len(sent) > 2)  # the group's thread sends them
        for _ in range(5):
            yield step.si("", "").set(queue="idle")

    sent.clear()
    producer = threading.Thread(target=send_one.apply)
    producer.start()
    producer.join()
    send_one.apply()
    group(members()).delay()
    support.record("sent", self.request.id, marks=sent)


@app.task(name="die")
def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


@signals.task_failure.connect
def record_failure(task_id: str, **_: Any) -> None:
    support.record("sent", task_id, marks=sent)


def record_end(task_id: str, **_: Any) -> None:
    support.record("ended", task_id, is_marked=workmanager._take_follow_up())


@signals.celeryd_after_setup.connect
def connect_last(**_: Any) -> None:
    signals.task_postrun.connect(lambda task, **rest: task.request.is_eager or record_end(**rest), weak=False)


def two_steps(number: int, name: str) -> Signature:
    first, second = step.si(name, PADDING), step.si(name, uuid.uuid4().hex + PADDING)
    if number % 3 == 0:
        return first | second
    if number % 3 == 1:
        return first.set(link=second)
    return flaky.si(name, PADDING)


def fill() -> list[str]:
    """Send tasks that have a second step until the nodes refuse one, and return their names."""
    names: list[str] = []
    while len(names) < 1000:
        name = uuid.uuid4().hex
        try:
            two_steps(len(names), name).delay()
        except OperationalError as error:
            if os.environ["SITE_REFUSAL"] not in str(error):
                raise
            return names
        names.append(name)
    raise AssertionError("the nodes refused no task")


def first_record(task_id: str) -> dict[str, Any]:
    return support.wait_for(lambda: support.records(task_id))[0]


class Limits(unittest.TestCase):
    def test_backlog_drains(self) -> None:
        names = fill()
        self.assertGreater(len(names), 10)

        with support.worker("test_limits", "--pool", POOL, "--concurrency", "2"):
            for name in names:
                support.wait_for(lambda name=name: len(support.records(name)) >= 2)
            self.check_marks()
        self.assertEqual([len(support.records(name)) for name in names], len(names) * [2])

    def check_marks(self) -> None:
        self.assertFalse(first_record(step.delay("", "").id)["is_marked"], "a thread stays marked after its task")

        # An eager task belongs to its caller, which is a task only in the second case.
        self.assertEqual(first_record(fan_out.delay().id)["marks"], [False, *10 * [True], False])

        if POOL == "prefork":  # the main process sends the error callback
            result = die.apply_async(link_error=app.signature("unknown", queue="idle"))
            self.assertEqual(first_record(result.id)["marks"], [True])
