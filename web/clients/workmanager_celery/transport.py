"""The kombu transport. It submits tasks as jobs, routes commands and events, and passes consumers to the worker."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, NoReturn, Protocol

import workmanager
from amqp.protocol import queue_declare_ok_t
from kombu.connection import Connection
from kombu.entity import Queue
from kombu.exceptions import ConnectionError as BrokerConnectionError
from kombu.exceptions import OperationalError
from kombu.transport import virtual
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils.url import maybe_sanitize_url

from . import broadcast, channels, clients, groups, messages, private, settings
from .clients import URL
from .loop import Loop

_MAX_WAIT = 0.5  # Celery notices a stop only between calls of drain_events

Deliver = broadcast.Deliver


class Subscriber(Protocol):
    """The worker that leases the jobs of the queues that Celery consumes."""

    loop: Loop

    def subscribe(self, queue: str, deliver: Deliver) -> None:
        """Add a queue, or raise an error to refuse it."""

    def cancel(self, queue: str) -> None:
        """Remove a queue. It is safe in a signal handler."""

    def on_command(self, call: Callable[[], None]) -> None:
        """Make a call on the loop that executes a remote control command. It is safe in any thread."""

    def on_listening(self) -> None:
        """Note that the worker now gets remote control commands. It is safe in any thread."""


subscriber: ContextVar[Subscriber | None] = ContextVar("subscriber", default=None)
"""Set while a worker runs."""


class Channel(virtual.Channel):
    """A channel whose queues are kinds. Exchanges and bindings exist only in this process."""

    do_restore = False  # the worker releases its leases

    def __init__(self, connection: Transport, **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self.inboxes: dict[str, tuple[broadcast.Inbox, Deliver]] = {}  # by consumer tag
        self._cancels: dict[str, Callable[[], None]] = {}  # of the worker's consumers, by tag
        self._bindings: dict[str, tuple[str, str]] = {}  # exchange and routing key, by queue of commands or events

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
        return queue_declare_ok_t(queue, self._size(queue), 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", *args: Any, **kwargs: Any) -> None:
        if broadcast.is_reply_queue(queue):
            return  # each command has a new one, and kombu never frees a binding
        if exchange.endswith(".pidbox") or broadcast.is_event_exchange(exchange):
            self._bindings[queue] = exchange, routing_key
        else:
            super().queue_bind(queue, exchange, routing_key, *args, **kwargs)

    def queue_purge(self, queue: str, **_: Any) -> int:
        with clients.translate_errors():
            return clients.current().cancel(kind=messages.kind_of(queue), state="queued")["changed"]

    def queue_delete(self, queue: str, *_: Any, **__: Any) -> NoReturn:
        raise OperationalError(f"workmanager cannot delete the queue {queue!r}; purge it instead")

    def after_reply_message_received(self, queue: str) -> None:
        broadcast.replies.pop(queue, None)

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        headers = message["headers"]
        message["properties"]["delivery_info"].update(exchange=exchange, routing_key=routing_key)
        with clients.translate_errors():
            if headers.get("task") and headers.get("id"):
                self._submit(message, exchange, routing_key)
            elif re.fullmatch(r"reply\..*\.pidbox", exchange):
                channels.publish_soon(headers["ticket"], message, is_urgent=True)
            elif exchange.endswith(".pidbox"):
                broadcast.send_command(message, exchange)
            elif broadcast.is_event_exchange(exchange):
                channels.publish_soon(exchange, message)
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

        exchange, routing_key = self._bindings.get(queue, ("", ""))
        if broadcast.is_reply_queue(queue):
            self.inboxes[consumer_tag] = broadcast.replies.get(queue) or broadcast.Inbox(None), deliver
        elif broadcast.is_event_exchange(exchange):
            pattern = self.exchange_types["topic"].key_to_pattern(routing_key)
            self.inboxes[consumer_tag] = broadcast.open_events(exchange, pattern), deliver
        else:
            self._cancels[consumer_tag] = self._subscribe(queue, exchange, deliver)

    def basic_cancel(self, consumer_tag: str) -> None:
        self.inboxes.pop(consumer_tag, None)
        if cancel := self._cancels.pop(consumer_tag, None):
            cancel()

    def basic_get(self, queue: str, *_: Any, **__: Any) -> NoReturn:
        _refuse_consumer(queue)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        """Do nothing: the task's outcome ends the job."""

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        """Do nothing: the task's outcome ends or releases the job."""

    def close(self) -> None:
        for consumer_tag in list(self._cancels):
            self.basic_cancel(consumer_tag)
        super().close()

    def _size(self, queue: str) -> int:
        return 0 if queue.endswith(".pidbox") else _count_due(messages.kind_of(queue))

    def _subscribe(self, queue: str, pidbox: str, deliver: Deliver) -> Callable[[], None]:
        """Give the worker a queue's tasks, or the commands of the exchange pidbox. Return a function that cancels."""
        worker = subscriber.get()
        if worker is None:
            _refuse_consumer(queue)
        if self.connection.inboxes():  # the worker's loop would never read them
            raise OperationalError("workmanager cannot deliver events on a worker's connection; open another one")
        self.connection.loop = worker.loop
        if pidbox:
            reader = channels.Reader(pidbox, address=queue.removesuffix("." + pidbox))
            return reader.follow(lambda payload: worker.on_command(partial(deliver, payload)), worker.on_listening)
        worker.subscribe(queue, deliver)
        return partial(worker.cancel, queue)

    def _submit(self, message: dict[str, Any], exchange: str, routing_key: str) -> None:
        configured = [queue for app in clients.sending_apps() for queue in list(app.amqp.queues.values())]
        queues = self._route(exchange, routing_key, configured) if exchange else [routing_key]
        if not any(queues):
            raise OperationalError(
                f"workmanager found no queue for the exchange {exchange!r} and the routing key {routing_key!r}; "
                "bind one in the sender's task_queues, or name the queue"
            )
        for queue in queues:
            job = messages.encode(message, queue, self._max_priority(queue, configured))
            groups.submit(message["headers"]["id"], job)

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
                return settings.max_priority(queue)
        declared: int | None = self.connection.max_priorities.get(name)
        return declared


