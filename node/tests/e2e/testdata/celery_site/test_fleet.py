"""Sends tasks to a pair whose fleet has this module's worker as a handler program."""

from __future__ import annotations

import unittest

import support
import workmanager
from celery import Task, chord

app = support.make_app("test_fleet")


@app.task(name="square")
def square(n: int) -> int:
    return n * n


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task(name="fail")
def fail() -> None:
    raise ValueError("on purpose")


@app.task(name="hold", bind=True)
def hold(self: Task) -> None:
    support.record("start", self.request.id, hostname=self.request.hostname)
    support.wait_for(lambda: len(support.records(self.request.id)) > 1, 300)


class Fleet(unittest.TestCase):
    def test_tasks_launch_a_worker(self) -> None:
        failed = fail.delay()
        self.assertEqual(chord(square.s(n) for n in range(5))(total.s()).get(300), 30)
        with workmanager.Client() as client:
            job = client.wait(support.jobs_of(failed.id)[0], 120)
        self.assertEqual((job["state"], job.get("error")), ("failed", "ValueError: on purpose"))

    def test_worker_completes_a_due_revocation_record(self) -> None:
        with workmanager.Client() as client:
            (record,) = client.submit_many([{"kind": "celery-revoked", "name": "a-distant-task"}])
            self.assertEqual(client.wait(record, 120)["state"], "completed")

    def test_worker_answers_inspect_active(self) -> None:
        held = hold.delay()
        try:
            name = support.wait_for(lambda: support.records(held.id), 300)[0]["hostname"]
            inspect = app.control.inspect([name], timeout=120)
            active = support.wait_for(lambda: inspect.active()[name])
            self.assertEqual([task["id"] for task in active], [held.id])
        finally:
            support.record("release", held.id)
        held.get(120)
