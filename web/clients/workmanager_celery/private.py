"""Every use of a private name of workmanager.py. Importing this module checks that the client has them."""

from __future__ import annotations

import json
import math
import threading
from collections.abc import Callable, Collection, Mapping
from typing import Any

import workmanager

__version__ = "0.8.0"

# The client's __version__ cannot replace this check: old copies lack it, and copies from a checkout share ours.
_NAMES = """_Failed _append_cause _claim_handler_socket _decode_json
    _RESPONSE_TIMEOUT _Renewals _Request _ThreadRunner _Worker.reconfigure _WorkerConfig
    Client._new_worker Client._request Client._try_nodes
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
Renewals = workmanager._Renewals
append_cause = workmanager._append_cause
claim_handler_socket = workmanager._claim_handler_socket

OnTickets = Callable[[Collection[str]], None]


class Leaser:
    """Client.work, with kinds and a concurrency that can change. It handles no signals, and a stop has no timeout."""

    def __init__(
        self,
        client: workmanager.Client,
        handlers: Mapping[str, workmanager.Handler],
        concurrency: int,
        *,
        name: str,
        stop: threading.Event,
        lease: float = 30,
    ) -> None:
        config = workmanager._WorkerConfig(dict(handlers), concurrency, math.inf, lease, name, stop, signals=False)
        self._worker = client._new_worker(config, workmanager._ThreadRunner)
        self.is_handler_process = not isinstance(self._worker, workmanager._Worker)

    def run(self) -> None:
        self._worker.run()

    def reconfigure(self, handlers: Mapping[str, workmanager.Handler], concurrency: int) -> None:
        """Change the next lease requests. It does nothing in a handler process."""
        if isinstance(self._worker, workmanager._Worker):
            self._worker.reconfigure(dict(handlers), concurrency)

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


def read_input(client: workmanager.Client, job_id: str) -> bytes:
    return client._request("GET", f"/v1/jobs/{job_id}/input")


def list_kinds(client: workmanager.Client, **query: object) -> list[dict[str, Any]]:
    """Return the rows of GET /v1/kinds."""
    kinds: list[dict[str, Any]] = request(client, "GET", "/v1/kinds", query)["kinds"]
    return kinds


def mark_logged(job: workmanager.Attempt) -> None:
    """Keep the client from logging the attempt's failure."""
    job._is_logged = True


def mark_quiet(job: workmanager.Attempt) -> None:
    """Keep the client from logging the attempt's cancellation."""
    job._is_quiet = True


def report_start(job: workmanager.Attempt, done: Callable[[bool], None]) -> None:
    """Tell the node that the task starts, and then tell done whether an earlier attempt started it.

    It never blocks. Any thread may call done, which must not block or raise.
    """
    job._start(lambda answer: done(answer == "already_started"))


def log_template(job: workmanager.Attempt, text: str) -> str:
    """Return the template of a log record about a job. It names the kind, and takes the job's ID first."""
    return job._log_template(text)
