"""Delays a worker's reports of failures, until it knows whether a stop signal has caused them."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from .errors import log
from .leasing import _Lease
from .outcomes import _excused
from .signals import _AttemptFailure
from .worker_config import _TICK


class _DelayedFailure(NamedTuple):
    lease: _Lease
    failure: _AttemptFailure
    report: dict[str, Any]


class _FailureQueue:
    """The failed attempts that a worker has not reported yet. They hold no slot."""

    def __init__(self, report: Callable[..., None]) -> None:
        self._report = report
        self._lock = threading.Lock()  # guards the fields below
        self._delayed: deque[_DelayedFailure] = deque()
        self._interrupted: list[_DelayedFailure] = []

    def add(self, lease: _Lease, failure: _AttemptFailure, report: dict[str, Any], slots: int) -> None:
        """Report a failure, now or in a later call.

        A signal can end only one job in each slot. So no more failures wait, and a series of them is not slowed.
        """
        if not (failure.is_undecided() or failure.is_interruption()):
            self._report(lease, **report)
            return

        with self._lock:
            self._delayed.append(_DelayedFailure(lease, failure, report))
            oldest = self._delayed.popleft() if len(self._delayed) > slots else None
        if oldest:
            self._decide(oldest)

    def decide_due(self, is_stopping: bool) -> None:
        """End the delays that would be over before the next tick, or at a stop all."""
        due = []
        with self._lock:
            while self._delayed and (is_stopping or not self._delayed[0].failure.is_undecided(_TICK)):
                due.append(self._delayed.popleft())
        for delayed in due:
            self._decide(delayed)

    def release_interrupted(self) -> None:
        """Release the jobs that a signal has made fail. An open lease request would get them back."""
        with self._lock:
            interrupted, self._interrupted = self._interrupted, []
        for lease, _, report in interrupted:
            text = "releasing the job, since attempt %d has failed at the stop signal: %s"
            log.warning(lease.job._log_template(text), lease.job.id, lease.job.attempt, report["error"])
            self._report(lease, **_excused(report))

    def _decide(self, delayed: _DelayedFailure) -> None:
        if delayed.failure.is_interruption():
            with self._lock:
                self._interrupted.append(delayed)
        else:
            self._report(delayed.lease, **delayed.report)
