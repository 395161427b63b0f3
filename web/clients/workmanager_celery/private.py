"""Every use of a private name of workmanager.py. Importing this module checks that the client has them."""

from __future__ import annotations

import contextlib
import json
import math
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, Protocol

import workmanager

from . import messages
from .leases import Leased, Reserve

__version__ = "0.21.0"

GONE_STATUSES = (404, 409, 410)  # of a request for a job or an input that the nodes no longer have

_RESTARTS_PER_TIMEOUT = 4

# The client's __version__ cannot replace this check: old copies lack it, and copies from a checkout share ours.
_NAMES = """_Failed _allow_follow_ups _append_cause _claim_handler_socket _decode_json _encode_result
    _HandlerProcess.restart_timeout _RESPONSE_TIMEOUT _Renewals _Request _ThreadRunner _Timer
    _Lease.has_input _Worker._admit _Worker._check_stuck _Worker._room _Worker.reconfigure _WorkerConfig
    _Nodes.matching_jobs Client._new_worker Client._request Client._try_nodes Client.submit_many
    Attempt._is_logged Attempt._is_quiet Attempt._log_template Attempt._start"""


def _has_name(path: str) -> bool:
    class_name, _, name = path.rpartition(".")
    return hasattr(getattr(workmanager, class_name, None) if class_name else workmanager, name)


if _missing := [path for path in _NAMES.split() if not _has_name(path)]:
    raise ImportError(
        f"workmanager_celery needs version {__version__} of workmanager.py, but {workmanager.__file__} "
        f"lacks {', '.join(_missing)}; take both from the same release"
    )

Failed = workmanager._Failed
allow_follow_ups = workmanager._allow_follow_ups
append_cause = workmanager._append_cause
claim_handler_socket = workmanager._claim_handler_socket

OnTickets = Callable[[Collection[str]], None]


class Consumer(Protocol):
    """Gets a Leaser's jobs. No method may block."""

    reserve: Reserve

    def enforces_timeouts(self) -> bool:
        """Report whether it ends a job at its timeout."""

    def accept(self, batch: list[Leased]) -> None:
        """Take jobs, and end each. A Snooze before begin releases a job as unstarted."""

    def on_dropped(self, job: workmanager.Attempt) -> None:
        """Learn that a job could not be released as unstarted, since its lease had ended."""


class _BatchWorker(workmanager._Worker):
    """The client's worker without a thread for each slot. It leases ahead, and passes each batch to a consumer."""

    def __init__(self, client: workmanager.Client, config: workmanager._WorkerConfig, consumer: Consumer) -> None:
        super().__init__(client._transport, config, workmanager._ThreadRunner)
        self._consumer = consumer
        self.lease_headers = {"Workmanager-Lookup": messages.REVOKED_KIND}
        self.on_batch = consumer.reserve.record_batch
        self.on_rejected = self._on_rejected

    def _room(self) -> int:
        free = self._config.concurrency - len(self._slots)
        if self._config.concurrency <= 1:  # it runs tasks in order, but a held task could overtake a released one
            return max(free, 0)
        return self._consumer.reserve.room(free, time.monotonic())

    def _check_stuck(self) -> None:
        """Never give up: a revoked task may run for any time, and Celery's stop would wait for one that hangs."""

    def _accept(self, leases: list[workmanager._Lease]) -> None:
        if leases and self._admit(leases):
            self._consumer.accept([self._leased(lease) for lease in leases])

    def _leased(self, lease: workmanager._Lease) -> Leased:
        lease.job._is_quiet = True
        lease.job._timer = workmanager._Timer(None, lease.job.cancelled)  # only Celery's pool can end a task
        download = None if lease.has_input else partial(self._load_input, lease)
        return Leased(lease.job, partial(self._end, lease), lease.not_found_at, download)

    def _end(self, lease: workmanager._Lease, result: object) -> None:
        if lease.is_started or not isinstance(result, workmanager.Snooze):
            self._finish(lease, result if isinstance(result, Exception) else workmanager._encode_result(result))
        elif self._settle(lease):
            self._report(lease, back=True)  # without a delay, so that it keeps its place in the queue
        else:
            self._consumer.on_dropped(lease.job)
        with self._lock:
            self._slots.discard(lease)
            if self._room():
                self._may_lease.notify()

    def _on_rejected(self, report: workmanager._Report) -> None:
        if report.outcome.get("back") and not report.lease.is_started:
            self._consumer.on_dropped(report.lease.job)


