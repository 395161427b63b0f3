"""Chooses the thread and the event loop in which a slot's handlers run."""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import os
import threading
import weakref
from collections.abc import Awaitable, Callable, Iterator
from concurrent import futures
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Union

from .attempt import Attempt
from .awaiting import _Result
from .errors import log
from .execution import _Call
from .outcomes import _Outcome
from .values import _Content
from .worker_config import _UNWIND_TIMEOUT

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

_SHARED_LOOP_WAIT = 1.0  # in seconds; a job that has waited this long for the shared loop runs on its slot's own
_THREADS_PER_SLOT = min(32, (os.cpu_count() or 1) + 4)  # asyncio's default for a whole loop

# The current attempt's unfinished calls in a loop's default executor, such as those of asyncio.to_thread.
_thread_calls: contextvars.ContextVar[set[Future[Any]]] = contextvars.ContextVar("thread_calls")


def _new_loop(slots: int) -> asyncio.AbstractEventLoop:
    """Return an event loop whose default executor has threads for that many slots, and fills _thread_calls."""
    import asyncio

    class Executor(futures.ThreadPoolExecutor):  # local, since the base cannot be imported while the interpreter exits
        def submit(self, function: Callable[..., _Result], /, *args: Any, **kwargs: Any) -> Future[_Result]:
            future = super().submit(function, *args, **kwargs)
            calls = _thread_calls.get(set())
            calls.add(future)
            future.add_done_callback(calls.discard)
            return future

    loop = asyncio.new_event_loop()
    loop.set_default_executor(Executor(slots * _THREADS_PER_SLOT, "asyncio"))
    return loop


async def _end_leftovers() -> None:
    """Cancel the tasks and close the generators that handlers have left on the running loop."""
    import asyncio

    if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    await asyncio.get_running_loop().shutdown_asyncgens()


class _SharedLoop:
    """An event loop for all slots of a worker, in a thread of its own.

    It starts with its first use, since under gevent every greenlet would see it as running.
    """

    def __init__(self, slots: int) -> None:
        self._slots = slots
        self._has_ended = False  # the loop's thread sets it
        self._warning = threading.Lock()  # acquired for the only warning; never released
        self._lock = threading.Lock()  # guards the fields below
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread = threading.Thread(target=self._serve, name="workmanager_loop", daemon=True)
        self._is_closed = False

    def call_soon(self, function: Callable[[], object]) -> None:
        """Call a function on the loop, in a copy of the caller's context. After close, raise RuntimeError."""
        with self._lock:
            if self._is_closed:
                raise RuntimeError("the worker has stopped")
            if self._loop is None:
                self._loop = _new_loop(self._slots)
                self._thread.start()
            self._loop.call_soon_threadsafe(function)

    def try_run(self, job: Attempt, coroutine: Awaitable[_Outcome]) -> _Outcome | None:
        """Run a job's coroutine, and return its outcome. If the loop is blocked, leave it unstarted and return None."""
        import asyncio

        outcome: Future[_Outcome] = Future()

        async def run() -> None:
            if not outcome.set_running_or_notify_cancel():
                return
            try:
                outcome.set_result(await coroutine)  # not from a callback, which the next handler could block
            except BaseException as error:
                outcome.set_result(error)

        self.call_soon(lambda: asyncio.create_task(run()))
        futures.wait([outcome], _SHARED_LOOP_WAIT)
        if not outcome.cancel():
            return outcome.result()

        if self._warning.acquire(blocking=False):
            text = (
                "the handlers' event loop has been blocked for %g s, so the job runs on another, "
                "where a shared async client may fail; make a handler that blocks a plain def"
            )
            log.warning(job._log_template(text), job.id, _SHARED_LOOP_WAIT)
        return None

    def close(self) -> None:
        """End what handlers have left on the loop, and stop it."""
        with self._lock:
            self._is_closed = True
        if self._loop is None:
            return
        import asyncio

        asyncio.run_coroutine_threadsafe(self._shut_down(self._loop), self._loop)
        self._thread.join(_UNWIND_TIMEOUT)  # a task may block the loop, or ignore its cancellation

    def _serve(self) -> None:
        import asyncio

        assert self._loop is not None
        asyncio.set_event_loop(self._loop)
        with contextlib.closing(self._loop):
            while not self._has_ended:
                # These two stop the loop, but also reach whoever awaits the task that has raised them.
                with contextlib.suppress(KeyboardInterrupt, SystemExit):
                    self._loop.run_forever()

    async def _shut_down(self, loop: asyncio.AbstractEventLoop) -> None:
        await _end_leftovers()
        self._has_ended = True
        loop.stop()


