"""The order in which the calls of an async handler get their outcomes, which a replay repeats."""

from __future__ import annotations

import contextlib
import heapq
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from .chain import _Link

_READ_POLL = 0.001  # in seconds
_MAX_SETTLING = 20  # iterations of a busy event loop, in which a handler reacts to one outcome


class _Turns:
    """Hands outcomes to the calls of one event loop in the order of the chain, so that a race keeps its winner."""

    def __init__(self, loop: Any, outcomes: Mapping[str, _Link], in_function: set[str]) -> None:
        self.loading = sys.modules["asyncio"].Lock()  # held by the call that reads the chain
        self._loop = loop
        self._outcomes = outcomes
        self._in_function = in_function
        self._expected: set[str] = set()  # the calls that have begun, and are not queued yet
        self._queue: list[tuple[int, Any]] = []  # a heap of positions, with the future that each call awaits
        self._last = -1  # the position that was handed out last

    @contextlib.contextmanager
    def expecting(self, name: str) -> Iterator[None]:
        """Surround a call. While it reads its outcome, the other calls get none."""
        self._expected.add(name)
        try:
            yield
        finally:
            self._expected.discard(name)

    async def take(self, link: _Link, is_handler: bool) -> None:
        """Wait until the handler has reacted to the earlier outcomes."""
        self._expected.discard(link.name)
        if is_handler and link.position == self._last + 1:
            self._last = link.position
            return

        if not self._queue:
            self._loop.call_soon(self._advance)
        turn = self._loop.create_future()
        heapq.heappush(self._queue, (link.position, turn))
        await turn

    def _advance(self, iterations: int = 0) -> None:
        """Wake the first call once the loop is idle. A loop that cannot tell, such as uvloop's, counts as busy."""
        if iterations < _MAX_SETTLING and getattr(self._loop, "_ready", True):
            self._loop.call_soon(self._advance, iterations + 1)
            return
        if any(name in self._outcomes and name not in self._in_function for name in self._expected):
            self._loop.call_later(_READ_POLL, self._advance)
            return

        self._last, turn = heapq.heappop(self._queue)
        if not turn.cancelled():
            turn.set_result(None)
        if self._queue:
            self._loop.call_soon(self._advance)
