"""The state that FakeClient keeps for each job, and for the snoozes of each kind."""

from __future__ import annotations

import base64
import json
import math
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any

from .encoding import _base64
from .execution import _Call
from .models import Job, _Pending

# A node's limits, which FakeClient enforces.
_MIN_SNOOZERS = 10  # the different jobs that must ask to snooze their kind before it stops
_COMPLETION_WINDOW = 60.0  # how long a completion keeps the snoozers of one other label from stopping the kind


@dataclass(eq=False)
class _FakeJob:
    job: Job
    input: bytes
    args: list[str]
    timeout: float | None
    retries: int
    has_delay: bool  # the first attempt was put off
    headers: dict[str, str]
    failures: int = 0  # since the submission or the last call of retry
    last_error: str = ""  # set while a node would delay the retry
    was_retried: bool = False
    output: bytes = b""
    emitted: bytes = b""  # by the last attempt
    call: _Call | None = None  # the running attempt
    steps: list[dict[str, Any]] = field(default_factory=list)  # a step's ID is its position, from 1
    answers: dict[str, bytes] = field(default_factory=dict)
    children: dict[str, _FakeJob] = field(default_factory=dict)  # by key
    wait: _Pending | None = None  # of the last attempt

    def family(self) -> Iterator[_FakeJob]:
        """Yield the job and all its descendants."""
        yield self
        for child in self.children.values():
            yield from child.family()

    def is_wait_over(self, now: float) -> bool:
        if not self.wait:
            return False
        if now >= self.wait.deadline or not self.answers.keys().isdisjoint(self.wait.answers):
            return True
        return any(self._have_ended(key, count) for key, count in self.wait.children.items())

    def _have_ended(self, key: str, count: int) -> bool:
        return all("finished_at" in self.children[f"{key}/{i}"].job for i in reversed(range(count)))

    def show_wait(self, now: float) -> None:
        """Show what a job that was just snoozed waits for, if anything."""
        if not self.wait:
            return

        shown = self.job["waits_for"] = {}
        if self.wait.answers:
            shown["answers"] = self.wait.answers
            seconds_left = timedelta(seconds=self.wait.deadline - now)
            shown["until"] = (datetime.now(timezone.utc) + seconds_left).isoformat()
        if self.wait.is_sleep:
            shown["sleep"] = True
        if self.wait.children:
            shown["children"] = sum(self.wait.children.values())

    def end_snooze(self) -> None:
        self.job.pop("delayed", None)
        self.job.pop("waits_for", None)
        self.wait = None

    def failed_calls(self, pattern: str) -> list[str]:
        """Return the matching steps and runs whose latest outcome is a failure. In the pattern, * matches any text."""
        names = re.compile("(?s)(step|run) " + ".*".join(map(re.escape, pattern.split("*"))))
        latest = {step["name"]: step for step in self.steps if step["type"] != "started"}
        return [name for name, step in latest.items() if names.fullmatch(name) and _is_failed_outcome(step)]

    def append_step(self, name: str, step_type: str, value: bytes) -> str:
        step_id = str(len(self.steps) + 1)
        self.steps.append({"id": step_id, "name": name, "type": step_type, "value": _base64(value)})
        return step_id


def _is_failed_outcome(step: dict[str, Any]) -> bool:
    if step["type"] == "children":
        return any(child["state"] != "completed" for child in json.loads(base64.b64decode(step["value"])))
    return bool(step["type"] == "failed")


class _RecentSnoozers:
    """The jobs of a kind that have asked to snooze it since one completed. It follows jobs/kindsnooze.go."""

    def __init__(self, completed: Job | None = None) -> None:
        self._latest: list[str] = []
        self._labels: list[str] | None = None  # that all of them share
        self._completed_labels = completed.get("labels") if completed else None
        self._completed_at = time.monotonic() if completed else -math.inf

    def add(self, job: Job) -> bool:
        """Record that a job has asked, and report whether the kind must stop."""
        labels = job.get("labels")
        is_shared = not self._latest or labels == self._labels
        self._labels = labels if is_shared else None

        self._latest = [other for other in self._latest if other != job["id"]] + [job["id"]]
        if len(self._latest) < _MIN_SNOOZERS:
            return False
        del self._latest[0]

        is_one_other_label = bool(self._labels) and self._labels != self._completed_labels
        return not is_one_other_label or time.monotonic() >= self._completed_at + _COMPLETION_WINDOW
