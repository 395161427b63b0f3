"""The live text of jobs, as a worker uploads it."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any

from .attempt import _MAX_TEXT
from .encoding import _to_json
from .errors import Error
from .leasing import _Lease
from .transport import _parse_object, _Request, _Transport

# Times are in seconds.
_TEXT_INTERVAL = 0.1  # between uploads, unless a text begins or ends
_TEXT_REPEAT = 2.0  # between the uploads of a silent or refused text; they refill a node that has restarted
_TEXT_FLUSH_WAIT = 1.0  # how long an outcome waits for the end of its text

_MAX_TEXT_UPLOAD = 128 << 10
_MAX_TEXT_PARTS = 1000
_TEXT_REFUSED = -1


def _unsent_text(lease: _Lease, room: int) -> str:
    """Return the whole characters that the nodes lack, up to room bytes."""
    return lease.job._emitted[lease.text_offset : min(lease.text_offset + room, _MAX_TEXT)].decode(errors="ignore")


class _TextSender:
    """Uploads the texts of a worker's jobs, all in one request."""

    def __init__(self, transport: _Transport, running: Callable[[], list[_Lease]], closed: threading.Event) -> None:
        self._transport = transport
        self._running = running
        self._closed = closed
        # The deadline and the callback of each flush. Each operation is atomic.
        self._flushing: dict[_Lease, tuple[float, Callable[[], None]]] = {}
        self._wakes: SimpleQueue[None] = SimpleQueue()  # unlike an Event, it is safe in a signal handler

    def wake(self) -> None:
        """End the pause between uploads."""
        self._wakes.put(None)

    def flush(self, lease: _Lease) -> None:
        """Send the rest of the text of a handler that has returned."""
        if not lease.job._emitted:
            return
        flushed = threading.Event()
        self.start_flush(lease, flushed.set)
        flushed.wait(_TEXT_FLUSH_WAIT)
        self._end_flush(lease)

    def start_flush(self, lease: _Lease, done: Callable[[], None]) -> None:
        """Begin to send the rest of a text. Another thread calls done, which must not block, at the end or deadline."""
        self._flushing[lease] = time.monotonic() + _TEXT_FLUSH_WAIT, done
        self.wake()

    def expire_flushes(self) -> None:
        for lease, (deadline, _) in self._flushing.copy().items():
            if time.monotonic() >= deadline:
                self._end_flush(lease)

    def _end_flush(self, lease: _Lease) -> None:
        if flush := self._flushing.pop(lease, None):
            _, done = flush
            done()

    def send_loop(self) -> None:
        while not self._closed.is_set():
            has_texts = self._send_due()
            with contextlib.suppress(Empty):
                self._wakes.get(timeout=_TEXT_INTERVAL if has_texts else None)
                while True:
                    self._wakes.get_nowait()

    def _send_due(self) -> bool:
        """Upload the parts that are due, and report whether any job has a text."""
        running = [lease for lease in self._running() if lease.job._emitted]
        flushing = self._flushing.copy()
        parts: dict[_Lease, dict[str, Any]] = {}
        room = _MAX_TEXT_UPLOAD

        # The shortest go first, so that one long text delays no other.
        for lease in sorted({*running, *flushing}, key=lambda lease: len(lease.job._emitted) - lease.text_offset):
            is_repeat_due = time.monotonic() >= lease.text_tried_at + _TEXT_REPEAT
            text = _unsent_text(lease, room)
            has_news = text and not lease.is_text_refused
            if (has_news or is_repeat_due or lease in flushing) and len(parts) < _MAX_TEXT_PARTS:
                size = len(text.encode())
                room -= size
                is_last = lease in flushing and lease.text_offset + size == len(lease.job._emitted)
                parts[lease] = {"lease": lease.ticket, "offset": lease.text_offset, "text": text, "last": is_last}

        for lease, offset in zip(parts, self._upload(list(parts.values())) if parts else ()):
            lease.text_tried_at = time.monotonic()
            lease.is_text_refused = offset < 0
            if not lease.is_text_refused:
                lease.text_offset = offset
            if lease in flushing:
                self._continue_flush(lease)
        return bool(running or flushing)

    def _continue_flush(self, lease: _Lease) -> None:
        if not lease.is_text_refused and _unsent_text(lease, 4):  # the longest character
            self.wake()
        else:
            self._end_flush(lease)

    def _upload(self, parts: list[dict[str, Any]]) -> list[int]:
        """Return the offset at which to continue each part's text."""
        body, headers = _to_json({"parts": parts}).encode(), {"Content-Type": "application/json"}
        parse = partial(_parse_object, "offsets")
        request = _Request("POST", "/v1/texts", {}, body, headers, parse=parse, is_served=True)
        try:
            return list(self._transport.request(request, retry_for=0)["offsets"])
        except (Error, OSError, ValueError) as error:  # also of the token's file
            if isinstance(error, Error) and error.status:  # the transport logs an outage
                self._transport.reachability().warn_refusal("cannot send emitted text", error)
            return [_TEXT_REFUSED] * len(parts)
