"""The types of what a client sends and receives: jobs, schedules, filters and actions."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, NamedTuple, TypedDict, Union

Duration = Union[float, str, timedelta]
"""Seconds, a timedelta, or a string such as "10m"."""

_State = Literal["queued", "leased", "completed", "failed", "cancelled"]


class _Try(TypedDict, total=False):
    """A finished or stopped attempt of a job."""

    attempt: int
    at: str
    seconds: float
    worker: str
    error: str
    exit_code: int
    cpu_seconds: float
    max_rss_bytes: int
    host: str
    slot: int


class _JobContent(TypedDict, total=False):
    """The description of a job's input or output."""

    bytes: int
    name: str
    type: str
    kept_until: str


class _WaitsFor(TypedDict, total=False):
    """What can end a job's snooze early: one of the answers, or the end of its children."""

    answers: list[str]
    children: int
    sleep: bool
    """The answers would only end sleeps."""
    until: str
    """The first deadline of the waits and sleeps."""


class _StepEvent(TypedDict, total=False):
    """The description of a saved step."""

    id: str
    name: str
    event: str
    at: str
    bytes: int
    preview: str
    deleted: bool


class _ChildTotals(TypedDict):
    """The number of a job's children in each state."""

    open: int
    completed: int
    failed: int
    cancelled: int


class _JobFields(TypedDict):
    id: str
    state: _State
    kind: str
    attempts: int
    priority: int
    created_at: str
    durability: Literal["both", "local"]


class Job(_JobFields, total=False):
    """A job as the API returns it. /docs/api describes the fields."""

    name: str
    labels: list[str]
    error: str
    run_at: str
    delayed: Literal["scheduled", "retry", "snoozed", "held"]
    parent: str
    waits_for: _WaitsFor
    group: str
    unique: bool
    parallel: bool
    finished_at: str
    output_bytes: int
    output_type: str
    owner: str
    node: str
    durability_reason: str
    replicated: bool
    purged: bool
    run: str
    local_only: bool
    retries: int
    max_backoff: str
    input_bytes: int
    preview: str
    arriving: bool
    arriving_from: str
    worker: str
    progress: float
    run_seconds: float
    tries: list[_Try]
    stopped: list[_Try]
    exit_code: int
    signal: str
    seconds: float
    cpu_seconds: float
    max_rss_bytes: int
    host: str
    value: str
    output_expired: bool
    output_delivered: bool
    lost: bool
    command: list[str]
    env: list[str]
    files: list[str]
    input: _JobContent
    output: _JobContent
    stderr_tail: str
    error_key: str
    folded_error_key: str
    behind: int
    behind_at_least: bool
    steps: list[_StepEvent]
    step_count: int
    final_failures: list[str]
    children: _ChildTotals
    cost: float
    stdin: str
    dir: str
    iterations: int
    done: int
    rate: float
    eta: float
    checkpoints: int
    resumed_from: int
    pulled: bool


class _ScheduleSlotFields(TypedDict):
    slot: str
    job: str
    outcome: Literal["queued", "held", "retrying", "snoozed", "running", "completed", "failed", "cancelled", "replaced"]
    at: str


class ScheduleSlot(_ScheduleSlotFields, total=False):
    """A scheduled time, and the outcome of its job. /docs/api describes the fields."""

    error: str


class Filter(TypedDict, total=False):
    """Selects the jobs that meet all its conditions. No value may be empty or None."""

    state: _State | Literal["retrying", "snoozed", "unanswered", "scheduled", "held"]
    kind: str
    group: str
    label: str
    owner: str
    run: str
    name: str
    search: str
    """The start of the name or the ID."""
    error: str
    """A part of the error of a failed job or, with the state "retrying", of the last attempt."""
    error_key: str | Sequence[str]
    since: datetime | Duration
    """The earliest submission, as a time or as a duration before now."""


class Action(TypedDict):
    """The result of cancel, purge, retry or reschedule with a list or a filter."""

    matched: int
    changed: int
    skipped: int
    why: str
    """Why the first skipped job was skipped."""
    would_change: int | None
    """Set by a dry run."""


class Counts(TypedDict):
    """The number of jobs in each state."""

    queued: int
    leased: int
    completed: int
    failed: int
    cancelled: int


class Limit(TypedDict, total=False):
    """The limits that a kind has."""

    concurrency: int
    per_label: int
    rate: str
    fair: bool


class _ScheduleFields(TypedDict):
    name: str
    cron: str
    zone: str
    kind: str
    next: list[str]


class Schedule(_ScheduleFields, total=False):
    """A cron entry as the API returns it. /docs/api describes the fields."""

    owner: str
    catch_up: str
    overlap: bool
    data: str
    args: list[str]
    label: str
    priority: int
    retries: int
    timeout: float
    max_backoff: str
    changed_at: str
    error: str
    last: ScheduleSlot
    last_ended: ScheduleSlot
    warnings: list[str]


_HeadersFunction = Callable[[], Union[Mapping[str, str], None]]


class Submission(NamedTuple):
    """The arguments of a call of submit. options has those that were given, and the client's headers."""

    kind: str
    data: Any
    options: dict[str, Any]


class TextUpdate(NamedTuple):
    """A change of the text that a job's handler emits, or the job's end."""

    text: str
    """All text of the handler's latest call so far."""
    added: str
    """The end of text that is new."""
    restart: bool
    """The text of earlier updates is void, as after a retry."""
    state: str
    ended: bool
    """The job has ended, and this is the last update."""
    whole: bool
    """With ended: text is known to be all that the handler's last call has emitted."""


class _Pending(NamedTuple):
    """What a call of a handler waits for, or all calls of an attempt."""

    answers: list[str]
    children: dict[str, int]  # their number, by key
    deadline: float = math.inf
    is_sleep: bool = False  # it has answers, but nobody is expected to give one


def _is_due(job: Job) -> bool:
    return job["state"] == "queued" and "delayed" not in job
