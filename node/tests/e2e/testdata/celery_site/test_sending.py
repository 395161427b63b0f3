"""What a sender does to the node: jobs, routes, queue lengths and refusals. The node has keys."""

from __future__ import annotations

import hashlib
import json
import marshal
import os
import socket
import subprocess
import sys
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from typing import Any
from unittest import mock

import support
import workmanager
from dateutil.parser import isoparse
from kombu import Connection, Exchange, Queue, binding, serialization
from kombu.common import Broadcast
from kombu.exceptions import OperationalError
from workmanager_celery import control, messages
from workmanager_celery.loop import Loop

client = workmanager.Client()
serialization.register("marshal", marshal.dumps, marshal.loads, "application/x-marshal", "binary")
media = Exchange("media", "topic")
app = support.make_app(
    "test_sending",
    accept_content=["json", "marshal"],
    task_queues=[
        Queue("celery"),
        Queue("videos", media, "media.video"),
        Queue("archive", [binding(media, "media.#")], routing_key="archive", max_priority=3),
        Queue("ranked", routing_key="ranked", queue_arguments={"x-max-priority": 10}),
        Broadcast("everyone"),
    ],
)


@app.task(name="echo")
def echo(value: Any) -> Any:
    return value


@app.task(name="add")
def add(a: int, b: int) -> int:
    return a + b


def send(name: str = "echo", value: Any = "x", **options: Any) -> workmanager.Job:
    """Send a task, by default to a queue without a worker, and return its only job."""
    (job,) = support.jobs_of(app.send_task(name, [value], **{"queue": "idle", **options}).id)
    return job


def input_of(job: workmanager.Job) -> bytes:
    return client._request("GET", f"/v1/jobs/{job['id']}/input")


def failure_of(code: str, **env: str) -> str:
    """Return the exception that ends a script, which has this module's app."""
    command = [sys.executable, "-c", "from test_sending import app\n" + code]
    result = subprocess.run(command, env={**os.environ, **env}, capture_output=True, text=True, timeout=300)
    return result.stderr.splitlines()[-1] if result.returncode else ""


