"""Sends tasks to a pair whose fleet has this module's worker as a handler program."""

from __future__ import annotations

import unittest

import support
import workmanager
from celery import chord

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


class Fleet(unittest.TestCase):
    def test_tasks_launch_a_worker(self) -> None:
        failed = fail.delay()
        self.assertEqual(chord(square.s(n) for n in range(5))(total.s()).get(300), 30)
        with workmanager.Client() as client:
            job = client.wait(support.jobs_of(failed.id)[0], 120)
        self.assertEqual((job["state"], job.get("error")), ("failed", "ValueError: on purpose"))
