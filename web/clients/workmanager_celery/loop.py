"""Calls from other threads to Celery's loop, whose thread alone may touch the worker."""

from __future__ import annotations

import contextlib
import socket
from collections import deque
from collections.abc import Callable


class Loop:
    """A queue of calls, with a file descriptor that is readable while any is pending."""

    def __init__(self) -> None:
        self._calls: deque[Callable[[], None]] = deque()  # append and popleft are atomic
        self._reader, self._writer = socket.socketpair()
        self._writer.setblocking(False)
        self._is_closed = False

    def call_soon(self, function: Callable[[], None]) -> None:
        """Queue a call. It never blocks, and is safe in any thread and in a signal handler."""
        if not self._is_closed:
            self._calls.append(function)
            self._wake()

    def fileno(self) -> int:
        return self._reader.fileno()

    def run_pending(self) -> None:
        """Make the calls that are queued now. Later ones wait, so that Celery gets its turn."""
        self.wait(0)

    def wait(self, timeout: float) -> None:
        """Like run_pending, but first wait up to timeout seconds for a call."""
        if self._is_closed:
            return
        self._reader.settimeout(timeout)
        with contextlib.suppress(socket.timeout, BlockingIOError):
            self._reader.recv(4096)
        try:
            for _ in range(len(self._calls)):
                if self._calls:  # a call may have run or closed the loop
                    self._calls.popleft()()
        except BaseException:
            self._wake()  # for the remaining calls
            raise

    def close(self) -> None:
        """Drop the pending calls, and all later ones."""
        self._is_closed = True
        self._calls.clear()
        self._writer.close()
        self._reader.close()

    def _wake(self) -> None:
        with contextlib.suppress(OSError):  # the socket is closed, or full and therefore readable
            self._writer.send(b"\0")
