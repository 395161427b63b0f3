"""A result backend that is down, read-only or full, or that refuses a result."""

from __future__ import annotations

import contextlib
import os
import socket
import sqlite3
import types
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

import redis
import sqlalchemy
import support
import workmanager
from celery import Celery, uuid
from celery.exceptions import BackendStoreError
from workmanager_celery import outages

MAX_BYTES = 100_000  # of a row
DOWN = support.DIRECTORY / "backend-is-down"

app = support.make_app("test_backend")
client = workmanager.Client()

if os.environ.get("SITE_ALWAYS_RETRY"):
    app.conf.result_backend_always_retry = True
if os.environ.get("SITE_IS_IMPATIENT"):
    app.conf.result_backend_max_retries = 1
if os.environ.get("SITE_USES_REDIS"):
    app.conf.result_backend = os.environ["SITE_REDIS"]


@sqlalchemy.event.listens_for(sqlalchemy.Engine, "do_connect")
def connect(_dialect: Any, _record: Any, args: list[Any], options: dict[str, Any]) -> sqlite3.Connection:
    """Give SQLite the faults of a server."""
    connection = sqlite3.connect(DOWN / "absent" if DOWN.exists() else args[0], **options)
    connection.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, MAX_BYTES)
    return connection


@contextlib.contextmanager
def outage() -> Iterator[None]:
    DOWN.touch()
    try:
        yield
    finally:
        DOWN.unlink()


@app.task(bind=True)
def repeat(self: Any, count: int) -> str:
    support.record("run", self.request.id)
    return "x" * count


def worker(queue: str, *args: str, **env: str) -> contextlib.AbstractContextManager[support.Worker]:
    return support.worker("test_backend", "-Q", queue, "-c", "1", *args, env=env)


def ended(task: Any) -> workmanager.Job:
    return client.wait(support.jobs_of(task.id)[0], 60)


class Workers(unittest.TestCase):
    def setUp(self) -> None:
        app.backend.get_state(uuid())  # a sender connects when it first uses its backend

    def test_results_outlast_an_outage(self) -> None:
        for pool in "prefork", "gevent":
            with self.subTest(pool), worker(pool, "-P", pool) as process:
                with outage():
                    # The worker cannot read whether the first task is revoked.
                    tasks = [repeat.apply_async([3], queue=pool, countdown=0.01)]
                    support.wait_for(lambda: "cannot store its state, retrying" in process.log())
                    tasks += [repeat.apply_async([3], queue=pool) for _ in range(3)]

                for task in tasks:
                    self.assertEqual((ended(task)["state"], task.result), ("completed", "xxx"))
                    self.assertEqual(len(support.records(task.id)), 1)

    def test_job_fails_after_one_wait(self) -> None:
        with worker("impatient", SITE_IS_IMPATIENT="true") as process, outage():
            job = ended(repeat.apply_async([3], queue="impatient"))
            self.assertEqual(job["state"], "failed")
            self.assertEqual(process.log().count("cannot store its state, retrying"), 1)
            self.assertIn("the result backend is down", job["error"])

    def test_oversized_result_stops_neither_the_queue_nor_sigterm(self) -> None:
        for always_retry in "", "true":
            with self.subTest(always_retry=always_retry), worker("large", SITE_ALWAYS_RETRY=always_retry) as process:
                large, small = (repeat.apply_async([count], queue="large") for count in (2 * MAX_BYTES, 1))
                self.assertRegex(ended(large)["error"], "DataError")
                self.assertEqual((ended(small)["state"], large.state), ("completed", "FAILURE"))

                process.terminate()
                self.assertEqual(process.wait(60), 0)


