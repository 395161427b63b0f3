"""Sends remote control commands, and receives replies and events in the caller's thread."""

from __future__ import annotations

import math
import re
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

import workmanager
from kombu import serialization
from kombu.exceptions import OperationalError

from . import channels, clients, control
from .channels import Payload

Deliver = Callable[[Payload], None]
"""Gives a message to its kombu consumer. In a worker, only the loop's thread may call it."""


class Inbox:
    """The unread messages of a consumer of replies or events. Without a reader, no more arrive."""

    def __init__(self, reader: channels.Reader | None, accepts: Callable[[Payload], bool] = bool) -> None:
        self.reader = reader
        self.payloads: deque[Payload] = deque()
        self._accepts = accepts

    def fill(self, wait: float) -> None:
        """Wait up to wait seconds for messages. An outage is no error, since the reader's cursor outlasts it."""
        if self.reader is None:
            return
        with clients.translate_errors():
            try:
                self.payloads.extend(filter(self._accepts, self.reader.poll(wait)))
            except workmanager.Unavailable:
                time.sleep(min(wait, channels.PAUSE))


replies: dict[str, Inbox] = {}
"""By reply queue. Celery reads the replies on another connection than the command's."""


def is_reply_queue(queue: str) -> bool:
    return re.fullmatch(r".*\.reply\..*\.pidbox", queue) is not None


def is_event_exchange(name: str) -> bool:
    return any(name == app.conf.event_exchange for app in clients.sending_apps())


def open_events(exchange: str, pattern: str) -> Inbox:
    """Return an inbox for the events from now on whose routing keys match a regular expression."""
    reader = channels.Reader(exchange)
    with clients.translate_errors():
        reader.poll(0)  # before Celery's receiver asks the workers for a heartbeat
    return Inbox(reader, lambda event: bool(re.match(pattern, event["properties"]["delivery_info"]["routing_key"])))


def send_command(message: Payload, exchange: str) -> None:
    """Send a command to the workers, and open the inbox for its replies."""
    content_type = message["content-type"]
    command = _decode(message, content_type)
    method = command["method"]
    listed = control.find_workers(command) if method == "ping" else set()

    reader = None
    with control.revoking(command) as revoked:
        try:
            channels.publish(exchange, message, command.get("destination") or ())
            reader = channels.Reader(command.get("ticket", ""), replay=True)  # each command has a channel for replies
        except workmanager.Error as error:
            if method not in ("ping", "revoke", "terminate"):
                raise OperationalError(f"workmanager cannot send the command {method!r}: {error}") from error
    reply_to = command.get("reply_to")
    if not reply_to:
        return

    # If the nodes are too busy to publish a ping, the sender answers for the listed workers.
    own = [] if reader else [{name: {"ok": "pong"}} for name in sorted(listed)]
    if revoked and not (reader and command.get("destination")):  # the record holds without any worker
        own.append({"workmanager": {"ok": f"revoked {', '.join(revoked)}"}})
    inbox = Inbox(reader)
    inbox.payloads.extend(_encode(reply, content_type) for reply in own)
    replies[f"{reply_to['routing_key']}.{reply_to['exchange']}"] = inbox


def drain(consumers: Sequence[tuple[Inbox, Deliver]], timeout: float | None) -> None:
    """Deliver one message, or raise socket.timeout."""
    deadline = time.monotonic() + (math.inf if timeout is None else timeout)
    while True:
        for inbox, deliver in consumers:
            if not inbox.payloads:
                left = max(deadline - time.monotonic(), 0)
                inbox.fill(min(left, channels.MAX_WAIT) / len(consumers))
            if inbox.payloads:
                deliver(inbox.payloads.popleft())
                return
        if time.monotonic() >= deadline or not any(inbox.reader for inbox, _ in consumers):
            raise socket.timeout


def _decode(message: Payload, content_type: str) -> Any:
    body, encoding = message["body"], message["content-encoding"]
    return serialization.loads(body, message["content-type"], encoding, accept=[content_type])


def _encode(reply: dict[str, Any], content_type: str) -> Payload:
    _, encoding, body = serialization.dumps(reply, serialization.registry.type_to_name[content_type])
    return {
        "body": body,
        "content-type": content_type,
        "content-encoding": encoding,
        "properties": {"delivery_tag": ""},
    }
