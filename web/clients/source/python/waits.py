"""The calls that can suspend a job: run, which waits for child jobs, and wait_for and sleep, which wait for answers."""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from .chain import _Chain, _is_outage, _Link, _link_json, _refusal, _Unwind
from .encoding import _base64, _to_json, _to_seconds
from .errors import Error, JobFailed, Permanent, Snooze
from .models import Duration, Job
from .options import _DAY, _MAX_DELAY, _new_submission
from .values import _encode

_REFUSED_CHILD_DELAY = 5.0  # in seconds

_CHILD_FIELDS = ("id", "state", "error", "output_type")  # that a run saves

# A node's limits.
_MAX_WAITS = 100  # that can wake a job; the others count at its next attempt
_MAX_CHILDREN = 10_000


@dataclass
class _Pending:
    """What a call waits for."""

    deadline: float = math.inf
    answers: list[str] = field(default_factory=list)
    children: dict[str, int] = field(default_factory=dict)  # their number, by key


class _Ended(NamedTuple):
    """What a run or a wait returns or raises."""

    value: object
    error: JobFailed | None = None
    has_failure: bool = False


class _AnswerWait:
    """A call of wait_for or sleep."""

    verb = "wait"

    def __init__(self, timeout: Duration) -> None:
        self._seconds = max(_to_seconds(timeout, "timeout"), 0)
        if self._seconds > _MAX_DELAY:
            raise ValueError(f"a wait lasts at most 366 days, not {timeout!r}")

    def poll(self, chain: _Chain, name: str) -> _Ended | _Pending:
        nodes, question = chain.nodes, name.removeprefix("wait ")
        while not (link := chain.find(name)):
            if answer := chain.persist(nodes.answer, chain.job_id, question, unless="not_found"):
                chain.save(name, "json", answer)
                continue

            deadline = chain.save_deadline(name, nodes.now() + self._seconds)
            if nodes.now() < deadline:
                return _Pending(deadline, answers=[question])
            chain.persist(nodes.put_answer, chain.job_id, question, b"null", unless="conflict")  # refuses a late one
        return _Ended(_link_json(link))


class _Run:
    """A call of run. options are those of each child's submission."""

    verb = "run"

    def __init__(
        self, kind: str, inputs: Iterable[object], options: Mapping[str, object], return_exceptions: bool
    ) -> None:
        if isinstance(inputs, (str, bytes, dict)):
            raise TypeError(f"run takes a list of inputs, not a {type(inputs).__name__}; for one child, pass [input]")
        bodies = [_encode(data).body for data in inputs]
        if len(bodies) > _MAX_CHILDREN:
            raise ValueError(f"a run has at most 10,000 inputs, not {len(bodies):,}; give each child more of the work")

        self._kind = kind
        self._bodies = bodies
        self._options = options
        self._return_exceptions = return_exceptions

    def poll(self, chain: _Chain, name: str) -> _Ended | _Pending:
        digest = hashlib.sha256(_to_json([self._kind, *map(_base64, self._bodies)]).encode()).hexdigest()
        start = chain.save_input_hash(name, digest)
        if _link_json(start) != digest:  # the outputs would not belong to these inputs
            message = f"{name}: the kind or inputs differ from an earlier attempt's; make them in a step"
            raise _Unwind(Permanent(message))

        link = chain.find(name)
        if link is None:
            children = self._submit(chain, start)
            if name in chain.voided:
                children = [_retry_if_failed(chain, child) for child in children]
                chain.mark_children_retried(name, digest)
            if any(child["state"] in ("queued", "leased") for child in children):
                return _Pending(children={start.id: len(children)})

            states = [{key: value for key, value in child.items() if key in _CHILD_FIELDS} for child in children]
            link = chain.save(name, "children", _to_json(states).encode())

        children = _link_json(link)
        failed = [child for child in children if child["state"] != "completed"]
        if failed and not self._return_exceptions:
            return _Ended(None, JobFailed(failed[0]), has_failure=True)
        return _Ended(_child_results(chain, children), has_failure=bool(failed))

    def _submit(self, chain: _Chain, start: _Link) -> list[Job]:
        """Return the children, and submit those that do not exist yet."""
        title = start.name.removeprefix("run ")[:60]
        shared = {**self._options, "parent": chain.job_id}
        submissions = (
            _new_submission(self._kind, body, key=f"{start.id}/{i}", name=f"{title}/{i}", **shared)
            for i, body in enumerate(self._bodies)
        )

        try:
            return chain.nodes.submit_children(submissions)
        except Error as error:
            if _is_outage(error.__cause__):  # at a limit, the slot must serve the children that were accepted
                raise _Unwind(Snooze(_REFUSED_CHILD_DELAY)) from error
            raise _refusal(error) from error


def _suspend(chain: _Chain, attempt: int, waits: list[_Pending]) -> Snooze:
    """Store the open waits of an attempt, and return the snooze that they can end."""
    answers = [name for wait in waits[:_MAX_WAITS] for name in wait.answers]
    children = {key: count for wait in waits[:_MAX_WAITS] for key, count in wait.children.items()}
    deadline = min(wait.deadline for wait in waits)

    chain.persist(chain.nodes.put_wait, chain.job_id, attempt, answers, children, deadline)
    return Snooze(min(deadline - chain.nodes.now(), _DAY))


def _retry_if_failed(chain: _Chain, child: Job) -> Job:
    if child["state"] == "failed":  # one that is purged, or has lost its input, stays so
        child = chain.persist(chain.nodes.retry, child, unless="not_failed") or child
    return child


def _child_results(chain: _Chain, children: list[Job]) -> list[object]:
    """Return the decoded output of each child, or its JobFailed."""
    completed = [child for child in children if child["state"] == "completed"]
    outputs = iter(chain.persist(chain.nodes.outputs, completed))
    return [
        _decode_output(child, next(outputs)) if child["state"] == "completed" else JobFailed(child)
        for child in children
    ]


def _decode_output(child: Job, output: bytes) -> object:
    media_type = child.get("output_type", "")
    if media_type.startswith("application/json"):
        return json.loads(output)
    if media_type.startswith("text/"):
        return output.decode()
    return output or None
