"""Decides which jobs of a FakeClient match a filter, and which can be retried or rescheduled."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from .errors import Error, _invalid
from .fake_jobs import _FakeJob
from .options import _start_delay
from .outcomes import _MAX_RETRY_DELAY


def _matches_filter(entry: _FakeJob, params: dict[str, Any], is_held: bool) -> bool:
    """Report whether a job matches a filter, apart from since."""
    job = entry.job
    if "purged" in job:
        return not params

    name = _lower_ascii(job.get("name", ""))
    error = entry.last_error if params.get("state") == "retrying" else job.get("error", "")

    def is_id_prefix(text: str) -> bool:
        return len(text) >= 4 and job["id"].startswith(text.lower())

    conditions: dict[str, Callable[[str], bool]] = {
        "state": lambda state: _is_in_state(entry, state, is_held),
        "label": lambda label: label in job.get("labels", ()),
        "q": lambda text: name.startswith(_lower_ascii(text)) or is_id_prefix(text),
        "error": lambda text: _lower_ascii(text) in _lower_ascii(error),
        "since": lambda _: True,
    }
    return all(conditions[key](value) if key in conditions else job.get(key) == value for key, value in params.items())


def _is_in_state(entry: _FakeJob, state: str, is_held: bool) -> bool:
    if state == "unanswered":
        wait = entry.job.get("waits_for", {})
        return "answers" in wait and "sleep" not in wait
    return state in (entry.job["state"], _waiting_state(entry, is_held))


def _waiting_state(entry: _FakeJob, is_held: bool) -> str | None:
    """Return why a queued job would wait at a node, if it would."""
    if entry.job["state"] != "queued":
        return None
    if "delayed" in entry.job:
        return "snoozed"
    if entry.last_error:
        return "retrying"
    if entry.has_delay and entry.job["attempts"] == 0:
        return "scheduled"
    return "held" if is_held else None


def _refuse_retry(entry: _FakeJob, options: dict[str, str]) -> Error | None:
    if "redo" in options and not entry.failed_calls(options["redo"]):
        return Error(f'job {entry.job["id"]} has no failed step "{options["redo"]}"', 409, "conflict")
    return None


def _refuse_reschedule(entry: _FakeJob, start: dict[str, str], is_held: bool) -> Error | None:
    subject = f"job {entry.job['id']}"
    if "waits_for" in entry.job:
        return Error(f"{subject} waits for an answer, a sleep or children, and cannot run sooner", 409, "conflict")
    if _waiting_state(entry, is_held) in ("retrying", "snoozed") and _start_delay(start) > _MAX_RETRY_DELAY:
        rule = "waits for a retry or is snoozed, so delay or run_at can be at most 24h from now"
        return _invalid(f"delay: {subject} {rule}")
    return None


def _lower_ascii(text: str) -> str:
    return re.sub("[A-Z]+", lambda match: match[0].lower(), text)
