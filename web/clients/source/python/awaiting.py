"""The threads in which the awaitable calls of Client block. They belong to a process, and to no event loop."""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import math
import queue
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, TypeVar, cast

from .errors import Unavailable
from .transport import _RESPONSE_TIMEOUT, _cancellation

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

    from typing_extensions import ParamSpec  # type checkers have it built in

_THREAD_IDLE = 5.0  # seconds; then a thread ends

_Result = TypeVar("_Result")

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


def _resolve(results: Iterable[tuple[asyncio.Future[Any], object]]) -> None:
    """Set the results of futures from any thread, unless they are done by then. It wakes each loop once."""

    def set_results(of_loop: list[tuple[asyncio.Future[Any], object]]) -> None:
        for future, result in of_loop:
            if not future.done():
                future.set_result(result)

    by_loop: dict[asyncio.AbstractEventLoop, list[tuple[asyncio.Future[Any], object]]] = {}
    for future, result in results:
        by_loop.setdefault(future.get_loop(), []).append((future, result))
    for loop, of_loop in by_loop.items():
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(set_results, of_loop)


class _PoolCall:
    """A function that a thread calls in a context. A task may await its end."""

    def __init__(
        self, function: Callable[[], object], context: contextvars.Context, future: asyncio.Future[None] | None
    ) -> None:
        self.function = function
        self.context = context
        self.future = future
        self.cancelled = threading.Event()
        self.queued_at = time.monotonic()
        self.result: object = None
        self.error: BaseException | None = None


class _Pool:
    """Runs calls in order, in up to size threads. Unlike an executor's, they end when idle, and never delay an exit."""

    def __init__(self, size: int, retry_for: float = math.inf) -> None:
        self._size = size
        self._max_queue_time = max(retry_for, _RESPONSE_TIMEOUT)  # in an outage
        self._is_outage = False  # the last call has raised Unavailable
        self._calls: queue.SimpleQueue[_PoolCall] = queue.SimpleQueue()
        self._lock = threading.Lock()  # guards the fields below
        self._threads = 0
        self._idle = 0

    def is_busy(self) -> bool:
        """Report whether a call is running or queued. It may miss one that a thread is just taking."""
        return self._idle < self._threads or not self._calls.empty()

    def start(self, function: Callable[[], object], context: contextvars.Context) -> None:
        """Call a function in a thread, and ignore its outcome. Raise RuntimeError if no thread can start."""
        self._enqueue(_PoolCall(function, context, None))

    async def run(self, function: Callable[[], _Result], future: asyncio.Future[None] | None = None) -> _Result:
        """Call a function in a thread, in a copy of the task's context.

        A cancellation returns at once, and the function then sends no new request. So does an exception that the
        caller sets in future.
        """
        import asyncio

        future = future or asyncio.get_running_loop().create_future()
        call = _PoolCall(function, contextvars.copy_context(), future)
        try:
            self._enqueue(call)
            await future
        except BaseException:
            call.cancelled.set()
            raise

        if call.error is None:
            return cast(_Result, call.result)
        try:
            raise call.error
        finally:
            call.error = None  # its traceback has this frame, and the cycle would keep the data

    def _enqueue(self, call: _PoolCall) -> None:
        self._calls.put(call)
        try:
            self._keep_one_idle()
        except RuntimeError:
            call.cancelled.set()
            raise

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
            with self._lock:
                self._idle += 1
            if call.future and not call.cancelled.is_set():  # last, so that the task finds this thread idle
                _resolve([(call.future, None)])
            del call  # it holds the data and the client

    def _take(self) -> _PoolCall | None:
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

    def _execute(self, call: _PoolCall) -> None:
        if call.cancelled.is_set():
            return

        try:
            # Otherwise each call in a long queue would wait for the nodes in turn.
            if self._is_outage and time.monotonic() > call.queued_at + self._max_queue_time:
                raise Unavailable("not sent: earlier calls have found no node available")
            call.context.run(_cancellation.set, call.cancelled)
            call.result = call.context.run(call.function)
        except BaseException as error:
            call.error = error

        if not call.cancelled.is_set():
            self._is_outage = isinstance(call.error, Unavailable)


def _call_in_thread(function: Callable[[], _Result]) -> Future[_Result]:
    """Call a function in a new thread which, unlike an executor's, does not keep the process alive."""
    future: Future[_Result] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="workmanager", daemon=True).start()
    return future
