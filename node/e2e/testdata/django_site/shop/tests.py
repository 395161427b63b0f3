"""Checks the backend against Django's topics/tasks and ref/tasks, with a real node and worker processes."""

import asyncio
import contextlib
import os
import shlex
import subprocess
import sys
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from unittest import mock

import workmanager
from django.core.management import CommandError, call_command
from django.db import transaction
from django.tasks import default_task_backend as backend
from django.tasks import task
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist, TaskResultMismatch
from django.test import TransactionTestCase, override_settings
from django.utils import timezone
from workmanager_django import Backend

from . import tasks
from .models import Note

TIMEOUT = 60
WORKER_PREFIX = shlex.split(os.environ["WORKER_PREFIX"])  # runs the worker as a handler process
anonymous = [lambda: None]
unserved = tasks.echo.using(backend="any", queue_name="unserved")


@contextlib.contextmanager
def worker(*args, prefix=()):
    process = subprocess.Popen([*prefix, sys.executable, "-m", "django", "workmanager_worker", *args])
    try:
        yield process
        process.terminate()
        assert process.wait(TIMEOUT) == 0
    finally:
        process.kill()


def setUpModule():
    unittest.enterModuleContext(worker(prefix=WORKER_PREFIX))


def finished(result):
    backend.client.wait(result.id, TIMEOUT)
    result.refresh()
    return result


def running(result):
    deadline = time.monotonic() + TIMEOUT
    while result.status != "RUNNING":
        assert time.monotonic() < deadline, result
        time.sleep(0.02)
        result.refresh()
    return result


class EnqueueTests(TransactionTestCase):
    def test_new_result_is_ready(self):
        result = unserved.using(priority=7).enqueue((1, 2), to=b"ann")
        self.assertEqual((result.status, result.attempts, result.started_at), ("READY", 0, None))
        self.assertEqual((result.args, result.kwargs, result.backend), ([[1, 2]], {"to": "ann"}, "any"))
        self.assertEqual(result.task, unserved.using(priority=7))
        self.assertEqual(unserved.get_result(result.id), result)

    async def test_async_variants(self):
        result = await tasks.echo.aenqueue(1)
        await asyncio.to_thread(backend.client.wait, result.id, TIMEOUT)
        await result.arefresh()
        self.assertEqual(result.return_value, [[1], {}])
        self.assertEqual(await tasks.echo.aget_result(result.id), result)

    def test_mistakes_raise(self):
        self.assertRaises(TypeError, tasks.echo.enqueue, datetime.now())
        self.assertRaises(ValueError, tasks.echo.enqueue, float("inf"))
        self.assertRaises(InvalidTask, tasks.echo.using, queue_name="unknown")
        self.assertRaises(InvalidTask, tasks.echo.using, run_after=datetime.now())
        self.assertRaises(InvalidTask, tasks.echo.using, run_after=timedelta(1), priority=101)
        self.assertRaises(InvalidTask, unserved.using, queue_name="a,b")
        self.assertRaises(InvalidTask, task, anonymous[0])
        self.assertRaises(InvalidTaskBackend, Backend, "default", {"OPTIONS": {"retry": 1}})

    def test_run_after_delays_the_start(self):
        delay = timedelta(seconds=0.5)
        for use_tz, is_relative in (True, False), (True, True), (False, False):
            with self.subTest(use_tz=use_tz, is_relative=is_relative), override_settings(USE_TZ=use_tz):
                due = timezone.now() + delay
                result = finished(tasks.echo.using(run_after=delay if is_relative else due).enqueue())
                self.assertGreaterEqual(result.started_at, due)
                self.assertEqual(backend.get_result(result.id).task, result.task)

    def test_higher_priority_runs_first_across_queues(self):
        results = [
            unserved.using(priority=priority, queue_name="ab"[index % 2]).enqueue()
            for index, priority in enumerate([-100, -10, -2, -1, 0, 1, 2, 10, 50, 100])
        ]
        other = unserved.using(priority=100).enqueue()
        with worker("--backend=any", "a", "b"):
            starts = [finished(result).started_at for result in results]
        self.assertEqual(starts, sorted(starts, reverse=True))
        self.assertEqual([backend.client.get(result.id)["priority"] for result in results], list(range(10)))
        self.assertEqual(unserved.get_result(other.id).status, "READY")

    def test_on_commit_enqueues_after_the_commit(self):
        results = []
        with transaction.atomic():
            Note.objects.create(key="order", text="paid")
            transaction.on_commit(lambda: results.append(tasks.read_note.enqueue("order")))
        self.assertEqual(finished(results[0]).return_value, "paid")

    def test_threads_share_a_client(self):
        with ThreadPoolExecutor() as pool:
            self.assertIs(pool.submit(lambda: backend.client).result(), backend.client)


