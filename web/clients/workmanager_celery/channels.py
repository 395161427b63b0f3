"""Publishes and reads kombu messages on the nodes' channels, which are in memory. A message may be lost."""

from __future__ import annotations

import atexit
import base64
import contextlib
import hashlib
import logging
import os
import threading
import time
import uuid
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from typing import Any

import workmanager
from kombu.utils import json

from . import clients, private

log = logging.getLogger("workmanager.celery")

MAX_WAIT = 5.0  # of a poll; a frozen node delays a command by this plus the client's timeout
PAUSE = 0.5  # after a failed poll; less than the default timeout of ping
_ID_LIFETIME = 120.0  # twice as long as a node keeps a message
_FLUSH_TIMEOUT = 5.0
_MAX_UNSENT = 10_000  # messages of one channel
_MAX_BATCH_BYTES = 100_000  # under the nodes' limit of 1,000 messages, since each has over 100 bytes
_MAX_MESSAGE_BYTES = 2**20 - 100  # leaves room for the rest of the request
_MAX_ADDRESSES = 1000

_ERRORS = (workmanager.Error, OSError, ValueError)  # that a client raises

Payload = dict[str, Any]
"""The argument of kombu's virtual Message."""


def publish(name: str, message: Payload, to: Sequence[str] = ()) -> None:
    """Publish a message to the readers with the given addresses, or to all. Readers that start later never get it."""
    client = clients.current()
    # The time is fixed first, since a frozen node may read the second request much later.
    at = private.request(client, "GET", _path(name))["now"]
    addresses = [_digest(address) for address in to] if len(to) <= _MAX_ADDRESSES else []
    private.request(client, "POST", _path(name), body={"messages": [{**_encode(message), "at": at, "to": addresses}]})


def publish_soon(name: str, message: Payload, *, is_urgent: bool = False) -> None:
    """Publish a message in the background, or drop it in an outage. Urgent messages are sent first."""
    outbox = _outboxes.get(os.getpid()) or _outboxes.setdefault(os.getpid(), _Outbox())
    outbox.put(name, _encode(message), is_urgent)


@atexit.register
def flush() -> None:
    """Wait a few seconds at most for the messages of publish_soon to be sent."""
    if outbox := _outboxes.get(os.getpid()):
        outbox.flush()


class Reader:
    """Reads each message of a channel at most once. It starts at its first successful poll, or with all if replay."""

    def __init__(self, name: str, *, address: str | None = None, replay: bool = False) -> None:
        self._path = _path(name)
        self._address = address and _digest(address)
        self._cursor = "0" if replay else None
        self._seen: OrderedDict[str, float] = OrderedDict()  # when each ID was read; both nodes return a message

    def poll(self, wait: float) -> list[Payload]:
        """Return the new messages, after waiting up to wait seconds for one."""
        query = {"after": self._cursor, "as": self._address}
        page = private.request(clients.current(), "GET", self._path, query, wait=wait, retry_for=0)
        self._cursor = page["cursor"]
        now = time.monotonic()
        payloads = []
        for message in page["messages"]:
            if message["id"] not in self._seen:
                self._seen[message["id"]] = now
                with contextlib.suppress(ValueError, TypeError, LookupError, AttributeError):  # not from publish
                    payloads.append(_decode(message["data"]))
        # IDs are forgotten last, since the response may have waited for minutes in a blocked process.
        while self._seen and next(iter(self._seen.values())) < now - _ID_LIFETIME:
            self._seen.popitem(last=False)
        return payloads

    def follow(self, receive: Callable[[Payload], None], on_listening: Callable[[], None]) -> Callable[[], None]:
        """Poll once, and then in a thread that no failure ends. Return a function that stops it.

        on_listening is called after the first successful poll.
        """
        stop = threading.Event()
        with contextlib.suppress(*_ERRORS):
            self.poll(0)
            on_listening()
        args = receive, on_listening, stop
        threading.Thread(target=self._follow, args=args, name="workmanager_commands", daemon=True).start()
        return stop.set

    def _follow(
        self, receive: Callable[[Payload], None], on_listening: Callable[[], None], stop: threading.Event
    ) -> None:
        has_warned = False
        while not stop.is_set():
            is_listening = self._cursor is not None
            try:
                payloads = self.poll(MAX_WAIT if is_listening else 0)
            except _ERRORS as error:
                if not has_warned and not isinstance(error, workmanager.Unavailable):  # which the client logs
                    has_warned = True
                    log.warning("this worker gets no remote control commands for now: %s", error)
                stop.wait(PAUSE)
                continue
            if not is_listening:
                on_listening()
            for payload in payloads:
                if not stop.is_set():
                    receive(payload)


class _Outbox:
    """Publishes from a thread, so that Celery's loop never waits for a node. The thread ends when it is idle."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # guards _unsent and _thread; a signal handler may send an event
        self._unsent: dict[tuple[str, bool], deque[tuple[Payload, int]]] = {}  # by channel and urgency, with sizes
        self._thread: threading.Thread | None = None
        self._has_warned = False

    def put(self, name: str, entry: Payload, is_urgent: bool) -> None:
        size = len(json.dumps(entry))
        if size > _MAX_MESSAGE_BYTES:
            log.warning("dropped an event or a reply of %d bytes; the limit is 1 MiB", size)
            return
        with self._lock, contextlib.suppress(RuntimeError):  # an exiting interpreter starts no thread
            self._unsent.setdefault((name, is_urgent), deque(maxlen=_MAX_UNSENT)).append((entry, size))
            if self._thread is None:
                thread = threading.Thread(target=self._send, name="workmanager_outbox", daemon=True)
                thread.start()
                self._thread = thread

    def flush(self) -> None:
        if thread := self._thread:
            thread.join(_FLUSH_TIMEOUT)

    def _send(self) -> None:
        while True:
            with self._lock:
                if not self._unsent:
                    self._thread = None
                    return
                name, batch = self._take_batch()
            try:
                private.request(clients.current(), "POST", _path(name), body={"messages": batch}, retry_for=0)
            except _ERRORS as error:
                if not isinstance(error, workmanager.Unavailable) and not self._has_warned:
                    self._has_warned = True
                    log.warning("cannot publish events and replies: %s", error)

    def _take_batch(self) -> tuple[str, list[Payload]]:
        key = max(self._unsent, key=lambda each: each[1])
        unsent = self._unsent.pop(key)
        batch: list[Payload] = []
        room = _MAX_BATCH_BYTES
        while unsent and (not batch or unsent[0][1] <= room):
            entry, size = unsent.popleft()
            batch.append(entry)
            room -= size
        if unsent:
            self._unsent[key] = unsent  # now last, so that the channels take turns
        return key[0], batch


_outboxes: dict[int, _Outbox] = {}  # by process ID: a forked child must not send its parent's messages


def _digest(text: str) -> str:
    """Return a valid name or address for any text."""
    return hashlib.sha256(str(text).encode(errors="backslashreplace")).hexdigest()[:32]


def _path(name: str) -> str:
    return "/v1/channels/celery." + _digest(name)


def _encode(message: Payload) -> Payload:
    if not isinstance(message["body"], str):
        message = {**message, "body": base64.b64encode(message["body"]).decode(), "is_binary": True}
    return {"id": uuid.uuid4().hex, "data": json.dumps(message)}


def _decode(data: str) -> Payload:
    payload: Payload = json.loads(data)
    if payload.pop("is_binary", False):
        payload["body"] = base64.b64decode(payload["body"])
    payload["properties"]["delivery_tag"] = ""
    payload["properties"]["delivery_info"].setdefault("routing_key", "")
    return payload