class Jobs(unittest.TestCase):
    def test_job_is_named_by_id_and_task(self) -> None:
        job = send(task_id="Order 7", retries=2)
        self.assertEqual((job["kind"], job["name"]), ("celery.idle", "Order 7 echo (retry 2)"))
        self.assertEqual((job["labels"], job["retries"]), (["echo"], 1))
        self.assertEqual(json.loads(json.loads(input_of(job))["body"])[0], ["x"])

    def test_header_replaces_the_label(self) -> None:
        for given, want in ("acct 7", "acct 7"), (0, "0"), (None, "echo"), ("", "echo"), ("é" * 300, "é" * 127):
            job = send(headers={"workmanager_label": given})
            self.assertEqual(job["labels"], [want])

    def test_job_matches_only_its_id_whatever_its_label(self) -> None:
        ids = "Bill", "bill", "Bill 7", "Bill 7 a"
        for task_id, name in ("Bill", "echo"), ("Bill", "7 echo"), ("Bill 7", "echo"), ("Bill 7", "a b"):
            for label in None, "acct-7", "7 echo":
                app.send_task(name, task_id=task_id, queue="idle", retries=1, headers={"workmanager_label": label})
                job = support.jobs_of(task_id)[-1]
                self.assertEqual([i for i in ids if messages.is_job_of(job, i, control._read_input)], [task_id])

    def test_job_without_a_message_matches_no_id(self) -> None:
        gone = client.cancel(send(task_id="gone 1"))
        self.assertFalse(messages.is_job_of(gone, "gone 1", control._read_input))
        cleanup = client.submit("celery.idle", {"abandoned": "1"}, name="failure of 1")
        self.assertFalse(messages.is_job_of(cleanup, "failure", control._read_input))

    def test_long_task_name_is_cut(self) -> None:
        job = send("é" * 300, task_id="long", retries=12)
        self.assertRegex(job["name"], r"^long é+ \(retry 12\)$")
        self.assertTrue(messages.is_job_of(job, "long", read_input=self.fail))

    def test_every_queue_name_has_its_own_kind(self) -> None:
        self.assertEqual(send(queue="q" * 56)["kind"], "celery." + "q" * 56)
        for queue in "q" * 57, "a b", "a/b", "żółw", "celery@host.dq2":
            kind = send(queue=queue)["kind"]
            self.assertRegex(kind, r"^celery\.[\w.]+\+" + hashlib.sha256(queue.encode()).hexdigest()[:8] + "$")

    def test_eta_is_the_start(self) -> None:
        eta = (datetime.now(timezone.utc) + timedelta(days=2)).replace(microsecond=0)
        for given in eta, eta.replace(tzinfo=None), eta.astimezone(timezone(timedelta(hours=9))), f"{eta:%FT%TZ}":
            self.assertEqual(isoparse(send(eta=given)["run_at"]), eta)
        self.assertEqual(send(countdown=3600)["delayed"], "scheduled")
        self.assertNotIn("delayed", send(eta=datetime.min))

    def test_priority_follows_the_queue(self) -> None:
        given = [None, -1, 0, 3, 9, 10, 200]
        for queue, want in [
            ("idle", [9, 9, 9, 6, 0, 0, 0]),
            ("ranked", [0, 0, 0, 3, 8, 9, 9]),
            (Queue("unlisted", Exchange("unlisted"), "unlisted", max_priority=3), [0, 0, 0, 9, 9, 9, 9]),
        ]:
            self.assertEqual([send(queue=queue, priority=p).get("priority", 0) for p in given], want)

    def test_topic_reaches_every_bound_queue_from_any_thread(self) -> None:
        def priorities(routing_key: str) -> dict[str, Any]:
            with app.connection_for_write() as connection:
                result = app.send_task(
                    "echo", exchange="media", routing_key=routing_key, priority=2, connection=connection
                )
            return {job["kind"]: job.get("priority") for job in support.jobs_of(result.id)}

        with ThreadPoolExecutor() as threads:
            video, audio = threads.map(priorities, ["media.video", "media.audio"])
        self.assertEqual(video, {"celery.videos": 7, "celery.archive": 6})
        self.assertEqual(audio, {"celery.archive": 6})

    def test_length_counts_due_jobs_and_purge_cancels_all(self) -> None:
        jobs = [send(queue="purged"), send(queue="purged"), send(queue="purged", countdown=3600)]
        other = send(queue="purged2")
        with app.connection_for_write() as connection:
            channel = connection.default_channel
            self.assertEqual(channel.queue_declare("purged", passive=True).message_count, 2)
            self.assertEqual(channel.queue_declare("unused", passive=True).message_count, 0)
            self.assertEqual([channel._size("purged"), channel._size("unused")], [2, 0])
            self.assertEqual(channel.queue_purge("purged"), 3)
        states = [client.get(job)["state"] for job in [*jobs, other]]
        self.assertEqual(states, ["cancelled"] * 3 + ["queued"])

    def test_ping_leaves_the_queues_alone(self) -> None:
        job = send()
        app.control.ping()
        self.assertEqual(client.get(job)["state"], "queued")

    def test_decode_refuses_other_inputs(self) -> None:
        good = json.loads(input_of(send()))
        inputs = [None, [], "text", {}]
        inputs += [{**good, member: bad} for member in ("headers", "properties", "sent_at") for bad in (None, 1, {})]
        for data in [b"", b"\xff", b"[" * 100_000, *(json.dumps(value).encode() for value in inputs)]:
            with self.assertRaisesRegex(ValueError, "not a Celery message"):
                messages.decode(workmanager.Attempt("id", "name", 1, [], None, data))


