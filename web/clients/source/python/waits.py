"""The calls that can suspend a job: run, which waits for child jobs, and wait_for and sleep, which wait for answers."""

from __future__ import annotations

import base64
import hashlib
import itertools
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from .chain import _Chain, _is_outage, _Link, _link_json, _refusal, _Unwind
from .encoding import _base64, _to_json, _to_seconds
from .errors import Error, JobFailed, Permanent, Snooze
from .models import Duration, Job, _Pending
from .options import _DAY, _MAX_DELAY, _new_submission
from .values import _encode

_REFUSED_CHILD_DELAY = 5.0  # in seconds

_CHILD_FIELDS = ("id", "state", "error", "output_type")  # that a run saves
_MAX_SAVED_OUTPUTS = 16 << 10  # a run saves outputs up to this total, so that a replay needs no request for them
_MAX_WAKING_RUNS = 1000  # the others count at the job's next attempt; a node limits the size of a wait
_MAX_CHILDREN = 10_000  # a node's limit


class _Ended(NamedTuple):
    """The result of a run or a wait. A value that is a JobFailed is raised."""

    value: object
    failures: Sequence[JobFailed] = ()


class _AnswerWait:
    """A call of wait_for or sleep."""

    verb = "wait"

    def __init__(self, timeout: Duration, is_sleep: bool = False) -> None:
        self._is_sleep = is_sleep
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
                return _Pending([question], {}, deadline, self._is_sleep)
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
                return _Pending([], {start.id: len(children)})
            link = chain.save(name, "children", self._encode_ended(chain, children))

        saved = _link_json(link)
        failures = [JobFailed(child) for child in saved if child["state"] != "completed"]
        if self._raises(saved):
            return _Ended(failures[0], failures)

        outputs = _read_outputs(chain, saved)
        return _Ended([_child_result(child, outputs.get(child["id"])) for child in saved], failures)

    def _raises(self, children: list[Job]) -> bool:
        return not self._return_exceptions and any(child["state"] != "completed" for child in children)

    def _encode_ended(self, chain: _Chain, children: list[Job]) -> bytes:
        """Return the outcome that is saved. It has the outputs if they are small, and the handler gets them."""
        is_small = sum(child.get("output_bytes", 0) for child in children) <= _MAX_SAVED_OUTPUTS
        outputs = _read_outputs(chain, children) if is_small and not self._raises(children) else {}

        saved = []
        for child in children:
            fields = {key: value for key, value in child.items() if key in _CHILD_FIELDS}
            if child["id"] in outputs:
                fields["data"] = _base64(outputs[child["id"]])
            saved.append(fields)
        return _to_json(saved).encode()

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
    questions = [name for wait in waits if not wait.is_sleep for name in wait.answers]
    sleeps = [name for wait in waits if wait.is_sleep for name in wait.answers]
    runs = (run for wait in waits for run in wait.children.items())
    children = dict(itertools.islice(runs, _MAX_WAKING_RUNS))
    deadline = min(wait.deadline for wait in waits)

    pending = _Pending(questions + sleeps, children, deadline, is_sleep=bool(sleeps) and not questions)
    chain.persist(chain.nodes.put_wait, chain.job_id, attempt, pending)
    return Snooze(min(deadline - chain.nodes.now(), _DAY))


def _retry_if_failed(chain: _Chain, child: Job) -> Job:
    if child["state"] == "failed":  # one that is purged, or has lost its input, stays so
        child = chain.persist(chain.nodes.retry, child, {}, unless="not_failed") or child
    return child


def _read_outputs(chain: _Chain, children: list[Any]) -> dict[str, bytes]:
    """Return the outputs of the completed children by ID. It downloads those that are not saved."""
    outputs = {child["id"]: base64.b64decode(child["data"]) for child in children if "data" in child}
    missing = [child for child in children if child["state"] == "completed" and "data" not in child]
    for child, output in zip(missing, chain.persist(chain.nodes.outputs, missing)):
        outputs[child["id"]] = output
    return outputs


def _child_result(child: Job, output: bytes | None) -> object:
    """Return the decoded output of a child, or its JobFailed if it has none."""
    if output is None:
        return JobFailed(child)

    media_type = child.get("output_type", "")
    if media_type.startswith("application/json"):
        return json.loads(output)
    if media_type.startswith("text/"):
        return output.decode()
    return output or None
