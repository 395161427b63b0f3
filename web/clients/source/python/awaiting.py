"""The threads in which the awaitable calls of Client block. They belong to a process, and to no event loop."""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import itertools
import math
import queue
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, Optional, TypeVar, cast

from .errors import Unavailable
from .execution import _Result
from .models import Job
from .transport import _RESPONSE_TIMEOUT, _cancellation
from .waiting import _SLOW_WAIT, _Wait

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

    from typing_extensions import ParamSpec  # type checkers have it built in

# Times are in seconds.
_THREAD_IDLE = 5.0  # then a thread ends
_AWAITED_POLL = 2.0  # a long poll; it outlasts a cancelled wait, so it is short
_MIN_POLL_PAUSE = 0.05  # between the polls of a wait that has no long poll
_PAUSE_PER_WAIT = 0.01  # for each such wait, so that together they poll 100 times a second
_LAST_POLL = 1.0  # after the timeout of a wait, for the response to its last poll

_CALL_THREADS = 64  # for submits and other short calls; it bounds a gathered batch
_FOLLOW_THREADS = 1000  # one for each follow_async
_LONG_POLLS = 32
_READ_THREADS = 8  # for the polls of further waits

# Stands in for a long poll of that many seconds and for what follows the job's end, unless it returns None.
_Shortcut = Callable[[_Wait, float], Optional[_Result]]

if TYPE_CHECKING:
    _Arguments = ParamSpec("_Arguments")
    _Returned = TypeVar("_Returned")


def _same_arguments(
    model: Callable[_Arguments, _Returned],
) -> Callable[[Callable[..., Coroutine[Any, Any, _Returned]]], Callable[_Arguments, Coroutine[Any, Any, _Returned]]]:
    """Give a coroutine function the signature of another function, for type checkers, help and mocks."""

    def decorate(function: Any) -> Any:
        function.__signature__ = inspect.signature(model)  # with __wrapped__, some frameworks would not await it
        return function

    return decorate


async def _wait_or_abort(
    future: asyncio.Future[Any], abort: Callable[[], None], timeout: float
) -> asyncio.CancelledError | None:
    """Wait for a future. At a cancellation, call abort and wait up to timeout seconds more, despite further ones.

    Return the last cancellation, which the caller must raise. A scope of anyio would swallow its own, earlier one.
    """
    import asyncio

    try:
        await asyncio.wait([future])
        return None
    except asyncio.CancelledError as error:
        cancellation = error

    abort()
    deadline = time.monotonic() + timeout
    anyio = sys.modules.get("anyio")  # unless shielded, it cancels in a busy loop until the task has ended
    with anyio.CancelScope(shield=True) if anyio else contextlib.nullcontext():
        while not future.done() and (left := deadline - time.monotonic()) > 0:
            try:
                await asyncio.wait([future], timeout=left)
            except asyncio.CancelledError as error:
                cancellation = error
    return cancellation


class _AwaitedCall:
    """A call that a task awaits, and a thread runs in a copy of the task's context."""

    def __init__(self, function: Callable[[], object], future: asyncio.Future[None]) -> None:
        self.function = function
        self.future = future
        self.context = contextvars.copy_context()
        self.cancelled = threading.Event()
        self.queued_at = time.monotonic()
        self.result: object = None
        self.error: BaseException | None = None
        self.context.run(_cancellation.set, self.cancelled)

    def wake(self) -> None:
        """Resume the task. It runs on the task's loop."""
        if not self.future.done():
            self.future.set_result(None)


class _Pool:
    """Runs calls in order, in up to size threads. Unlike an executor's, they end when idle, and never delay an exit."""

    def __init__(self, size: int, retry_for: float) -> None:
        self._size = size
        self._max_queue_time = max(retry_for, _RESPONSE_TIMEOUT)  # in an outage
        self._is_outage = False  # the last call has raised Unavailable
        self._calls: queue.SimpleQueue[_AwaitedCall] = queue.SimpleQueue()
        self._lock = threading.Lock()  # guards the fields below
        self._threads = 0
        self._idle = 0

    async def run(self, function: Callable[[], _Result]) -> _Result:
        """Call a function in a thread. A cancellation returns at once, and the function then sends no new request."""
        import asyncio

        call = _AwaitedCall(function, asyncio.get_running_loop().create_future())
        try:
            self._calls.put(call)
            self._keep_one_idle()
            await call.future
        except BaseException:
            call.cancelled.set()
            raise

        if call.error is None:
            return cast(_Result, call.result)
        try:
            raise call.error
        finally:
            call.error = None  # its traceback has this frame, and the cycle would keep the data

    def _keep_one_idle(self) -> None:
        """Start a thread if none is idle. A start blocks, so in a burst the threads start each other."""
        with self._lock:
            if self._idle or self._threads == self._size:
                return
            self._idle += 1
            self._threads += 1

        try:
            threading.Thread(target=self._serve, name="workmanager-call", daemon=True).start()
        except RuntimeError:  # the process has too many threads, or is exiting
            with self._lock:
                self._idle -= 1
                self._threads -= 1
                if not self._threads:
                    raise

    def _serve(self) -> None:
        while call := self._take():
            self._keep_one_idle()
            self._execute(call)
            del call  # it holds the data and the client
            with self._lock:
                self._idle += 1

    def _take(self) -> _AwaitedCall | None:
        """Return the next call, or None if the thread is to end."""
        while True:
            call = None
            with contextlib.suppress(queue.Empty):
                call = self._calls.get(timeout=_THREAD_IDLE)

            with self._lock:
                if call is None and not self._calls.empty():  # its caller may have counted on this thread
                    continue
                self._idle -= 1
                if call is None:
                    self._threads -= 1
                return call

    def _execute(self, call: _AwaitedCall) -> None:
        if call.cancelled.is_set():
            return

        try:
            # Otherwise each call in a long queue would wait for the nodes in turn.
            if self._is_outage and time.monotonic() > call.queued_at + self._max_queue_time:
                raise Unavailable("not sent: earlier calls have found no node available")
            call.result = call.context.run(call.function)
        except BaseException as error:
            call.error = error

        if not call.cancelled.is_set():
            self._is_outage = isinstance(call.error, Unavailable)
            with contextlib.suppress(RuntimeError):  # the loop is closed
                call.future.get_loop().call_soon_threadsafe(call.wake)


