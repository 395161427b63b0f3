"""The worker of work_async, which runs each handler as a task on the application's event loop."""

from __future__ import annotations

import contextvars
from functools import partial
from typing import TYPE_CHECKING

from .errors import _snoozes_kind
from .leasing import _Lease
from .outcomes import _MAX_INLINE_OUTPUT, _drop_tracebacks, _Outcome
from .runners import _NewRunner
from .transport import _Transport
from .values import _Content
from .worker import _Worker
from .worker_config import _TICK, _WorkerConfig

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it


class _LoopWorker(_Worker):
    """A worker without a thread for each slot. Only a download, a large output and a snooze of the kind take one.

    Create it on the loop. Handlers run in copies of its creator's context.
    """

    def __init__(self, transport: _Transport, config: _WorkerConfig, new_runner: _NewRunner) -> None:
        import asyncio

        super().__init__(transport, config, new_runner)
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        self._tasks: dict[asyncio.Task[BaseException | None], _Lease] = {}  # a loop has only weak references to them
        if config.signals:
            self._wake_each_tick()

    def _wake_each_tick(self) -> None:
        """Keep the loop from sleeping through a signal that another thread has received, which only it can handle."""
        if not self._closed.is_set():
            self._loop.call_later(_TICK, self._wake_each_tick)

    def _have_slots_ended(self) -> bool:
        return not self._slots

    def _accept(self, leases: list[_Lease]) -> None:
        if not leases or not self._admit(leases):
            return

        loaded = []
        for lease in leases:
            if lease.has_input:
                loaded.append(lease)
            else:
                self._start("download", partial(self._download, lease))
        self._hand_over(loaded)

    def _download(self, lease: _Lease) -> None:
        if self._load_input(lease):
            self._hand_over([lease])
        else:
            self._free(lease)

    def _hand_over(self, leases: list[_Lease]) -> None:
        for lease in leases:
            lease.job._timer.wait()
        self._loop.call_soon_threadsafe(self._create_tasks, leases, context=self._context.copy())

    def _create_tasks(self, leases: list[_Lease]) -> None:
        for lease in leases:
            task = self._loop.create_task(self._run(lease))
            self._tasks[task] = lease
            task.add_done_callback(self._on_task_done)  # a task that is cancelled before its first step runs no code

    async def _run(self, lease: _Lease) -> BaseException | None:
        """Run a handler and end its attempt. Return a cancellation or an exit instead, which _on_task_done handles."""
        outcome = await lease.call.run()
        if not isinstance(outcome, (_Content, Exception)):
            return outcome
        self._end(lease, outcome)  # in this step, or the job could time out while the next handler blocks the loop
        return None

    def _on_task_done(self, task: asyncio.Task[BaseException | None]) -> None:
        lease = self._tasks.pop(task)
        try:
            error = task.result()
        except BaseException as raised:
            error = raised
        if error is not None:
            # When asyncio.run ends, it cancels work_async too, which must first set is_aborted.
            self._loop.call_soon(self._end, lease, error)

    def _end(self, lease: _Lease, outcome: _Outcome) -> None:
        if not self._settle(lease):
            _drop_tracebacks(outcome)
            self._free(lease)
            return

        dispatch = partial(self._guard, partial(self._dispatch, lease, outcome))
        if lease.job._emitted:
            self._texts.start_flush(lease, dispatch)
        else:
            dispatch()

    def _dispatch(self, lease: _Lease, outcome: _Outcome) -> None:
        """Deliver an outcome, in a new thread if that takes a request."""
        is_large = isinstance(outcome, _Content) and len(outcome.body) > _MAX_INLINE_OUTPUT
        if is_large or _snoozes_kind(outcome):
            self._start("deliver", partial(self._deliver_and_free, lease, outcome))
        else:
            self._deliver_and_free(lease, outcome)

    def _deliver_and_free(self, lease: _Lease, outcome: _Outcome) -> None:
        self._deliver(lease, outcome)
        _drop_tracebacks(outcome)
        self._free(lease)

    def _free(self, lease: _Lease) -> None:
        with self._lock:
            self._slots.remove(lease)
            self._may_lease.notify()
