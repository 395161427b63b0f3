"""The kombu transport. It submits tasks as jobs, executes control commands, and passes consumers to the worker."""

from __future__ import annotations

import functools
import logging
import re
import socket
from collections import deque
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, NoReturn, Protocol

import workmanager
from amqp.protocol import queue_declare_ok_t
from kombu import serialization
from kombu.connection import Connection
from kombu.entity import Queue
from kombu.exceptions import ConnectionError as BrokerConnectionError
from kombu.exceptions import OperationalError
from kombu.transport import virtual
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils.url import maybe_sanitize_url

from . import clients, control, messages, private
from .clients import URL
from .loop import Loop

log = logging.getLogger("workmanager.celery")


_MAX_WAIT = 0.5  # Celery notices a stop only between calls of drain_events

Deliver = Callable[[dict[str, Any]], None]
"""Gives the payload of an Envelope to Celery. Only the loop's thread may call it."""


class Subscriber(Protocol):
    """The worker that leases the jobs of the queues that Celery consumes."""

    loop: Loop

    def subscribe(self, queue: str, deliver: Deliver) -> None:
        """Add a queue, or raise an error to refuse it."""

    def unsubscribe(self) -> None:
        """Stop leasing. It is safe in a signal handler."""


subscriber: ContextVar[Subscriber | None] = ContextVar("subscriber", default=None)
"""Set while a worker runs."""

# The unread replies to control commands, by reply queue. Celery reads them on another connection than the command's.
_replies: dict[str, deque[dict[str, Any]]] = {}


class Channel(virtual.Channel):
    """A channel whose queues are kinds. Exchanges and bindings exist only in this process."""

    do_restore = False  # the worker releases its leases

    def __init__(self, connection: Transport, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._subscriptions: dict[str, Subscriber] = {}  # by consumer tag
        self._reply_consumers: dict[str, tuple[str, Deliver]] = {}  # by consumer tag, with the queue

    def exchange_declare(self, exchange: str | None = None, type: str = "direct", *args: Any, **kwargs: Any) -> None:
        if type and type not in self.exchange_types:
            _refuse_exchange(exchange, type)
        super().exchange_declare(exchange, type, *args, **kwargs)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        return to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self, queue: str = "", passive: bool = False, arguments: dict[str, Any] | None = None, **_: Any
    ) -> Any:
        if arguments and arguments.get("x-max-priority"):
            self.connection.max_priorities[queue] = int(arguments["x-max-priority"])
        due = 0 if _is_reply_queue(queue) else _count_due(messages.kind_of(queue))
        return queue_declare_ok_t(queue, due, 0)

    def queue_bind(self, queue: str, *args: Any, **kwargs: Any) -> None:
        if not _is_reply_queue(queue):  # each command has a new one, and kombu never frees a binding
            super().queue_bind(queue, *args, **kwargs)

    def queue_purge(self, queue: str, **_: Any) -> int:
        with clients.translate_errors():
            return clients.current().cancel(kind=messages.kind_of(queue), state="queued")["changed"]

    def queue_delete(self, queue: str, *_: Any, **__: Any) -> NoReturn:
        raise OperationalError(f"workmanager cannot delete the queue {queue!r}; purge it instead")

    def after_reply_message_received(self, queue: str) -> None:
        _replies.pop(queue, None)

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        headers = message["headers"]
        with clients.translate_errors():
            if headers.get("task") and headers.get("id"):
                self._submit(message, exchange, routing_key)
            elif re.fullmatch(r"reply\..*\.pidbox", exchange):
                pass  # from a worker that still reads another broker
            elif exchange.endswith(".pidbox"):
                self._execute(message)
            elif any(exchange == app.conf.event_exchange for app in clients.sending_apps()):
                if routing_key == "task.sent":  # a worker sends heartbeats without being asked to
                    _warn_of_sent_events()
            else:
                raise OperationalError(
                    f"workmanager takes only tasks of task_protocol 2, which the message for {routing_key!r} is not; "
                    "send other messages with workmanager.Client, or through another broker"
                )

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **_: Any
    ) -> None:
        def deliver(payload: dict[str, Any]) -> None:
            callback(self.Message(payload, channel=self))

        if _is_reply_queue(queue):
            self._reply_consumers[consumer_tag] = queue, deliver
            return
        worker = subscriber.get()
        if worker is None:
            _refuse_consumer(queue)
        worker.subscribe(queue, deliver)
        self._subscriptions[consumer_tag] = worker
        self.connection.loop = worker.loop

    def basic_cancel(self, consumer_tag: str) -> None:
        self._reply_consumers.pop(consumer_tag, None)
        worker = self._subscriptions.pop(consumer_tag, None)
        if worker is not None and not self._subscriptions:
            worker.unsubscribe()

    def basic_get(self, queue: str, *_: Any, **__: Any) -> NoReturn:
        _refuse_consumer(queue)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """Do nothing: the task's outcome ends the job."""

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Do nothing: the task's outcome ends or releases the job."""

    def close(self) -> None:
        for consumer_tag in list(self._subscriptions):
            self.basic_cancel(consumer_tag)
        super().close()

    def deliver_reply(self) -> bool:
        """Give one reply to its consumer, and report whether there was one."""
        for queue, deliver in self._reply_consumers.values():
            if replies := _replies.get(queue):
                deliver(replies.popleft())
                return True
        return False

    def _submit(self, message: dict[str, Any], exchange: str, routing_key: str) -> None:
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        configured = [queue for app in clients.sending_apps() for queue in list(app.amqp.queues.values())]
        queues = self._route(exchange, routing_key, configured) if exchange else [routing_key]
        if not any(queues):
            raise OperationalError(
                f"workmanager found no queue for the exchange {exchange!r} and the routing key {routing_key!r}; "
                "bind one in the sender's task_queues, or name the queue"
            )
        for queue in queues:
            job = messages.encode(message, queue, self._max_priority(queue, configured))
            clients.current().submit(job.kind, job.data, **job.options)

    def _route(self, exchange: str, routing_key: str, configured: list[Queue]) -> list[str]:
        """Return the queues that match. The workers' bindings are not stored, so the configured ones stand in."""
        for queue in configured:
            for binding in (queue, *queue.bindings):
                if binding.exchange and binding.exchange.name == exchange:
                    if exchange not in self.get_exchanges():
                        self.exchange_declare(exchange, binding.exchange.type, binding.exchange.durable)
                    self.queue_bind(queue.name, exchange, binding.routing_key)
        if exchange not in self.get_exchanges():
            return []
        router = self.typeof(exchange)
        if router.type == "fanout":
            _refuse_exchange(exchange, router.type)
        return sorted(router.lookup(self.get_table(exchange), exchange, routing_key, None))

    def _max_priority(self, name: str, configured: list[Any]) -> int | None:
        for queue in configured:
            if queue.name == name:
                return int(queue.max_priority or (queue.queue_arguments or {}).get("x-max-priority") or 0) or None
        declared: int | None = self.connection.max_priorities.get(name)
        return declared

    def _execute(self, message: dict[str, Any]) -> None:
        """Execute a control command in place of the workers, and store their replies."""
        content_type = message["content-type"]
        command = serialization.loads(message["body"], content_type, message["content-encoding"], accept=[content_type])
        replies = control.execute(command)
        if reply_to := command.get("reply_to"):
            serializer = serialization.registry.type_to_name[content_type]
            payloads = (self._prepare_reply(reply, serializer, command["ticket"]) for reply in replies)
            _replies[f"{reply_to['routing_key']}.{reply_to['exchange']}"] = deque(payloads)

    def _prepare_reply(self, reply: dict[str, Any], serializer: str, ticket: str) -> Any:
        content_type, encoding, body = serialization.dumps(reply, serializer)
        return self.prepare_message(body, None, content_type, encoding, {"ticket": ticket}, {"delivery_tag": ticket})


