"""Revoking with django-celery-results. The nodes have --min-retention 1h, and the tokens are those of test_tokens."""

from __future__ import annotations

import contextlib
import itertools
import os
import sqlite3
import unittest
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any
from unittest import mock

import django
import support
import workmanager
from celery import chord, signals, uuid
from celery.worker.control import control_command
from django.conf import settings
from django.core.management import call_command
from django.db import connections, transaction
from workmanager_celery import clients, control, messages
from workmanager_celery.dispatcher import Dispatcher

DAY = 86400
QUEUES = "own", "service"  # each has a worker of that name, and the second has a token with --serves


class Router:
    """Keeps the results in a second database. A worker of the service reads a replica that never catches up."""

    primary = "results"

    def db_for_write(self, *_: Any, **__: Any) -> str:
        return Router.primary

    def db_for_read(self, *_: Any, **__: Any) -> str:
        return os.environ.get("SITE_REPLICA", Router.primary)


settings.configure(
    INSTALLED_APPS=["django_celery_results"],
    DATABASES={
        alias: {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": support.DIRECTORY / f"django-{alias}.sqlite3",
            "OPTIONS": {"timeout": 300, "transaction_mode": "IMMEDIATE"},
        }
        for alias in ("default", "results", "replica")
    },
    DATABASE_ROUTERS=[Router()],
    CACHES={"default": {"BACKEND": "django.core.cache.backends.db.DatabaseCache", "LOCATION": "cache"}},
)
django.setup()

app = support.make_app("test_django", result_backend=os.environ.get("SITE_BACKEND", "django-db"))
client = workmanager.Client()


@app.task
def note() -> None:
    support.record("run", note.request.id)


@app.task
def nothing(*_: Any) -> None:
    pass


@signals.worker_process_init.connect
def forget_inherited_connections(**_: Any) -> None:
    connections.close_all()


@control_command()
def lose_connections(_state: Any) -> int:
    """Close the connections of all threads without Django's knowledge, as a database closes idle ones."""
    for connection in opened:
        connection.close()
    return len(opened)


opened: list[sqlite3.Connection] = []
django.db.backends.signals.connection_created.connect(
    lambda connection, **_: opened.append(connection.connection), weak=False
)


@contextlib.contextmanager
def failing_backend() -> Iterator[None]:
    table = "django_celery_results_taskresult"
    connections["results"].cursor().execute(f"ALTER TABLE {table} RENAME TO absent")
    try:
        yield
    finally:
        connections["results"].cursor().execute(f"ALTER TABLE absent RENAME TO {table}")


@contextlib.contextmanager
def deferred_transaction(alias: str) -> Iterator[None]:
    """Like atomic, but lock the database only at the first write, as a server locks only the rows."""
    connection = connections[alias]
    connection.ensure_connection()
    with mock.patch.object(connection, "transaction_mode", None), transaction.atomic(alias):
        yield


def send(queue: str, **options: Any) -> Any:
    return note.apply_async(**{"queue": queue, "countdown": DAY, **options})


def job_of(task: Any) -> workmanager.Job:
    return support.jobs_of(task.id)[0]


def job_state(task: Any) -> str:
    job = job_of(task)
    return job.get("delayed", job["state"])


def open_records(task: Any) -> list[workmanager.Job]:
    return list(client.jobs(kind=messages.REVOKED_KIND, name=task.id, state="queued"))


def setUpModule() -> None:
    call_command("migrate", database="results", verbosity=0)
    call_command("createcachetable", database="results", verbosity=0)
    connections["results"].cursor().execute("PRAGMA journal_mode=WAL")
    for alias in "default", "replica":
        connections[alias].ensure_connection()
        connections["results"].connection.backup(connections[alias].connection)


