"""The timer of an attempt's timeout."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable
from typing import Literal

_TimerState = Literal["loading", "waiting", "running"]


class _Timer:
    """Measures an attempt's timeout. A call loads its input, may wait for an event loop, and runs.

    Each change of state restarts the timeout. After an expiry or a cancellation, the state never changes.
    """

    def __init__(self, timeout: float | None, cancelled: threading.Event) -> None:
        self.on_change: Callable[[_TimerState], None] | None = None  # called without the lock
        self._timeout = timeout or math.inf
        self._cancelled = cancelled
        self._lock = threading.Lock()  # guards the fields below
        self._state: _TimerState = "loading"
        self._has_expired = False
        self.deadline = time.monotonic() + self._timeout

    @property
    def state(self) -> _TimerState:
        with self._lock:
            return self._state

    def wait(self) -> None:
        """Note that the call waits for an event loop."""
        self._enter("waiting")

    def begin(self) -> bool:
        """Note that the call runs, and report whether it may."""
        return self._enter("running")

    def expire(self) -> _TimerState | None:
        """Stop the timer if it is overdue, and then return its state."""
        with self._lock:
            if time.monotonic() < self.deadline:
                return None
            self._has_expired = True
            return self._state

    def _enter(self, state: _TimerState) -> bool:
        with self._lock:
            if self._has_expired or self._cancelled.is_set():
                return False
            if state == self._state:
                return True
            self._state = state
            self.deadline = time.monotonic() + self._timeout
        if self.on_change:
            self.on_change(state)
        return True
