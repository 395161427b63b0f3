"""Serves all awaited waits and follows of a client with a few long polls of POST /v1/watch, which each name many jobs.

What such a poll does not answer is settled by a request for that job alone. This one rule covers unknown IDs, rights,
jobs that only the peer has, large outputs, timeouts, and nodes without the route.
"""

from __future__ import annotations

import contextvars
import itertools
import math
import re
import threading
import time
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from .awaiting import _Pool, _resolve, _Result
from .encoding import _to_json
from .errors import Unavailable
from .transport import _WATCH_PATH, _cancellation, _parse_object, _Request, _Transport
from .waiting import _SLOW_WAIT, _Reader

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

# Times are in seconds.
_LONG_WATCH = 5.0
_SHORT_WATCH = 0.1  # while all long polls are taken; new watches wait for its end
_WATCH_PAUSE = 0.0001  # for each watch without news, before it is sent again; all polls share this pace
_SOLE_POLL = 2.0  # of a client's only wait; it outlasts a cancelled wait, so it is short
_LONE_POLL = 0.5  # of a job that is asked for alone, beside other waits
_LAST_POLL = 1.0  # after the timeout of a wait, for the response to its last poll

_MAX_WATCHES = 1000  # in a request
_SPARE_LONG_POLLS = 2  # beside one for each _MAX_WATCHES
_MAX_POLLS = 32  # with many jobs, and as many requests for one job

_WATCHABLE_ID = re.compile(r"[0-9A-Za-z-]{1,64}")  # another could make the node refuse the whole request


@dataclass(eq=False)
class _WatchPoll:
    """A request that is in flight, or the pause after it."""

    watches: dict[asyncio.Future[Any], dict[str, object]]  # those that still wait for news
    is_short: bool
    abandoned: threading.Event = field(default_factory=threading.Event)  # all its watches were withdrawn