class SenderTest(unittest.TestCase):
    def test_job_is_due_only_once_the_state_is_committed(self) -> None:
        aliases = "default", "results"
        for backend, primary, alias, rolls_back in itertools.product(
            ("django-db", "django-cache"), aliases, aliases, (False, True)
        ):
            with contextlib.ExitStack() as stack:
                stack.enter_context(self.subTest(backend=backend, primary=primary, alias=alias, rolls_back=rolls_back))
                stack.enter_context(mock.patch.object(Router, "primary", primary))
                backend_class = type(support.make_app("other", result_backend=backend).backend)
                stack.enter_context(mock.patch.object(type(app), "backend", backend_class(app)))
                app.set_current()

                task = send("unread")
                due, kept = ("queued", "REVOKED", 0), ("scheduled", "PENDING", 1)
                with transaction.atomic(alias):
                    task.revoke()
                    self.assertEqual(self.observe(task), kept if alias == primary else due)
                    transaction.set_rollback(rolls_back, alias)
                self.assertEqual(self.observe(task), kept if alias == primary and rolls_back else due)

    def observe(self, task: Any) -> tuple[str, str, int]:
        return job_state(task), app.backend.get_state(task.id), len(open_records(task))

    def test_job_keeps_its_time_without_autocommit(self) -> None:
        task = send("unread")
        transaction.set_autocommit(False, "results")
        self.addCleanup(transaction.set_autocommit, True, "results")
        self.addCleanup(transaction.rollback, "results")
        with self.assertLogs("workmanager.celery"):
            task.revoke()
        self.assertEqual(self.observe(task), ("scheduled", "PENDING", 1))

    def test_job_that_was_postponed_keeps_its_time(self) -> None:
        task = send("unread", countdown=900)
        client.reschedule(job_of(task), delay=DAY)
        task.revoke()
        self.assertEqual(self.observe(task), ("scheduled", "REVOKED", 1))

    def test_error_at_the_commit_spares_the_other_hooks(self) -> None:
        task, hook = send("unread"), mock.Mock()
        with contextlib.ExitStack() as stack, transaction.atomic("results"):
            task.revoke()
            transaction.on_commit(hook, "results")
            stack.enter_context(mock.patch.object(control, "_find_open_jobs", side_effect=OSError))
            stack.enter_context(self.assertLogs("workmanager.celery"))
        hook.assert_called_once()
        self.assertEqual(job_state(task), "scheduled")

    def test_operator_cancels_before_the_commit(self) -> None:
        task = send("unread")
        operator = workmanager.Client(token=os.environ["SITE_TOKEN_OPERATOR"])
        with operator, mock.patch.object(clients, "retrying_for", return_value=operator), transaction.atomic("results"):
            task.revoke()
            self.assertEqual(self.observe(task), ("cancelled", "PENDING", 0))
        self.assertEqual(task.state, "REVOKED")

    def test_record_stays_open_for_a_job_that_could_outlast_it(self) -> None:
        near, distant = send("unread", countdown=900), send("unread")
        with failing_backend(), self.assertLogs("workmanager.celery"):
            app.control.revoke([near.id, distant.id])
        self.assertEqual([job_state(near), job_state(distant)], ["scheduled"] * 2)
        self.assertEqual(open_records(near), [])
        self.assertEqual([record["run_at"] for record in open_records(distant)], [job_of(distant)["run_at"]])


class WorkerTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        stack = contextlib.ExitStack()
        cls.addClassCleanup(stack.close)
        service = {"WORKMANAGER_TOKEN": os.environ["SITE_TOKEN_SERVICE"], "SITE_REPLICA": "replica"}
        cls.workers = {}
        for queue, env in ("own", {}), ("service", service):
            worker = support.worker("test_django", "-c", "1", "-Q", queue, "-n", f"{queue}@test", env=env)
            cls.workers[queue] = stack.enter_context(worker)

    def assert_ends(self, task: Any, runs: int) -> None:
        self.assertIn(client.wait(job_of(task), 60)["state"], ("completed", "cancelled"))
        self.assertEqual(len(support.records(task.id)), runs)

    def test_workers_go_on_during_a_transaction(self) -> None:
        for queue in QUEUES:
            with self.subTest(queue):
                task = send(queue)
                with deferred_transaction("results"):
                    task.revoke()
                    support.wait_for(lambda task=task: job_state(task) != "queued")
                    self.assert_ends(send(queue, countdown=None, ignore_result=True), runs=1)
                    self.assertTrue(app.control.ping(["own@test"], timeout=60))
                    self.assertEqual(job_state(task), "scheduled")
                self.assert_ends(task, runs=0)
                self.assertEqual(task.state, "REVOKED")

    def test_only_a_worker_that_sees_the_record_discards_after_a_rollback(self) -> None:
        for queue, runs in ("own", 0), ("service", 1):
            with self.subTest(queue):
                task = send(queue)
                with deferred_transaction("results"):
                    task.revoke()
                    transaction.set_rollback(True, "results")
                self.assertEqual(job_state(task), "scheduled")

                [record] = open_records(task)
                client.reschedule(record)  # its time has come
                self.assertEqual(client.wait(record, 60)["state"], "completed")
                client.reschedule(job_of(task))
                self.assert_ends(task, runs)

    def test_termination_does_not_wait_for_the_commit(self) -> None:
        task = send("leased-here", countdown=None)
        client._request("POST", "/v1/work/celery.leased-here")
        with transaction.atomic("results"):
            task.revoke(terminate=True)
            self.assertEqual(job_state(task), "cancelled")

    def test_workers_reconnect_to_the_database(self) -> None:
        service = workmanager.Client(token=os.environ["SITE_TOKEN_SERVICE"])
        self.addCleanup(service.close)
        for queue, commander in ("own", client), ("service", service):
            with self.subTest(queue):
                first = send(queue)
                first.revoke()
                self.assert_ends(first, runs=0)
                with mock.patch.object(clients, "retrying_for", return_value=commander):
                    options = {"destination": [f"{queue}@test"], "reply": True, "timeout": 60}
                    [reply] = app.control.broadcast("lose_connections", **options)
                self.assertGreater(reply[f"{queue}@test"], 0)

                task = send(queue)
                task.revoke()
                self.assert_ends(task, runs=0)

    def test_revoked_member_ends_its_chord_at_the_commit(self) -> None:
        member = nothing.si().set(task_id=uuid(), countdown=DAY, queue="own")
        body = chord([member, nothing.si().set(queue="own")])(nothing.s())
        with deferred_transaction("results"):
            app.control.revoke(member.id)
        support.wait_for(body.failed)

    def test_early_task_is_snoozed_while_the_backend_fails(self) -> None:
        revoked, rescheduled = [send(queue) for queue in QUEUES], [send(queue) for queue in QUEUES]
        with mock.patch.object(control, "_change_jobs"):  # the backend fails just after it has stored the states
            app.control.revoke([task.id for task in revoked])

        with failing_backend():
            for task in revoked + rescheduled:
                client.reschedule(job_of(task))
            for task in revoked + rescheduled:
                support.wait_for(lambda task=task: job_state(task) not in ("queued", "leased"))
                self.assertIn(job_of(task)["state"], ("queued", "leased"))

        for tasks, runs in (revoked, 0), (rescheduled, 1):
            for task in tasks:
                self.assert_ends(task, runs)

    def test_task_runs_at_its_eta_although_the_backend_fails(self) -> None:
        eta = datetime.now(timezone.utc) + timedelta(seconds=2)
        with failing_backend():
            task = send("service", countdown=None, eta=eta, ignore_result=True)
            with contextlib.suppress(workmanager.Error):  # on a slow machine it is due already
                client.reschedule(job_of(task))
            self.assert_ends(task, runs=1)
        self.assertGreaterEqual(datetime.fromisoformat(job_of(task)["finished_at"]), eta)

    def test_result_outlasts_an_outage_of_the_database(self) -> None:
        with failing_backend():
            task = send("own", countdown=None)
            support.wait_for(lambda: f"task {task.id}: cannot store its state" in self.workers["own"].log())
        self.assert_ends(task, runs=1)
        self.assertEqual(task.state, "SUCCESS")

    def test_worker_without_a_backend_never_snoozes(self) -> None:
        task = send("bare")
        client.reschedule(job_of(task))
        with support.worker("test_django", "-c", "1", "-Q", "bare", env={"SITE_BACKEND": ""}):
            self.assert_ends(task, runs=1)
        self.assertEqual(job_of(task)["attempts"], 1)


class SnoozeTest(unittest.TestCase):
    def test_snooze_grows_to_half_a_minute_and_ends_at_the_eta(self) -> None:
        for attempt, left, want in (1, DAY, 1), (7, DAY, 7), (500, DAY, 30), (500, 10, 10):
            eta = datetime.now(timezone.utc) + timedelta(seconds=left)
            job = workmanager.Attempt("id", "name", attempt, [], None)
            delivery = mock.Mock(job=job, **{"envelope.task_id": "id"})
            with failing_backend(), self.assertLogs("workmanager.celery"), self.assertRaises(workmanager.Snooze) as got:
                Dispatcher._check_delayed(mock.Mock(**{"_controller.app": app}), delivery, eta, mock.Mock())
            self.assertLessEqual(got.exception.delay, want)
            self.assertGreaterEqual(got.exception.delay, min(want, (eta - datetime.now(timezone.utc)).total_seconds()))
