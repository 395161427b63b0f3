"""A kind's default timeout, with Celery's own worker and under --handlers."""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
import unittest
import uuid
from typing import Any

import support
import workmanager
from celery.exceptions import SoftTimeLimitExceeded, TimeLimitExceeded, WorkerLostError
from workmanager_celery import messages

TIMEOUT = 3  # seconds
HANDLERS = [os.environ["SITE_BINARY"], "worker", "--handlers", "-j", "4", "--per-process", "4", "--"]

app = support.make_app("test_timeouts", worker_proc_alive_timeout=60)
client = workmanager.Client()


def _sleep(self: Any, seconds: float) -> str:
    support.record("run", self.request.id)
    time.sleep(seconds)
    return "done"


early = app.task(bind=True, name="early")(_sleep)
late = app.task(bind=True, name="late", acks_late=True)(_sleep)
patient = app.task(bind=True, name="patient", acks_late=True, time_limit=600)(_sleep)
gentle = app.task(bind=True, name="gentle", soft_time_limit=600)(_sleep)


@app.task(bind=True, name="again")
def again(self: Any, queue: str) -> str:
    if not self.request.retries:
        raise self.retry(queue=queue, countdown=0)
    return _sleep(self, TIMEOUT + 1)


@app.task(name="errback")
def errback(request: Any, error: BaseException, traceback: Any) -> None:
    support.record("errback", request.id)


def limited_queue() -> str:
    queue = uuid.uuid4().hex
    command = ["queue", "limit", "--kind", messages.kind_of(queue), "--default-timeout", f"{TIMEOUT}s"]
    subprocess.run([os.environ["SITE_BINARY"], *command], check=True, stdout=subprocess.DEVNULL)
    return queue


def worker(queues: str, *args: str, prefix: list[str] | None = None) -> contextlib.AbstractContextManager[Any]:
    return support.worker("test_timeouts", "-Q", queues, "-c", "4", *args, prefix=prefix or [])


def send(task: Any, queue: str, argument: object, **options: Any) -> Any:
    return task.apply_async([argument], queue=queue, link_error=errback.s(), **options)


def outcome(task: Any) -> tuple[str, int, object, int, bool]:
    """Return its last job's state and attempts, its result or error class, its runs, and whether its errback ran."""
    support.wait_for(task.ready, 120)
    job = client.wait(support.jobs_of(task.id)[-1], 120)
    result = type(task.result) if task.failed() else task.result
    events = [entry["event"] for entry in support.records(task.id)]
    return job["state"], job["attempts"], result, events.count("run"), "errback" in events


SUCCEEDED = "completed", 1, "done", 1, False
KILLED = "failed", 1, TimeLimitExceeded, 1, True


class OwnWorker(unittest.TestCase):
    def test_timeout_is_the_hard_limit_of_a_task_without_a_limit(self) -> None:
        for pool in "prefork", "gevent":
            queue = limited_queue()
            with self.subTest(pool), worker(queue, "-P", pool):
                tasks = [send(task, queue, 600) for task in (early, late)]
                self.assertEqual([outcome(task) for task in tasks], [KILLED] * 2)

    def test_task_with_a_limit_and_a_retry_in_another_queue_outlast_the_timeout(self) -> None:
        queue, unlimited = limited_queue(), uuid.uuid4().hex
        with worker(f"{queue},{unlimited}"):
            tasks = [send(task, queue, TIMEOUT + 1) for task in (patient, gentle)]
            tasks += send(early, queue, TIMEOUT + 1, time_limit=600), send(again, queue, unlimited)
            self.assertEqual([outcome(task) for task in tasks], [SUCCEEDED] * 4)

    def test_thread_pool_runs_a_task_once_beyond_the_timeout(self) -> None:
        queue = limited_queue()
        with worker(queue, "-P", "threads"):
            tasks = [send(task, queue, TIMEOUT + 2) for task in (early, late)]
            self.assertEqual([outcome(task) for task in tasks], [SUCCEEDED] * 2)


class UnderHandlers(unittest.TestCase):
    def test_shorter_limit_ends_only_its_task_and_only_once(self) -> None:
        queue, unlimited = limited_queue(), uuid.uuid4().hex
        with worker(f"{queue},{unlimited}", prefix=HANDLERS):
            neighbour = send(late, unlimited, TIMEOUT + 7)  # until after the worker would have killed Celery
            tasks = [send(task, queue, 600) for task in (early, late, patient)]
            shorter, softly = send(early, queue, 600, time_limit=1), send(gentle, queue, 600)

            self.assertEqual([outcome(task) for task in (*tasks, shorter)], [KILLED] * 4)
            self.assertRegex(support.jobs_of(shorter.id)[0]["error"], r"\(1,?\)")
            self.assertEqual(outcome(softly), ("failed", 1, SoftTimeLimitExceeded, 1, True))
            self.assertEqual(outcome(neighbour), SUCCEEDED)

    def test_timeout_kills_a_thread_pool_and_its_task_does_not_start_again(self) -> None:
        queue = limited_queue()
        with worker(queue, "-P", "threads", prefix=HANDLERS):
            self.assertEqual(outcome(send(early, queue, 600)), ("failed", 2, WorkerLostError, 1, True))
