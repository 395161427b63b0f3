"""How a task's message is stored as a job. Nothing here does I/O."""

from __future__ import annotations

import base64
import hashlib
import re
import uuid
from collections.abc import Callable
from datetime import datetime, timezone
from typing import Any, NamedTuple

import workmanager
from dateutil.parser import isoparse
from kombu.utils import json

KIND_PREFIX = "celery."
REVOKED_KIND = "celery-revoked"
CONTROL_KIND = "celery-control"  # has no jobs; a worker asks for it to show that it answers commands itself

_LABEL_HEADER = "workmanager_label"
_MAX_KIND_LENGTH = 63
_MAX_NAME_BYTES = 255
_MAX_ID_BYTES = 200  # leaves room in the name for the task and the number of a retry
_MAX_PRIORITY = 9


class Envelope(NamedTuple):
    """A job's input, ready for one delivery."""

    payload: dict[str, Any]
    """The argument of kombu's virtual Message."""
    task_id: str
    sent_at: datetime
    tag: str
    """The payload's delivery tag, which no other delivery has."""
    eta: datetime | None = None
    """The time of a delayed task. A job that was rescheduled may be due before that."""


def kind_of(queue: str) -> str:
    """Return the kind of a queue's jobs."""
    kind = KIND_PREFIX + queue
    valid = re.sub(r"[^A-Za-z0-9._+-]", "_", kind)  # "@" would make the kind a version of another
    if valid == kind and len(kind) <= _MAX_KIND_LENGTH:
        return kind
    suffix = "+" + hashlib.sha256(queue.encode()).hexdigest()[:8]
    return valid[: _MAX_KIND_LENGTH - len(suffix)] + suffix


def is_job_of(job: workmanager.Job, task_id: str, read_input: Callable[[str], bytes]) -> bool:
    """Report whether a job is the task with exactly this ID, or one of its retries.

    read_input returns the input for a job's ID. It is called only if the job's name is ambiguous.
    """
    name = re.sub(r" \(retry \d+\)$", "", job.get("name", ""))
    if not job["kind"].startswith(KIND_PREFIX) or not name.startswith(task_id + " "):
        return False
    if name.count(" ") == 1:
        return True
    # Both an ID and a task's name may contain spaces.
    try:
        return str(json.loads(read_input(job["id"]))["headers"]["id"]) == task_id
    except (ValueError, TypeError, LookupError):  # the input is not a message
        return False


def is_cancellable(job_input: bytes, is_state_stored: bool) -> bool:
    """Report whether a revoked task's input shows that no worker has to store its state or end its chord."""
    try:
        message = json.loads(job_input)
        headers, body = message["headers"], message["body"]
        if not (is_state_stored or headers.get("ignore_result")):
            return False
        if message["content-type"] != "application/json" or headers.get("compression"):  # a pickle could run code
            return False

        if message["properties"]["body_encoding"] == "base64":
            body = base64.b64decode(body)
        _args, _kwargs, canvas = json.loads(body)
        return not (canvas["chord"] or any(map(_has_chord, canvas["chain"] or ())))
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError):  # the input is not a message
        return False


def eta_of(job_input: bytes) -> datetime | None:
    """Return the eta of the task in a job's input, if it has one."""
    try:
        return _parse_time(json.loads(job_input)["headers"]["eta"])
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError):  # no eta, or no message
        return None


def _has_chord(signature: dict[str, Any]) -> bool:
    return signature.get("subtask_type") == "chord" or bool(signature["options"].get("chord"))


def encode(message: dict[str, Any], queue: str, max_priority: int | None) -> workmanager.Submission:
    """Return the job for a task's message, as kombu has prepared it. max_priority is the queue's."""
    headers, properties, body = message["headers"], message["properties"], message["body"]
    encoding = "utf-8"
    if not isinstance(body, str):
        body, encoding = base64.b64encode(body).decode(), "base64"
    now = datetime.now(timezone.utc)
    stored = {
        **message,
        "body": body,
        "properties": {**properties, "body_encoding": encoding},
        "sent_at": now.isoformat(),
    }
    options = {
        "name": _job_name(headers),
        "label": _job_label(headers),
        "priority": _job_priority(int(properties.get("priority") or 0), max_priority),
        "retries": 1,  # for the loss of a whole worker; Celery's own retry is a new job
    }
    if headers.get("eta") and (eta := _parse_time(headers["eta"])) > now:
        options["run_at"] = eta
    return workmanager.Submission(kind_of(queue), json.dumps(stored), options)


def decode(job: workmanager.Attempt) -> Envelope:
    """Return the message in a job's input, or raise ValueError."""
    tag = str(uuid.uuid4())
    try:
        payload = json.loads(job.input)
        headers, properties = payload["headers"], payload["properties"]
        properties["delivery_tag"] = tag
        properties["delivery_info"]["redelivered"] = job.attempt > 1

        eta = _parse_time(headers["eta"]) if headers.get("eta") else None
        if eta:  # the job is due, so Celery must not hold it
            headers["eta"] = min(eta, datetime.now(timezone.utc)).isoformat()
        return Envelope(payload, str(headers["id"]), _parse_time(payload.pop("sent_at")), tag, eta)
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError) as error:
        problem = f"{type(error).__name__}: {error}"
        raise ValueError(f"the input is not a Celery message ({problem}); send tasks through Celery") from error


def _job_name(headers: dict[str, Any]) -> str:
    task_id = str(headers["id"])
    if len(task_id.encode()) > _MAX_ID_BYTES:
        raise ValueError(f"the task ID {task_id!r} has more than {_MAX_ID_BYTES} bytes; use a shorter one")
    suffix = f" (retry {headers['retries']})" if headers.get("retries") else ""
    return _cut(f"{task_id} {headers['task']}", _MAX_NAME_BYTES - len(suffix)) + suffix


def _job_label(headers: dict[str, Any]) -> str:
    label = headers.get(_LABEL_HEADER)
    return _cut(headers["task"] if label in (None, "") else str(label), _MAX_NAME_BYTES)


def _job_priority(priority: int, max_priority: int | None) -> int:
    """Follow RabbitMQ, where larger is first, if the queue has a maximum. Otherwise follow Redis, where 0 is first."""
    priority = max(priority, 0)
    if max_priority:
        return round(min(priority, max_priority) * _MAX_PRIORITY / max_priority)
    return _MAX_PRIORITY - min(priority, _MAX_PRIORITY)


def _parse_time(value: str | datetime) -> datetime:
    """Return a time with a zone. As in Celery, the default is UTC."""
    try:
        time: datetime = value if isinstance(value, datetime) else isoparse(value)
    except ValueError as error:
        raise ValueError(f"invalid time {value!r}; example: 2030-01-31T09:00:00+00:00") from error
    return time if time.tzinfo else time.replace(tzinfo=timezone.utc)


def _cut(text: str, max_bytes: int) -> str:
    return text.encode()[:max_bytes].decode(errors="ignore")
