"""Ends the results of abandoned jobs: those that a node has failed because their workers were lost or crashed.

Every worker submits a cleanup job to the kind of each abandoned job. Its key makes these one job, and its lease
chooses the worker that stores the failure. It has no copy of the message.
"""

from __future__ import annotations

import json
import logging
import random
import re
import threading
import time
from collections.abc import Callable, Collection
from datetime import datetime, timedelta, timezone

import workmanager
from dateutil.parser import isoparse

from . import clients, private

log = logging.getLogger("workmanager.celery")

CLEANUP_PREFIX = "failure of "  # begins the name of a cleanup job
_HINT = "the job may be killing its worker"  # LossHint in jobs/attempts.go
_CRASH = "the handler process crashed"  # errCrashed in node/worker/handler
_INTERVAL = 30.0  # seconds between looks, on average
_RELIST_INTERVAL = 600.0  # seconds; the last list may have come from a node that was behind
_MAX_AGE = timedelta(days=7)  # by default, a node keeps a failed job's input for at least this long


def watch(kinds: Callable[[], Collection[str]], stop: threading.Event) -> None:
    """Start a thread that submits the cleanup jobs of the given kinds until stop is set."""
    threading.Thread(target=_watch, args=(kinds, stop), name="workmanager_celery_lost", daemon=True).start()


def _watch(kinds: Callable[[], Collection[str]], stop: threading.Event) -> None:
    submitted: set[bytes] = set()
    last_summary: object = None
    has_warned = False
    while not stop.is_set():
        try:
            failures = _list_failures(_HINT) + _list_failures(_CRASH)
            own_kinds = set(kinds())
            summary = failures, own_kinds, time.monotonic() // _RELIST_INTERVAL
            if failures and summary != last_summary:
                submitted = _submit_missing(own_kinds, submitted)
            last_summary, has_warned = summary, False
        except Exception as error:
            if not has_warned and not isinstance(error, workmanager.Unavailable):  # the client has logged that
                log.warning("cannot look for tasks that have lost too many workers, retrying: %s", error)
                has_warned = True
        stop.wait(_INTERVAL * random.uniform(0.8, 1.2))


def _list_failures(error: str) -> list[object]:
    return list(private.request(clients.current(), "GET", "/v1/failures", {"error": error})["failures"])


def _submit_missing(kinds: set[str], submitted: set[bytes]) -> set[bytes]:
    """Submit the cleanup jobs whose inputs are not in submitted. Return the inputs of all."""
    oldest = datetime.now(timezone.utc) - _MAX_AGE
    inputs = set()
    failed = (job for error in (_HINT, _CRASH) for job in clients.current().jobs(state="failed", error=error))
    for job in failed:
        if job["kind"] in kinds and _is_abandoned(job) and isoparse(job["finished_at"]) > oldest:
            if _cleanup_input(job) not in submitted:
                _submit_cleanup(job)
            inputs.add(_cleanup_input(job))
    return inputs


def _is_abandoned(job: workmanager.Job) -> bool:
    # A task's own error may quote either text, but begins with a class.
    return job["state"] == "failed" and bool(re.match(rf"\d.*; {_HINT}$|{_CRASH}: ", job.get("error", "")))


def _cleanup_input(job: workmanager.Job) -> bytes:
    """The last attempt's time distinguishes a second failure, after a retry."""
    return json.dumps({"abandoned": job["id"], "at": job["tries"][-1]["at"]}).encode()


def _submit_cleanup(job: workmanager.Job) -> None:
    key = f"celery-lost:{job['id']}:{job['tries'][-1]['at']}"
    name = CLEANUP_PREFIX + job["id"]
    clients.current().submit(job["kind"], _cleanup_input(job), key=key, name=name, priority=9)


def abandoned_id(job: workmanager.Attempt) -> str | None:
    """Return the ID of the abandoned job, if job is a cleanup job."""
    match = re.match(rb'\{"abandoned": "([0-9a-f-]+)"', job.input)
    return match[1].decode() if match else None


def load(job_id: str, cleanup: workmanager.Attempt) -> tuple[bytes, str] | None:
    """Return an abandoned job's input and error, unless it is retried, gone, or another client's."""
    client = clients.current()
    try:
        job = client.get(job_id)
        if not _is_abandoned(job) or _cleanup_input(job) != cleanup.input:
            return None
        if job.get("owner") != client.get(cleanup.id).get("owner"):
            return None
        return private.read_input(client, job_id), job["error"]
    except workmanager.Error as error:
        if error.status in private.GONE_STATUSES:
            return None
        raise