class Redis(unittest.TestCase):
    def setUp(self) -> None:
        self.server = redis.Redis.from_url(os.environ["SITE_REDIS"])
        self.addCleanup(self.server.close)
        self.backend = support.make_app("reader", result_backend=os.environ["SITE_REDIS"]).backend
        app.set_current()

    @contextlib.contextmanager
    def as_replica(self) -> Iterator[None]:
        with socket.socket() as primary:  # it refuses connections
            primary.bind(("127.0.0.1", 0))
            self.server.replicaof(*primary.getsockname())
            try:
                yield
            finally:
                self.server.replicaof("NO", "ONE")

    @contextlib.contextmanager
    def with_room(self, room: int) -> Iterator[None]:
        self.server.config_set("maxmemory", max(self.server.info("memory")["used_memory"] + room, 1))
        try:
            yield
        finally:
            self.server.config_set("maxmemory", 0)

    def test_results_outlast_a_read_only_or_full_server(self) -> None:
        for queue, fault in ("replica", self.as_replica()), ("full", self.with_room(-(1 << 30))):
            with self.subTest(queue), worker(queue, SITE_USES_REDIS="true") as process:
                with fault:
                    tasks = [repeat.apply_async([1000], queue=queue) for _ in range(3)]
                    support.wait_for(lambda: "its state, retrying" in process.log() or "ERROR" in process.log())

                for task in tasks:
                    self.assertEqual((ended(task)["state"], len(support.records(task.id))), ("completed", 1))
                    self.assertEqual(self.backend.get_result(task.id), "x" * 1000)

    def test_each_try_has_a_new_connection(self) -> None:
        def promote(_seconds: float) -> None:
            self.server.replicaof("NO", "ONE")

        outages.install(self.backend.app)
        before = self.backend.client.client_id()
        with self.as_replica(), mock.patch("time.sleep", promote), self.assertLogs("workmanager.celery"):
            self.backend.store_result(uuid(), 1, "SUCCESS")
        self.assertNotEqual(self.backend.client.client_id(), before)

    def test_large_result_that_does_not_fit_fails_at_once_and_is_sent_once(self) -> None:
        size = 8 << 20
        with worker("huge", SITE_USES_REDIS="true"), self.with_room(2 << 20):
            self.server.config_resetstat()
            large, small = (repeat.apply_async([count], queue="huge") for count in (size, 1))
            self.assertEqual((ended(large)["state"], ended(small)["state"]), ("failed", "completed"))
            self.assertIn("no room for a result", ended(large)["error"])

            received = self.server.info("stats")["total_net_input_bytes"]
            self.assertEqual(received // size, 2)  # Celery both stores and publishes a result


class Waiting(unittest.TestCase):
    def test_only_a_read_only_postgresql_is_an_outage_among_its_internal_errors(self) -> None:
        backend = mock.Mock(connection_errors=(), exception_safe_to_retry=lambda _: False)
        for attribute in "sqlstate", "pgcode":  # of psycopg 3 and 2
            for code, want in ("25006", True), ("XX000", False):
                error = sqlalchemy.exc.InternalError("INSERT", {}, Exception())
                error.__cause__ = type("InternalError", (Exception,), {attribute: code})()
                self.assertEqual(outages._is_outage(backend, error), want)

    def wait_of(self, other: Celery, result: object = 1) -> tuple[float, Exception]:
        """Return how long a state is retried during an outage, in virtual time, and the last error."""
        outages.install(other)
        backend, sleeps = other.backend, []
        clock = types.SimpleNamespace(monotonic=lambda: sum(sleeps), sleep=sleeps.append)

        with outage(), mock.patch.object(outages, "time", clock), mock.patch("logging.Logger.warning"):
            try:
                backend.store_result(uuid(), result, "SUCCESS")
            except Exception as error:
                return sum(sleeps), error
        raise AssertionError("the state is stored")

    def test_worker_gives_up_after_five_minutes(self) -> None:
        refusing = self.enterContext(socket.socket())
        refusing.bind(("127.0.0.1", 0))

        for url in app.conf.result_backend, f"redis://127.0.0.1:{refusing.getsockname()[1]}":
            with self.subTest(url):
                other = support.make_app("other", result_backend=url)
                waited, error = self.wait_of(other)
                self.assertAlmostEqual(waited, 300, delta=5)
                self.assertIsInstance(error, BackendStoreError)
                self.assertEqual(self.wait_of(other, error)[0], 0)  # Celery stores the error twice more

    def test_settings_of_the_user_decide(self) -> None:
        for namespace, name, value, want in [
            (None, "result_backend_always_retry", False, 0),
            ("CELERY", "CELERY_RESULT_BACKEND_ALWAYS_RETRY", False, 0),
            (None, "result_backend_max_retries", 2, 0.3),
        ]:
            with self.subTest(name):
                other = Celery("other", backend=app.conf.result_backend, set_as_current=False)
                other.config_from_object(types.SimpleNamespace(**{name: value}), namespace=namespace)
                self.assertAlmostEqual(self.wait_of(other)[0], want)
