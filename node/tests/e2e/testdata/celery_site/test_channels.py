"""Channels, and the sender's side of commands and events. No Celery worker runs."""

from __future__ import annotations

import contextlib
import json
import queue
import socket
import threading
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import support
import workmanager
from celery import uuid
from kombu.exceptions import OperationalError
from workmanager_celery import broadcast, channels, messages, private, transport

app = support.make_app("test_channels", control_exchange="channels", event_exchange="channels-events")
request = private.request

NO_ROUTE = workmanager.Error("no such route (the node may need an upgrade)", 404, "no_route")
PONG = {"ok": "pong"}


def message(body: str | bytes) -> dict[str, Any]:
    return {"body": body, "properties": {"delivery_info": {}}}


def page(*ids: str) -> dict[str, Any]:
    return {"cursor": "1", "messages": [{"id": each, "data": json.dumps(message(each))} for each in ids]}


def bodies(payloads: list[dict[str, Any]]) -> list[Any]:
    return [payload["body"] for payload in payloads]


def failing_channels(error: Exception) -> Any:
    """Make the requests for channels fail, and no others."""

    def fail(client: workmanager.Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if path.startswith("/v1/channels/"):
            raise error
        return request(client, method, path, *args, **kwargs)

    return mock.patch.object(private, "request", fail)


@contextlib.contextmanager
def listed(name: str, *kinds: str) -> Iterator[None]:
    """List a worker that asks for revocations, and for any further kinds."""
    handlers = dict.fromkeys([messages.REVOKED_KIND, *kinds], print)
    stop = threading.Event()
    with workmanager.Client() as client, ThreadPoolExecutor() as threads:
        threads.submit(client.work, handlers, name=name, stop=stop, signals=False)
        try:
            for kind in handlers:
                support.wait_for(lambda kind=kind: name in str(private.list_kinds(client, kind=kind)))
            yield
        finally:
            stop.set()


@contextlib.contextmanager
def answering(name: str, **handlers: Callable[..., Any]) -> Iterator[None]:
    """Answer commands with kombu's mailbox, as a worker does."""
    worker = mock.Mock(on_command=lambda call: call())
    token = transport.subscriber.set(worker)
    with app.connection_for_read() as connection:
        app.control.mailbox.Node(name, channel=connection.channel(), handlers=handlers).listen()
        transport.subscriber.reset(token)
        yield


class Readers(unittest.TestCase):
    def test_reader_gets_only_later_messages_for_its_address(self) -> None:
        name, address = uuid(), "żółw" * 100
        channels.publish(name, message("early"))
        reader = channels.Reader(name, address=address)
        self.assertEqual(reader.poll(0), [])
        channels.publish(name, message("other"), ["other"])
        channels.publish(name, message(b"\xff"), ["other", address])
        channels.publish(name, message("many"), [address, *map(str, range(1000))])
        channels.publish(name, message("all"))
        self.assertEqual(bodies(reader.poll(0)), [b"\xff", "many", "all"])
        self.assertEqual(bodies(channels.Reader(name, replay=True).poll(0))[0], "early")

    def test_request_that_arrives_late_misses_a_newer_reader(self) -> None:
        name = uuid()
        reader = channels.Reader(name)

        def start_reader_first(client: workmanager.Client, method: str, *args: Any, **kwargs: Any) -> Any:
            if method == "POST":
                reader.poll(0)
            return request(client, method, *args, **kwargs)

        with mock.patch.object(private, "request", start_reader_first):
            channels.publish(name, message("shutdown"))
        self.assertEqual(reader.poll(0), [])

    def test_duplicate_is_dropped_even_after_a_long_block(self) -> None:
        reader = channels.Reader("c")
        with mock.patch.object(private, "request") as node, mock.patch.object(channels, "time") as clock:
            for now, ids, want in [(0, "aab", "ab"), (100, "bc", "c"), (1000, "ad", "d"), (1001, "ad", "a")]:
                clock.monotonic.return_value, node.return_value = now, page(*ids)
                self.assertEqual(bodies(reader.poll(0)), list(want))

    def test_foreign_message_is_skipped(self) -> None:
        response = page("good")
        response["messages"][:0] = [{"id": data, "data": data} for data in ("text", "1", "[]", "{}")]
        with mock.patch.object(private, "request", return_value=response):
            self.assertEqual(bodies(channels.Reader("c").poll(0)), ["good"])

    def test_follower_outlasts_failures(self) -> None:
        responses = [NO_ROUTE, NO_ROUTE, page(), workmanager.Unavailable("down"), NO_ROUTE, page("a")]
        seen: list[Any] = []
        stop = mock.Mock(is_set=lambda: "a" in seen, wait=seen.append)
        with mock.patch.object(private, "request", side_effect=responses), self.assertLogs(channels.log) as logs:
            channels.Reader("c")._follow(lambda each: seen.append(each["body"]), lambda: seen.append("on"), stop)
        self.assertEqual(seen, [0.5, 0.5, "on", 0.5, 0.5, "a"])
        self.assertEqual(len(logs.records), 1)


class Outbox(unittest.TestCase):
    def setUp(self) -> None:
        channels.flush()

    def test_reply_overtakes_events_which_are_sent_in_batches(self) -> None:
        batches: queue.Queue[list[Any]] = queue.Queue()
        proceed = threading.Event()

        def post(*_: Any, body: Any, **__: Any) -> None:
            batches.put([json.loads(each["data"])["body"] for each in body["messages"]])
            proceed.wait(60)
            raise workmanager.Unavailable("down")

        with mock.patch.object(private, "request", post):
            channels.publish_soon("events", message("first"))
            self.assertEqual(batches.get(timeout=60), ["first"])
            events = [*map(str, range(2500)), "x" * 500_000, "last"]
            for event in events:
                channels.publish_soon("events", message(event))
            channels.publish_soon("ticket", message("reply"), is_urgent=True)
            proceed.set()
            self.assertEqual(batches.get(timeout=60), ["reply"])
            sent = [batches.get(timeout=60) for _ in range(5)]
        self.assertEqual([event for batch in sent for event in batch], events)
        self.assertLessEqual(max(map(len, sent)), 1000)

    def test_message_over_the_limit_is_dropped_with_a_warning(self) -> None:
        name = uuid()
        with self.assertLogs(channels.log) as logs:
            for size in 2**20, 2**20 - 300:
                channels.publish_soon(name, message("x" * size))
        self.assertRegex("".join(logs.output), "dropped .* 1 MiB$")
        (payload,) = support.wait_for(lambda: channels.Reader(name, replay=True).poll(1))
        self.assertEqual(len(payload["body"]), 2**20 - 300)


class Commands(unittest.TestCase):
    def test_each_thread_gets_the_reply_to_its_command(self) -> None:
        def echo(value: int) -> Any:
            return app.control.broadcast("echo", {"value": value}, ["echo@x"], reply=True, timeout=60)

        with answering("echo@x", echo=lambda _, value: value), ThreadPoolExecutor(8) as threads:
            self.assertEqual(list(threads.map(echo, range(16))), [[{"echo@x": n}] for n in range(16)])
        self.assertEqual(broadcast.replies, {})

    def test_ping_is_answered_for_a_worker_only_without_channels(self) -> None:
        with listed("hung@x", messages.CONTROL_KIND):
            self.assertEqual(app.control.ping(["hung@x"], timeout=0.1), [])
            for error in NO_ROUTE, workmanager.Unavailable("busy", 429):
                with failing_channels(error):
                    self.assertEqual(app.control.ping(["hung@x", "absent@x"], timeout=3600), [{"hung@x": PONG}])

    def test_revoke_has_the_senders_reply_unless_a_worker_is_asked(self) -> None:
        own = [{"workmanager": {"ok": "revoked id"}}]
        self.assertEqual(app.control.revoke("id", reply=True, timeout=0.1), own)
        options = {"destination": ["asked@x"], "reply": True, "timeout": 60}
        with answering("asked@x", revoke=lambda *_, **__: "done"):
            self.assertEqual(app.control.revoke("id", **options), [{"asked@x": "done"}])
        with failing_channels(NO_ROUTE):
            self.assertEqual(app.control.revoke("id", **options), own)

    def test_other_command_needs_an_upgraded_node(self) -> None:
        with failing_channels(NO_ROUTE), self.assertRaisesRegex(OperationalError, "^workmanager.*'active'.*upgrade"):
            app.control.inspect().active()


class Events(unittest.TestCase):
    def test_receiver_gets_later_events_that_match(self) -> None:
        sender = support.make_app("sender", task_send_sent_event=True, event_exchange="channels-events")
        self.addCleanup(app.set_current)
        sender.send_task("early", queue="unread")
        support.wait_for(lambda: channels.Reader("channels-events", replay=True).poll(1))

        events: list[Any] = []
        with app.connection_for_read() as connection:
            receiver = app.events.Receiver(connection, {"*": events.append}, routing_key="task.#", queue_prefix="own")
            with receiver.consumer_context(wakeup=False) as (reading, _, _):
                self.assertRaises(socket.timeout, reading.drain_events, timeout=0.1)
                with failing_channels(workmanager.Unavailable("down")):
                    self.assertRaises(socket.timeout, reading.drain_events, timeout=0.1)
                with sender.events.default_dispatcher() as dispatcher:
                    dispatcher.send("worker-heartbeat")
                result = sender.send_task("late", queue="unread")
                reading.drain_events()
        self.assertEqual([(event["type"], event["uuid"]) for event in events], [("task-sent", result.id)])

    def test_receiver_needs_an_upgraded_node(self) -> None:
        with app.connection_for_read() as connection, failing_channels(NO_ROUTE):
            self.assertRaisesRegex(OperationalError, "upgrade", app.events.Receiver(connection).capture)

    def test_workers_connection_cannot_read_events(self) -> None:
        self.addCleanup(transport.subscriber.reset, transport.subscriber.set(mock.Mock()))
        with app.connection_for_read() as connection:
            connection.Consumer([app.events.Receiver(connection).queue]).consume()
            self.assertRaisesRegex(OperationalError, "open another", app.amqp.TaskConsumer(connection).consume)