class Leaser:
    """Like Client.work, with kinds and slots that can change. It handles no signals, and a stop has no timeout."""

    def __init__(
        self,
        client: workmanager.Client,
        consumer: Consumer,
        kinds: Collection[str],
        concurrency: int,
        *,
        name: str,
        stop: threading.Event,
        lease: float = 30,
    ) -> None:
        self._consumer = consumer
        config = workmanager._WorkerConfig(self._handlers(kinds), concurrency, math.inf, lease, name, stop, False)
        if claim_handler_socket():
            self._worker = client._new_worker(config, workmanager._ThreadRunner)
        else:
            self._worker = _BatchWorker(client, config, consumer)

    def run(self) -> None:
        self._worker.run()

    def reconfigure(self, kinds: Collection[str], concurrency: int) -> None:
        """Change the next lease requests. It does nothing in a handler process."""
        if isinstance(self._worker, workmanager._Worker):
            self._worker.reconfigure(self._handlers(kinds), concurrency)

    def _handlers(self, kinds: Collection[str]) -> dict[str, workmanager.Handler]:
        return dict.fromkeys(kinds, self._handle)

    def _handle(self, job: workmanager.Attempt) -> object:
        """Pass a job to the consumer and wait for its end. Only a handler process calls it."""
        job._is_quiet = True  # Celery logs what becomes of a cancelled task
        results: SimpleQueue[object] = SimpleQueue()
        self._consumer.accept([Leased(job, results.put)])
        result = self._await_result(job, results)
        if isinstance(result, Exception):
            raise result
        return result

    def _await_result(self, job: workmanager.Attempt, results: SimpleQueue[object]) -> object:
        """Wait for a job's end, and meanwhile defer the worker's timeout if the consumer enforces that.

        The worker's timer starts first. It would discard Celery's outcome, and retry a task whose errbacks have run.
        """
        if not (job.timeout and self._consumer.enforces_timeouts()):
            return results.get()

        while True:
            with contextlib.suppress(Empty):
                return results.get(timeout=job.timeout / _RESTARTS_PER_TIMEOUT)
            if isinstance(self._worker, workmanager._HandlerProcess):
                self._worker.restart_timeout(job)

    def watch_leases(self, add: OnTickets, replace: OnTickets) -> None:
        """Pass new tickets to add before their jobs start, and all tickets to replace at each renewal.

        Call it before run. The calls never overlap, and must not raise.
        """
        if isinstance(self._worker, workmanager._Worker):
            self._worker.on_lease = add
            self._worker.on_renewal = replace


def request(
    client: workmanager.Client,
    method: str,
    path: str,
    query: Mapping[str, object] | None = None,
    body: object = None,
    *,
    wait: float = 0,
    timeout: float | None = None,
    retry_for: float | None = None,
) -> Any:
    """Send a request that is safe to repeat, and decode the response. body is a JSON value, or its encoding as bytes.

    wait is the length of a long poll, and timeout how much longer a node may take.
    """
    prepared = workmanager._Request(method, path, query or {}, wait=wait)
    if body is not None:
        prepared.body = body if isinstance(body, bytes) else json.dumps(body).encode()
        prepared.headers = {"Content-Type": "application/json"}
    content = client._try_nodes(prepared, timeout=timeout or workmanager._RESPONSE_TIMEOUT, retry_for=retry_for)
    return workmanager._decode_json(content)


def new_renewals(client: workmanager.Client, lease: float) -> workmanager._Renewals:
    return workmanager._Renewals(client._transport, lease)


def read_input(client: workmanager.Client, job_id: str) -> bytes:
    return client._request("GET", f"/v1/jobs/{job_id}/input")


def list_jobs(client: workmanager.Client, **query: object) -> Iterator[workmanager.Job]:
    """Like Client.jobs, but limit is the size of a page."""
    return client._nodes.matching_jobs(query)


def list_kinds(client: workmanager.Client, **query: object) -> list[dict[str, Any]]:
    """Return the rows of GET /v1/kinds."""
    kinds: list[dict[str, Any]] = request(client, "GET", "/v1/kinds", query)["kinds"]
    return kinds


def mark_logged(job: workmanager.Attempt) -> None:
    """Keep the client from logging the attempt's failure."""
    job._is_logged = True


def begin(job: workmanager.Attempt) -> bool:
    """Let the lease count as an attempt. Report whether the job may run."""
    return job._timer.begin()


def has_begun(job: workmanager.Attempt) -> bool:
    """Report whether begin has succeeded. After job.cancelled is set, the answer never changes."""
    return job._timer.state == "running"


def report_start(job: workmanager.Attempt, done: Callable[[bool], None]) -> None:
    """Tell the node that the task starts, and then tell done whether an earlier attempt started it.

    It never blocks. Any thread may call done, which must not block or raise.
    """
    job._start(lambda answer: done(answer == "already_started"))


def log_template(job: workmanager.Attempt, text: str) -> str:
    """Return the template of a log record about a job. It names the kind, and takes the job's ID first."""
    return job._log_template(text)