class Transport(virtual.Transport):
    """The transport for the URL workmanager.celery://."""

    Channel = Channel
    driver_type = driver_name = "workmanager"
    can_parse_url = True
    # Without fanout, a worker does not listen for control commands.
    implements = virtual.Transport.implements.extend(asynchronous=True, exchange_type=frozenset(["direct", "topic"]))

    def __init__(self, client: Connection, **kwargs: Any) -> None:
        if client.hostname != URL or client.alt:
            given = ";".join(maybe_sanitize_url(str(url)) for url in client.alt or [client.hostname])
            raise OperationalError(
                f"the broker URL for workmanager is exactly {URL}, not {given}; "
                "set WORKMANAGER_NODE, WORKMANAGER_TOKEN and WORKMANAGER_CA instead"
            )
        super().__init__(client, **kwargs)
        self.max_priorities: dict[str, int] = {}  # of the declared queues
        self.loop: Loop | None = None  # set once this connection consumes tasks

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return URL

    def establish_connection(self) -> Any:
        _count_due(messages.REVOKED_KIND)  # a health check must notice an outage or a wrong token
        return super().establish_connection()

    def drain_events(self, connection: Any, timeout: float | None = None, **_: Any) -> None:
        if any(channel.deliver_reply() for channel in self.channels):
            return
        if self.loop is None:
            raise socket.timeout  # all replies were stored when the command was sent
        self.loop.wait(_MAX_WAIT if timeout is None else min(timeout, _MAX_WAIT))


def _count_due(kind: str) -> int:
    """Return the number of due jobs. Unlike a submit, this is safe to repeat, so an outage is a connection error."""
    with clients.translate_errors():
        try:
            kinds = private.list_kinds(clients.current(), kind=kind)
        except workmanager.Unavailable as error:
            raise BrokerConnectionError(f"workmanager: {error}") from error
    return sum(row["totals"]["queued"] - row.get("delayed", 0) for row in kinds if row["kind"] == kind)


def _is_reply_queue(queue: str) -> bool:
    return re.fullmatch(r".*\.reply\..*\.pidbox", queue) is not None


@functools.cache
def _warn_of_sent_events() -> None:
    log.warning("workmanager drops the events of task_send_sent_event; its dashboard shows the tasks")


def _refuse_exchange(name: str | None, type: str) -> NoReturn:
    raise OperationalError(f"workmanager does not support the {type} exchange {name!r}; use a direct or topic exchange")


def _refuse_consumer(queue: str) -> NoReturn:
    raise OperationalError(
        f"workmanager lets only a Celery worker read a queue, so {queue!r} cannot be consumed here; "
        "watch tasks on the dashboard, and keep results in a result backend other than rpc://"
    )