class ResultTests(TransactionTestCase):
    def test_status_follows_the_job(self):
        result = running(tasks.await_file.using(queue_name="mail", priority=3).enqueue("finish"))
        Path("finish").touch()
        self.assertEqual((result.attempts, result.finished_at), (0, None))
        self.assertIsNotNone(result.started_at)
        finished(result)
        self.assertEqual((result.status, result.attempts, result.errors), ("SUCCESSFUL", 1, []))
        self.assertIsNone(result.return_value)
        self.assertTrue(result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at)
        self.assertEqual(backend.get_result(result.id), result)

    def test_large_arguments_survive_a_task_that_changes_them(self):
        items = ["ż" * 300_000, "\0\ud800"]
        result = backend.get_result(finished(tasks.pop.enqueue(items)).id)
        self.assertEqual((result.args, result.return_value), ([items], items[1]))

    def test_job_completes_while_it_is_read(self):
        result = finished(tasks.echo.enqueue(1))
        job = backend.client.get(result.id)
        with mock.patch.object(backend.client, "get", side_effect=[{**job, "state": "leased"}, job]):
            self.assertEqual(backend.get_result(result.id), result)

    def test_failure_has_class_traceback_and_arguments(self):
        for alias, how, exception, last_line in [
            ("default", "stock", tasks.OutOfStock, "left"),
            ("default", "exit", SystemExit, "SystemExit"),
            ("retrying", "permanent", workmanager.Permanent, "no such user"),
            ("retrying", "datetime", TypeError, "cannot be encoded"),
            ("retrying", "nan", ValueError, "cannot be encoded"),
        ]:
            for failing in tasks.fail, tasks.afail:
                with self.subTest(how=how, task=failing.name):
                    result = backend.get_result(finished(failing.using(backend=alias).enqueue(how)).id)
                    self.assertEqual((result.status, result.attempts, result.args), ("FAILED", 1, [how]))
                    (error,) = result.errors
                    self.assertIs(error.exception_class, exception)
                    self.assertIn("Traceback (most recent call last)", error.traceback)
                    self.assertIn(last_line, error.traceback.splitlines()[-1])

    def test_retries_show_in_result_and_context(self):
        result = finished(tasks.flaky.using(backend="retrying").enqueue())
        self.assertEqual(result.attempts, 3)
        self.assertEqual([error.exception_class for error in result.errors], [tasks.OutOfStock, workmanager.Retry])
        self.assertEqual(result.errors[0].traceback, "shop.tasks.OutOfStock: first")
        self.assertIn("in flaky", result.errors[1].traceback)
        self.assertLess(result.started_at, result.last_attempted_at)
        workers = [*result.worker_ids[:2], mock.ANY] if WORKER_PREFIX else result.worker_ids
        context = [result.id, "RUNNING", workers, 2, result.enqueued_at.isoformat()]
        self.assertEqual(result.return_value, context)

    def test_snooze_is_an_attempt_without_an_error(self):
        result = finished(tasks.snooze.enqueue())
        self.assertEqual((result.return_value, result.attempts, result.errors), (2, 2, []))

    def test_cancelled_job_has_failed(self):
        result = unserved.enqueue(1)
        backend.client.cancel(result.id)
        result.refresh()
        self.assertEqual((result.status, result.args), ("FAILED", [1]))
        self.assertIs(result.errors[0].exception_class, workmanager.JobFailed)

    def test_other_ids_do_not_exist(self):
        expired = finished(tasks.echo.enqueue()).id
        self.assertRaises(TaskResultMismatch, tasks.pop.get_result, expired)
        backend.client._request("DELETE", f"/v1/jobs/{expired}/output")
        for result_id in "", "..", 123, uuid.uuid4(), uuid.UUID(int=0), backend.client.submit("other")["id"], expired:
            with self.subTest(result_id):
                self.assertRaises(TaskResultDoesNotExist, backend.get_result, result_id)