class Refusals(unittest.TestCase):
    def test_task_that_cannot_be_sent(self) -> None:
        for reason, options in [
            ("found no queue .*'media'.*'text'", {"exchange": "media", "routing_key": "text"}),
            ("found no queue .*'nowhere'", {"exchange": "nowhere", "routing_key": "celery"}),
            ("fanout exchange 'everyone'", {"queue": "everyone"}),
            ("headers exchange 'h'", {"queue": Queue("h", Exchange("h", "headers"))}),
            ("366 days", {"countdown": 367 * 86400}),
            ("invalid time 'soon'", {"eta": "soon"}),
            ("more than 200 bytes", {"task_id": "i" * 201}),
        ]:
            task_id = options.pop("task_id", str(uuid.uuid4()))
            with self.subTest(reason), self.assertRaisesRegex(OperationalError, "^workmanager.*" + reason):
                app.send_task("echo", task_id=task_id, **options)
            self.assertEqual(support.jobs_of(task_id), [])

    def test_other_uses_of_a_broker(self) -> None:
        with app.connection_for_write() as connection:
            queue = connection.SimpleQueue("simple")
            for reason, use in [
                ("only tasks", lambda: queue.put({"hello": 1})),
                ("only a Celery worker", queue.get_nowait),
                ("only a Celery worker", lambda: queue.get(timeout=1)),
                ("purge it instead", queue.queue.delete),
            ]:
                with self.subTest(reason), self.assertRaisesRegex(OperationalError, "^workmanager.*" + reason):
                    use()

    def test_url_with_more(self) -> None:
        for rest in "/", "user:secret@127.0.0.1", "?a=b", ";memory://":
            with self.assertRaisesRegex(OperationalError, "exactly workmanager.celery://, not") as caught:
                Connection("workmanager.celery://" + rest).connect()
            self.assertNotIn("secret", str(caught.exception))

    def test_wrong_token_is_not_retried(self) -> None:
        failure = failure_of("app.connection().ensure_connection()", WORKMANAGER_TOKEN="wrong")
        self.assertRegex(failure, "OperationalError: workmanager: .*token")

    def test_failed_submit_is_not_sent_again(self) -> None:
        """It may have been stored, and kombu's retry would have another key."""
        failing = mock.patch.object(workmanager.Client, "submit", side_effect=workmanager.Unavailable("down"))
        with failing as submit, self.assertRaisesRegex(OperationalError, "workmanager: down"):
            send(retry=True)
        submit.assert_called_once()

    def test_outage(self) -> None:
        with socket.socket() as unserved:
            unserved.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{unserved.getsockname()[1]}"
            for code in "app.connection().ensure_connection(max_retries=0)", "app.send_task('echo')":
                failure = failure_of(code, WORKMANAGER_NODE=address)
                self.assertRegex(failure, "OperationalError: workmanager: https://" + address)


class RoundTrips(unittest.TestCase):
    def test_bodies_arrive_unchanged(self) -> None:
        with support.worker("test_sending", "-Q", "celery", "-P", "threads", "-c", "2"):
            for value, options in [
                ("żółw \udcff", {}),
                ("x" * 2**20, {}),
                ("x" * 2**20, {"compression": "zlib"}),
                (bytes(range(256)), {"serializer": "marshal"}),
                (1, {"headers": {"at": datetime.now(timezone.utc)}}),
            ]:
                result = echo.apply_async([value], **options)
                self.assertEqual(result.get(120), value)

            result = echo.apply_async([1], countdown=3600)
            client.reschedule(support.jobs_of(result.id)[0])
            self.assertEqual(result.get(120), 1)

    def test_worker_runs_under_handlers(self) -> None:
        prefix = [os.environ["SITE_BINARY"], "worker", "--handlers", "-j", "2", "--per-process", "2", "--"]
        with support.worker("test_sending", "-Q", "handled", "-c", "2", prefix=prefix) as worker:
            chain = add.s(1, 2).set(queue="handled") | add.s(4).set(queue="handled")
            self.assertEqual(chain.delay().get(120), 7)
        self.assertEqual(worker.returncode, 0, worker.log())
        jobs = client.jobs(kind="celery.handled")
        self.assertEqual([job["state"] for job in jobs], ["completed"] * 2)


class Loops(unittest.TestCase):
    def test_calls_survive_a_full_socket_and_an_exception(self) -> None:
        loop = Loop()
        calls: list[int] = []
        loop.call_soon(sys.exit)
        for _ in range(10_000):
            loop.call_soon(lambda: calls.append(1))
        self.assertRaises(SystemExit, loop.run_pending)
        loop.wait(600)
        self.assertEqual(len(calls), 10_000)
        loop.close()
        loop.call_soon(sys.exit)
        loop.run_pending()
