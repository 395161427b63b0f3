"""The event loop that a worker's async tasks share, as async views share their server's."""

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent import futures
from contextvars import Context, ContextVar
from typing import Any, Self, TypeVar

from . import private

_Result = TypeVar("_Result")

_THREADS_PER_SLOT = min(32, (os.cpu_count() or 1) + 4)  # asyncio's default for a whole loop

# The current attempt's unfinished calls in the default executor, such as those of asyncio.to_thread.
_thread_calls: ContextVar[set[futures.Future[Any]]] = ContextVar("thread_calls")


class SharedLoop:
    """An event loop that runs in a thread of its own during a with block."""

    def __init__(self, concurrency: int) -> None:
        self._is_isolated = bool(os.environ.get(private.HANDLER_FD))  # Client.work removes the variable
        self._is_closing = False
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(_TrackingExecutor(max(1, concurrency) * _THREADS_PER_SLOT, "asyncio"))
        self._thread = threading.Thread(target=self._serve, name="workmanager_loop", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        asyncio.run_coroutine_threadsafe(self._shut_down(), self._loop)
        self._thread.join(private.UNWIND_TIMEOUT)  # a task may block the loop, or ignore its cancellation

    async def run(
        self, coroutine: Coroutine[Any, Any, _Result], context: Context, cancelled: threading.Event
    ) -> _Result:
        """Run a coroutine in a context, from another loop. A cancellation is passed on, and the end still awaited.

        If cancelled is set by then, a handler process also waits for the coroutine's calls in the default executor.
        They cannot be cancelled, so its worker has to kill it if one hangs.
        """
        calls: set[futures.Future[Any]] = set()
        context.run(_thread_calls.set, calls)
        started: futures.Future[asyncio.Task[_Result]] = futures.Future()
        ended: futures.Future[asyncio.Task[_Result]] = futures.Future()

        def start() -> None:
            task = self._loop.create_task(coroutine, context=context)
            task.add_done_callback(ended.set_result)
            started.set_result(task)

        self._loop.call_soon_threadsafe(start)
        end = asyncio.wrap_future(ended)
        while not end.done():
            try:
                await asyncio.shield(end)
            except asyncio.CancelledError:
                self._loop.call_soon_threadsafe(lambda: started.result().cancel())
        if self._is_isolated and cancelled.is_set():
            futures.wait(calls.copy())
        return end.result().result()

    def _serve(self) -> None:
        asyncio.set_event_loop(self._loop)
        with contextlib.closing(self._loop):
            while not self._is_closing:
                # These two stop the loop, but also reach whoever awaits the task that has raised them.
                with contextlib.suppress(KeyboardInterrupt, SystemExit):
                    self._loop.run_forever()

    async def _shut_down(self) -> None:
        """Cancel the asyncio tasks that attempts have left behind, and stop the loop."""
        if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        await self._loop.shutdown_asyncgens()
        self._is_closing = True
        self._loop.stop()


class _TrackingExecutor(futures.ThreadPoolExecutor):
    def submit(self, function: Callable[..., _Result], /, *args: Any, **kwargs: Any) -> futures.Future[_Result]:
        future = super().submit(function, *args, **kwargs)
        calls = _thread_calls.get(set())
        calls.add(future)
        future.add_done_callback(calls.discard)
        return future