class _ThreadRunner:
    """Runs a slot's handlers in its thread, and their coroutines on the shared loop or on the slot's own."""

    def __init__(self, shared: _SharedLoop | None = None) -> None:
        self._shared = shared
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread_calls: set[Future[Any]] = set()  # of the latest job

    def run(self, call: _Call) -> _Outcome:
        self._thread_calls = set()
        _thread_calls.set(self._thread_calls)
        if inspect.iscoroutinefunction(call.handler):
            call.job._timer.wait()  # another handler, or a task that one has left behind, may block the loop
            return self._run_coroutine(call.job, call.run())
        started = call.start()
        return started if isinstance(started, (_Content, BaseException)) else self.finish(call, started)

    def finish(self, call: _Call, started: Awaitable[object]) -> _Outcome:
        return self._run_coroutine(call.job, call.finish(started))

    def _run_coroutine(self, job: Attempt, coroutine: Awaitable[_Outcome]) -> _Outcome:
        outcome = None
        if self._shared and not job._needs_own_loop:
            try:
                outcome = self._shared.try_run(job, coroutine)
            except BaseException as error:  # such as from the application's signal handler
                return error
        return self._run_on_own_loop(coroutine) if outcome is None else outcome

    def _run_on_own_loop(self, coroutine: Awaitable[_Outcome]) -> _Outcome:
        import asyncio

        if self._loop is None:
            self._loop = _new_loop(slots=1)
            weakref.finalize(self, self._loop.close).atexit = False  # a FakeClient never calls close
        asyncio.set_event_loop(self._loop)
        try:
            return self._loop.run_until_complete(coroutine)
        except BaseException as error:  # another task has stopped the loop, for example with sys.exit
            self.close()
            return error

    def wait_for_threads(self) -> None:
        """Wait for the latest handler's calls in the default executor, which cancelling a coroutine does not stop."""
        calls = self._thread_calls.copy()
        if calls and self._loop:  # the loop runs meanwhile, since the calls may need it in order to end
            self._loop.run_until_complete(self._loop.run_in_executor(None, futures.wait, calls))
        else:
            futures.wait(calls)

    def close(self) -> None:
        """End what handlers have left on the slot's own loop, and close it."""
        if self._loop is None:
            return
        import asyncio

        with contextlib.closing(self._loop) as loop:
            self._loop = None
            loop.run_until_complete(_end_leftovers())
        asyncio.set_event_loop(None)  # the main thread outlives its runner


@dataclass
class _LoopRunner:
    """Runs a slot's handlers on the application's event loop, while the slot's thread waits."""

    loop: asyncio.AbstractEventLoop
    context: contextvars.Context

    def run(self, call: _Call) -> _Outcome:
        import asyncio

        call.job._timer.wait()
        future = self.context.copy().run(asyncio.run_coroutine_threadsafe, call.run(), self.loop)
        try:
            return future.result()
        except BaseException as error:
            return error

    def wait_for_threads(self) -> None:
        """Do nothing, since the loop's executor belongs to the application."""

    def close(self) -> None:
        """Leave the loop to the application."""


_NewRunner = Callable[[], Union[_ThreadRunner, _LoopRunner]]


@contextlib.contextmanager
def _thread_runners(slots: int) -> Iterator[_NewRunner]:
    """Yield a function that returns the runner of a slot. Several slots share a loop, which ends with the block."""
    with contextlib.closing(_SharedLoop(slots)) as shared:
        yield partial(_ThreadRunner, shared if slots > 1 else None)
