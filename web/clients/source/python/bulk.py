"""Sends the jobs of submit_many in order, one request at a time."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Sequence

from .batching import (
    _MAX_BATCH_LINES,
    _MAX_GATHERED_INPUT,
    _batch_line,
    _line_error,
    _LineQueue,
    _replied_job,
    _submit_request,
    _SubmitCall,
)
from .errors import Error, SubmitFailed, Unavailable
from .models import Job, Submission
from .transport import _NODE_STATUSES, _TEMPORARY_STATUSES, _Transport


class _BulkCall(_SubmitCall):
    """A job of submit_many. Without a line, it is sent alone."""

    def __init__(self, index: int, submission: Submission) -> None:
        super().__init__(submission)
        self.index = index
        if len(self.request.body) <= _MAX_GATHERED_INPUT:
            self.line = _batch_line(self.members, self.request.body)


class _BulkSubmit:
    """One call of submit_many."""

    def __init__(
        self, transport: _Transport, finish: Callable[[_SubmitCall], Job], submissions: Iterable[Submission]
    ) -> None:
        self._transport = transport
        self._finish = finish
        self._waiting: _LineQueue[_BulkCall] = _LineQueue()
        self._waiting.items.extend(itertools.starmap(_BulkCall, enumerate(submissions)))
        self._indexes = range(len(self._waiting.items))
        self._sent: set[int] = set()
        self._stored: dict[int, Job] = {}
        self._refused: dict[int, Error] = {}

    def run(self) -> list[Job]:
        while self._waiting.items:
            count = _count_batchable(self._waiting.items) if self._transport.preferred.takes_batches else 1
            batch = self._waiting.fill(self._waiting.items.popleft(), count)
            self._sent.update(call.index for call in batch)
            try:
                if len(batch) > 1:
                    self._send_batch(batch)
                else:
                    self._stored[batch[0].index] = self._finish(batch[0])
            except (Error, OSError, ValueError) as error:  # the last two for a token or key that cannot be sent
                if not isinstance(error, Error) or not _is_refusal(error):
                    raise self._failure(error) from error
                self._refused = {call.index: error for call in batch}
            if self._refused:
                cause = self._refused[min(self._refused)]
                raise self._failure(cause) from cause
        return [self._stored[index] for index in self._indexes]

    def _send_batch(self, batch: list[_BulkCall]) -> None:
        """Send a batch, and queue again the jobs that it neither stores nor refuses."""
        request = _submit_request(batch)
        try:
            replies = self._transport.request(request)
        except Error as error:
            if error.status != 413:
                raise
            self._waiting.halve(batch)
            self._waiting.items.extendleft(reversed(batch))
            return
        unserved = []
        for call, reply in zip(batch, replies):
            call.job = _replied_job(reply, call)
            problem = _line_error(reply)
            if call.job:
                call.request.has_stored_headers = request.has_stored_headers
                self._stored[call.index] = self._finish(call)
            elif problem and _is_refusal(problem) and problem.status != 413:  # a line has a lower limit than a job
                self._refused[call.index] = problem
            else:
                unserved.append(call)
        if unserved:
            unserved[0].line = b""  # alone, it waits for a busy node or fails over
            self._waiting.items.extendleft(reversed(unserved))

    def _failure(self, cause: Exception) -> SubmitFailed:
        unknown = sorted(self._sent.difference(self._stored, self._refused))
        unsent = [index for index in self._indexes if index not in self._sent]
        return SubmitFailed(cause, self._stored, self._refused, unknown, unsent)


def _count_batchable(calls: Sequence[_BulkCall]) -> int:
    """Return how many of the first calls may share a request.

    A node accepts a line after a refused one, so the jobs of a group share a request only if all are parallel.
    """
    is_parallel: dict[str, bool] = {}  # by group
    count = 0
    for call in itertools.islice(calls, _MAX_BATCH_LINES):
        if not call.line or call.is_follow_up != calls[0].is_follow_up:
            break
        if group := call.members.get("group"):
            if group in is_parallel and not (is_parallel[group] and "parallel" in call.members):
                break
            is_parallel[group] = "parallel" in call.members
        count += 1
    return count


def _is_refusal(error: Error) -> bool:
    """Report whether a request is at fault. After any other error, some try may have stored its jobs."""
    return not isinstance(error, Unavailable) and error.status not in (0, *_TEMPORARY_STATUSES, *_NODE_STATUSES)