class WorkerTests(TransactionTestCase):
    def test_declared_tasks_run_under_any_name_and_backend(self):
        self.assertEqual(finished(tasks.renamed.enqueue(2)).return_value, 4)
        self.assertEqual(finished(tasks.foreign.using(backend="default").enqueue()).return_value, "ran")

    def test_other_inputs_run_and_import_nothing(self):
        call = partial(dict, task="shop.tasks.echo", args=["forbidden"], kwargs={})
        paths = "os.mkdir", "shop.tasks.touch", "shop.tasks.echo.func", "shop.tasks.lazy", "shop.unimported.hidden", ""
        malformed = [b"\xff", None, [], call(task=1), call(args="x"), call(priority="x"), call(run_after="soon")]
        for data in [call(task=path) for path in paths] + malformed:
            with self.subTest(data):
                job = backend.client.wait(backend.client.submit("django.default", data), TIMEOUT)
                self.assertEqual((job["state"], job["attempts"]), ("failed", 1))
                self.assertIn("InvalidTask", job["error"])
                self.assertRaises(TaskResultDoesNotExist, backend.get_result, job["id"])
                self.assertFalse(Path("forbidden").exists())

    def test_signals_are_sent_and_receivers_cannot_fail_a_task(self):
        for how, status in ("not", "SUCCESSFUL"), ("stock", "FAILED"):
            for failing in tasks.fail, tasks.afail:
                result = finished(failing.enqueue(how, record=True))
                self.assertEqual(result.status, status)
                sent = Note.objects.filter(key=result.id).values_list("text", flat=True)
                self.assertCountEqual(sent, ["Backend READY", "Backend RUNNING", f"Backend {status}"])

    def test_database_connections_are_closed(self):
        Note.objects.create(key="order", text="paid")
        for read in tasks.read_note, tasks.aread_note:
            self.assertEqual(finished(read.enqueue("order")).return_value, "paid")
            error = finished(read.enqueue("missing")).errors[0]
            self.assertEqual(error.exception_class_path, "shop.models.Note.DoesNotExist")
            self.assertIs(error.exception_class, Note.DoesNotExist)
            self.assertEqual(finished(tasks.count_open_connections.enqueue()).return_value, 0)

    def test_timeout_cancels_an_async_task_and_keeps_the_loop(self):
        finished(tasks.count_loops.enqueue())
        (error,) = finished(tasks.hang.using(backend="hurried").enqueue()).errors
        self.assertIs(error.exception_class, workmanager.JobFailed)
        self.assertIn("timed out", error.traceback)
        self.assertEqual(finished(tasks.count_loops.enqueue()).return_value, 1)

    def test_shutdown_releases_unfinished_tasks(self):
        slow = tasks.await_file.using(backend="any", queue_name="slow")
        with worker("--backend=any", "--concurrency=2", "--shutdown-timeout=0", "slow"):
            results = [running(slow.enqueue("never")) for _ in range(2)]
        self.assertEqual([slow.get_result(result.id).status for result in results], ["READY", "READY"])

    def test_command_explains_mistakes(self):
        for argument, message in [
            ("male", "QUEUES has default, mail"),
            ("--backend=any", "name the queues"),
            ("--backend=immediate", "is not workmanager_django.Backend"),
            ("--backend=none", "'none' doesn't exist"),
            ("--concurrency=0", "at least 1"),
        ]:
            with self.assertRaisesMessage(CommandError, message):
                call_command("workmanager_worker", argument, verbosity=0)