class _Pools:
    """The threads of one client in one process. Waits have their own, so that they never hold up a submit."""

    def __init__(self, retry_for: float) -> None:
        self.calls = _Pool(_CALL_THREADS, retry_for)
        self.follows = _Pool(_FOLLOW_THREADS, retry_for)
        self._reads = _Pool(_LONG_POLLS + _READ_THREADS, retry_for)
        self._long_polls = threading.Semaphore(_LONG_POLLS)
        self._numbers = itertools.count()
        self._paused: dict[int, Callable[[], object]] = {}  # wakes a wait, by its number; each operation is atomic
        self._warned_at = -math.inf

    def may_warn(self) -> bool:
        """Report whether a wait may warn that its job has no worker. Thousands may notice that together."""
        if time.monotonic() < self._warned_at + _SLOW_WAIT:
            return False
        self._warned_at = time.monotonic()
        return True

    async def wait(self, wait: _Wait, finish: Callable[[Job], _Result], shortcut: _Shortcut[_Result] | None) -> _Result:
        """Wait for a job, and call finish in the thread that has seen its end."""
        import asyncio

        polls = asyncio.ensure_future(self._poll(wait, partial(self._poll_once, wait, finish, shortcut)))
        try:
            if wait.timeout < math.inf:  # a poll may be queued, or at a frozen node
                await asyncio.wait([polls], timeout=wait.seconds_left() + _LAST_POLL)
                if not polls.done() and not wait.has_ended:
                    raise TimeoutError(f"no node has reported the end of the job after {wait.timeout:g} s")
            return await polls
        finally:
            polls.cancel()

    async def _poll(self, wait: _Wait, poll_once: Callable[[], tuple[_Result | None, bool]]) -> _Result:
        number = next(self._numbers)
        while True:
            result, was_long = await self._reads.run(poll_once)
            if result is not None:
                self._wake_oldest()
                return result
            if not was_long:
                await self._pause(number, wait)

    def _poll_once(
        self, wait: _Wait, finish: Callable[[Job], _Result], shortcut: _Shortcut[_Result] | None
    ) -> tuple[_Result | None, bool]:
        """Return the result, if any, and whether a long poll was free. Its thread releases that, not the task."""
        is_long = self._long_polls.acquire(blocking=False)
        try:
            result = shortcut(wait, _AWAITED_POLL) if shortcut and is_long else None
            if result is not None:
                return result, is_long
            job = wait.poll(_AWAITED_POLL if is_long else 0)
        finally:
            if is_long:
                self._long_polls.release()
        return (finish(job) if job else None), is_long

    async def _pause(self, number: int, wait: _Wait) -> None:
        """Sleep between the polls of a wait that has no long poll. A young wait sleeps only for its age."""
        import asyncio

        loop, woken = asyncio.get_running_loop(), asyncio.Event()
        self._paused[number] = partial(loop.call_soon_threadsafe, woken.set)
        seconds = min(time.monotonic() - wait.started, len(self._paused) * _PAUSE_PER_WAIT)
        timer = loop.call_later(min(max(seconds, _MIN_POLL_PAUSE), wait.seconds_left()), woken.set)
        try:
            await woken.wait()
        finally:
            timer.cancel()
            self._paused.pop(number, None)

    def _wake_oldest(self) -> None:
        """Let the oldest paused wait poll now, since jobs tend to end in order."""
        with contextlib.suppress(ValueError, KeyError, RuntimeError):  # there is none, or another loop was faster
            self._paused.pop(min(self._paused))()