class Transport(virtual.Transport):
    """The transport for the URL workmanager.celery://."""

    Channel = Channel
    driver_type = driver_name = "workmanager"
    can_parse_url = True
    # With fanout, a worker listens for commands. Tasks are still refused on such an exchange.
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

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

    def inboxes(self) -> list[tuple[broadcast.Inbox, Deliver]]:
        """Return this connection's consumers of replies and events."""
        return [each for channel in self.channels for each in channel.inboxes.values()]

    def drain_events(self, connection: Any, timeout: float | None = None, **_: Any) -> None:
        inboxes = self.inboxes()
        if inboxes or self.loop is None:
            broadcast.drain(inboxes, timeout)
        else:
            self.loop.wait(_MAX_WAIT if timeout is None else min(timeout, _MAX_WAIT))


def _count_due(kind: str) -> int:
    """Return the number of due jobs. Unlike a submit, this is safe to repeat, so an outage is a connection error."""
    with clients.translate_errors():
        try:
            kinds = private.list_kinds(clients.current(), kind=kind)
        except workmanager.Unavailable as error:
            raise BrokerConnectionError(f"workmanager: {error}") from error
    return sum(row["totals"]["queued"] - row.get("delayed", 0) for row in kinds if row["kind"] == kind)


def _refuse_exchange(name: str | None, type: str) -> NoReturn:
    raise OperationalError(f"workmanager does not support the {type} exchange {name!r}; use a direct or topic exchange")


def _refuse_consumer(queue: str) -> NoReturn:
    raise OperationalError(
        f"workmanager lets only a Celery worker read a queue, so {queue!r} cannot be consumed here; "
        "keep results in a result backend other than rpc://"
    )