class _Watcher:
    """The awaited waits and follows of one client in one process.

    A poll is never restarted for a new watch. That starts a long poll if one is free, and otherwise joins the one
    short poll. Watches without news return to the queue, so polls merge as they end.
    """

    def __init__(self, transport: _Transport) -> None:
        self._transport = transport
        self._poll_pool = _Pool(_MAX_POLLS)
        self._lone_pool = _Pool(_MAX_POLLS, transport.retry_for)
        self._warned_at = -math.inf

        self._lock = threading.Lock()  # guards the fields below, and the watches of the polls
        self._queue: dict[asyncio.Future[Any], dict[str, object]] = {}  # the watches that no poll has
        self._polls: set[_WatchPoll] = set()
        self._paced_until = 0.0
        self._next_worker_check = time.monotonic() + _SLOW_WAIT

    def may_warn(self) -> bool:
        """Report whether a wait may warn that its job has no worker. Thousands may notice that together."""
        if time.monotonic() < self._warned_at + _SLOW_WAIT:
            return False
        self._warned_at = time.monotonic()
        return True

    async def read(self, reader: _Reader[_Result]) -> _Result:
        """Wait for a reader's result."""
        while True:
            is_sole = not (self._queue or self._polls or self._lone_pool.is_busy())
            if not is_sole:  # for one job, its own route is cheaper
                from_news = reader.take_news(await self._await_news(reader))
                if from_news is not None:
                    return from_news

            polled = await self._poll_alone(reader, _SOLE_POLL if is_sole else _LONE_POLL)
            if polled is not None:
                return polled

    async def _poll_alone(self, reader: _Reader[_Result], seconds: float) -> _Result | None:
        """Call a reader's poll in a thread. The timeout holds also while the poll is queued, or at a frozen node."""
        import asyncio

        def give_up() -> None:
            if not future.done() and not reader.has_ended:
                message = f"no node has reported the end of the job after {reader.timeout:g} s"
                future.set_exception(TimeoutError(message))

        loop = asyncio.get_running_loop()
        future = loop.create_future()
        timer = loop.call_later(reader.seconds_left() + _LAST_POLL, give_up) if reader.timeout < math.inf else None
        try:
            return await self._lone_pool.run(partial(reader.poll, seconds), future)
        finally:
            if timer:
                timer.cancel()

    async def _await_news(self, reader: _Reader[Any]) -> dict[str, Any]:
        """Return the news about a reader's job. It is empty if the reader must ask for the job alone."""
        import asyncio

        seconds = reader.seconds_left()
        if not seconds or not _WATCHABLE_ID.fullmatch(reader.id):
            return {}

        loop = asyncio.get_running_loop()
        future: asyncio.Future[dict[str, Any] | Unavailable] = loop.create_future()
        with self._lock:
            self._queue[future] = reader.watch()
        loop.call_soon(self._start_polls)  # after the tasks that are ready, so that their watches share a poll

        timer = loop.call_later(seconds, self._expire, future) if seconds < math.inf else None
        try:
            news = await future
        except asyncio.CancelledError:
            self._withdraw(future)
            raise
        finally:
            if timer:
                timer.cancel()

        if isinstance(news, Unavailable):  # each caller needs its own traceback
            raise Unavailable(str(news), news.status, news.code)
        return news

    def _expire(self, future: asyncio.Future[Any]) -> None:
        self._withdraw(future)
        if not future.done():
            future.set_result({})

    def _withdraw(self, future: asyncio.Future[Any]) -> None:
        with self._lock:
            self._queue.pop(future, None)
            for poll in self._polls:
                if poll.watches.pop(future, None) and not poll.watches:
                    poll.abandoned.set()

    def _start_polls(self) -> None:
        while self._queue and (poll := self._next_poll()):
            try:
                self._poll_pool.start(partial(self._run_poll, poll), contextvars.Context())  # it is in no trace
            except RuntimeError:  # no thread can start, which each caller's own request reports
                with self._lock:
                    self._polls.remove(poll)
                _resolve((future, {}) for future in poll.watches)

    def _next_poll(self) -> _WatchPoll | None:
        """Move the oldest queued watches to a new poll, if one may start now."""
        with self._lock:
            has_short = any(poll.is_short for poll in self._polls)
            if not self._queue or (has_short and len(self._queue) < _MAX_WATCHES):  # they can join its successor
                return None

            max_long = min(_SPARE_LONG_POLLS + self._count_watches() // _MAX_WATCHES, _MAX_POLLS - 1)
            is_long_free = len(self._polls) - has_short < max_long
            if has_short and not is_long_free:
                return None

            futures = list(itertools.islice(self._queue, _MAX_WATCHES))
            poll = _WatchPoll({future: self._queue.pop(future) for future in futures}, is_short=not is_long_free)
            self._polls.add(poll)
            return poll

    def _count_watches(self) -> int:
        return len(self._queue) + sum(len(poll.watches) for poll in self._polls)

    def _run_poll(self, poll: _WatchPoll) -> None:
        _cancellation.set(poll.abandoned)
        news = self._request_news(poll)
        with self._lock:
            self._check_for_worker(poll, news)
            for future in news:
                poll.watches.pop(future, None)
            pause = self._pace(len(poll.watches), len(news))

        _resolve(news.items())
        if pause:
            poll.abandoned.wait(pause)

        with self._lock:
            self._polls.remove(poll)
            self._queue.update(item for item in poll.watches.items() if not item[0].get_loop().is_closed())
        self._start_polls()

    def _request_news(self, poll: _WatchPoll) -> dict[asyncio.Future[Any], object]:
        """Send a poll, and return the news, or the outage, for each watch that need not be sent again."""
        with self._lock:
            futures, watches = list(poll.watches), list(poll.watches.values())

        body, headers = _to_json({"jobs": watches}).encode(), {"Content-Type": "application/json"}
        request = _Request("POST", _WATCH_PATH, {}, body, headers, wait=_SHORT_WATCH if poll.is_short else _LONG_WATCH)
        try:
            page = _parse_object("news", self._transport.request(request))
            return {futures[news["index"]]: news for news in page["news"]}
        except Unavailable as error:
            return dict.fromkeys(futures, error)
        except Exception:  # each caller's own request explains it, or succeeds
            return {future: {} for future in futures}

    def _check_for_worker(self, poll: _WatchPoll, news: dict[asyncio.Future[Any], object]) -> None:
        """Now and then let one wait ask for its job alone, so that it warns if no worker takes the job."""
        if time.monotonic() < self._next_worker_check:
            return

        for future, watch in poll.watches.items():
            if future not in news and "text" not in watch:
                news[future] = {}
                self._next_worker_check = time.monotonic() + _SLOW_WAIT
                return

    def _pace(self, silent: int, answered: int) -> float:
        """Return how long a poll holds back its silent watches. That bounds the node's work for them."""
        now = time.monotonic()
        paced_until = max(self._paced_until, now) + silent * _WATCH_PAUSE
        self._paced_until = min(paced_until, now + self._count_watches() * _WATCH_PAUSE)
        return self._paced_until - now if silent > answered else 0
