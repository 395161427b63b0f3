"""Submits the tasks of a group or a chord in batches, and other tasks singly."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextvars import ContextVar, copy_context

import workmanager

from . import clients

_INTERVAL = 0.025  # seconds between batches
_MAX_DELAY = 0.045  # seconds; then the caller flushes, since the thread is slow, or is a greenlet that gets no turn


class _Batcher:
    """The unsent jobs of one group. A thread flushes them, because the group's generator may block."""

    def __init__(self, may_defer: Callable[[str], bool]) -> None:
        self.may_defer = may_defer
        self.process = os.getpid()
        self.closed = threading.Event()
        self._client: workmanager.Client | None = None  # set with the first job, since the broker may be another
        self._pending: deque[workmanager.Submission] = deque()
        self._deadline = 0.0  # for the oldest pending job
        self._sending = threading.RLock()  # orders the requests; a signal handler may call delay()
        self._failure: BaseException | None = None

    def add(self, job: workmanager.Submission) -> None:
        if self._client is None:
            self._client = clients.current()
            context = copy_context()  # has the task's count of follow-ups
            with contextlib.suppress(RuntimeError):  # no thread can start while the interpreter exits
                threading.Thread(target=context.run, args=[self._run], name="workmanager-group", daemon=True).start()
        if not self._pending:
            self._deadline = time.monotonic() + _MAX_DELAY
        self._pending.append(job)
        if self._failure or time.monotonic() > self._deadline:
            self.flush()

    def flush(self) -> None:
        """Return once all added jobs are stored. After a failure, every call raises it and sends nothing."""
        self._send()
        if self._failure:
            raise self._failure

    def close(self) -> None:
        """Flush, and drop the caller's frames, which may_defer and a failure's traceback hold.

        The thread must not be the one to free them: a freed AsyncResult unsubscribes every other with its ID.
        """
        self.closed.set()
        self.may_defer = lambda _: False
        with self._sending:
            try:
                self.flush()
            finally:
                self._pending.clear()
                self._failure = None

    def _send(self) -> None:
        with self._sending:
            if self._client and self._pending and not self._failure:
                try:
                    self._client.submit_many(self._take_pending())
                except workmanager.SubmitFailed as error:
                    self._failure = error.__cause__ or error  # its own counts cover only this batch
                except BaseException as error:
                    self._failure = error

    def _take_pending(self) -> Iterator[dict[str, object]]:
        while self._pending:
            job = self._pending.popleft()
            yield {"kind": job.kind, "data": job.data, **job.options}

    def _run(self) -> None:
        while not self.closed.wait(_INTERVAL):
            self._send()


_batcher: ContextVar[_Batcher | None] = ContextVar("batcher", default=None)


def _open_batcher() -> _Batcher | None:
    batcher = _batcher.get()  # a forked child or an asyncio task may have inherited it
    return batcher if batcher and batcher.process == os.getpid() and not batcher.closed.is_set() else None


@contextlib.contextmanager
def gather(may_defer: Callable[[str], bool]) -> Iterator[None]:
    """Batch the tasks whose IDs may_defer accepts. The block ends when all are stored, or raises."""
    if enclosing := _open_batcher():
        with clients.translate_errors():
            enclosing.flush()
    batcher = _Batcher(may_defer)
    token = _batcher.set(batcher)
    try:
        yield
    finally:
        _batcher.reset(token)
        with clients.translate_errors():
            batcher.close()


def submit(task_id: str, job: workmanager.Submission) -> None:
    """Add a task's job to its group's batch, or else store it now, after the jobs that have gathered."""
    if batcher := _open_batcher():
        if batcher.may_defer(task_id):
            batcher.add(job)
            return
        batcher.flush()
    clients.current().submit(job.kind, job.data, **job.options)
