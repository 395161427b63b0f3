"""The operations of a node, on jobs in memory, for FakeClient."""

from __future__ import annotations

import base64
import json
import math
import threading
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timezone
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, cast

from .attempt import _MAX_TEXT, Attempt, Handler
from .awaiting import _call_in_thread, _Result, _wait_or_abort
from .bulk import _BulkSubmit
from .client import _DELAYED_STATES, _WAITING_STATES
from .encoding import _given, _new_key, _parse_delay
from .errors import Error, JobFailed, Snooze, _invalid, _snoozes_kind
from .execution import _Call
from .fake_filters import _matches_filter, _refuse_reschedule, _refuse_retry
from .fake_jobs import _FakeJob, _RecentSnoozers
from .follow_ups import _current_parent
from .models import Action, Job, Schedule, Submission, TextUpdate, _is_due, _Pending
from .nodes import _Nodes
from .options import (
    _MAX_PRIORITY,
    _MAX_TEXT_BYTES,
    _check_grouping,
    _check_kind,
    _check_limit,
    _check_options,
    _check_schedule,
    _check_size,
    _check_submission,
    _options_to_send,
    _parse_since,
    _reject_invalid_delay,
    _start_delay,
)
from .outcomes import _drop_tracebacks, _failure_report, _Outcome
from .runners import _ThreadRunner
from .step_failures import _StepRetry
from .steps import _Steps
from .values import _Content, _encode
from .worker_config import _UNWIND_TIMEOUT

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

_DEFAULT_RETRIES = 2
_FAKE_POLL = 0.001  # seconds between looks at a job that another task or thread runs

# A node's limits, which FakeClient enforces.
_MAX_STEPS = 10_000
_MAX_ANSWER_BYTES = 1 << 20

_PURGED_FIELDS = ("name", "labels", "group", "unique", "parallel", "error", "output_bytes", "output_type")
_STATES = ("queued", "leased", "completed", "failed", "cancelled", *_WAITING_STATES)


class _FakeNodes(_Nodes):
    """The jobs of a FakeClient, in memory. It overrides every operation, and so has no transport."""

    def __init__(self, handlers: dict[str, Handler]) -> None:
        self.handlers = handlers
        self.submitted: list[Submission] = []
        self._tasks: set[asyncio.Task[None]] = set()  # a loop has only weak references to them
        self._lock = threading.Lock()  # guards the fields below and the jobs
        self._idle_runners: list[_ThreadRunner] = []
        self._by_id: dict[str, _FakeJob] = {}
        self._by_key: dict[str, _FakeJob] = {}
        self._unfinished: list[dict[str, _FakeJob]] = [{} for _ in range(_MAX_PRIORITY + 1)]  # by priority and ID
        self._groups: dict[str | None, list[_FakeJob]] = {}  # the unfinished jobs: parallel ones, then in order
        self._feed: list[Job] = []
        self._schedules: dict[str, Schedule] = {}
        self._limits: dict[str, dict[str, Any]] = {}
        self._snoozers: dict[str, _RecentSnoozers] = {}  # by kind
        self._stoppers: list[Job] = []  # the snoozed jobs that stop their kinds
        self._clock = 0.0  # in seconds

    def close(self) -> None:
        pass

    def drain(self, handlers: Mapping[str, Handler]) -> None:
        for call in self._due_calls(handlers):
            self._run(call)

    def now(self) -> float:
        return self._clock

    def advance(self, seconds: float) -> None:
        with self._lock:
            self._clock += seconds
            for entry in self._by_priority():
                self._wake(entry)

    def warn_refusal(self, message: str, error: Error) -> None:
        pass

    def steps(self, job: str, after: str | None) -> Any:
        with self._lock:
            return {"steps": self._open_parent(job).steps[int(after or 0) :], "more": False, "ended": False}

    def step_value(self, job: str, step: str) -> bytes:
        return base64.b64decode(self._open_parent(job).steps[int(step) - 1]["value"])

    def save_step(self, job: str, after: str | None, name: str, step_type: str, value: bytes) -> str:
        with self._lock:
            entry = self._open_parent(job)
            if len(entry.steps) != int(after or 0):
                raise Error(f"another attempt of job {job} has saved a step meanwhile", 409, "conflict")
            if len(entry.steps) >= _MAX_STEPS:
                raise _invalid(f"after: a job has at most {_MAX_STEPS:,} steps; continue in a new job")
            return entry.append_step(name, step_type, value)

    def answer(self, job: str, name: str) -> bytes | None:
        return self._open_parent(job).answers.get(name)

    def put_answer(self, job: Job | str, name: str, value: bytes) -> None:
        if not name:
            raise _invalid("name: is required; example: approval")
        _check_size("name", name, _MAX_TEXT_BYTES)
        if len(value) > _MAX_ANSWER_BYTES:
            raise Error(f"an answer has at most {_MAX_ANSWER_BYTES} bytes, not {len(value)}", 413, "too_large")

        with self._lock:
            entry = self._open_parent(job)
            if entry.answers.setdefault(name, value) != value:
                message = f'job {entry.job["id"]} has another answer to "{name}", or its wait has timed out'
                raise Error(message, 409, "conflict")
            self._wake(entry)

    def put_wait(self, job: str, attempt: int, pending: _Pending) -> None:
        with self._lock:
            self._open_parent(job).wait = pending

    def _open_parent(self, job: Job | str) -> _FakeJob:
        """Return a job that takes steps, answers and children."""
        entry = self._find(job)
        state = "purged" if "purged" in entry.job else entry.job["state"]
        if state in ("completed", "cancelled", "purged"):
            message = f"job {entry.job['id']} is {state}, so it takes no more steps, answers or child jobs"
            raise Error(message, 410, "parent_ended")
        return entry

    def _wake(self, entry: _FakeJob) -> None:
        """End a job's snooze if its wait is over."""
        if "delayed" in entry.job and entry.is_wait_over(self._clock):
            entry.end_snooze()

    def _prerequisites(self, entry: _FakeJob) -> Iterator[_FakeJob]:
        """Yield the jobs that may have to run for a job to end."""
        for member in self._groups.get(entry.job.get("group"), [entry]):
            yield from member.family()

    def get(self, job: Job | str) -> Job:
        return self._find(job).job.copy()

    def wait(self, job: Job | str, timeout: float) -> Job:
        entry = self._find(job)
        while "finished_at" not in entry.job and (call := self._lease(self._prerequisites(entry), self.handlers)):
            self._run(call)
        if "finished_at" not in entry.job:
            raise TimeoutError(f"job {entry.job['id']} is still {entry.job['state']}; call drain() first")
        return entry.job.copy()

    def output(self, job: Job | str, timeout: float) -> bytes:
        return self._output_of_ended(self.wait(job, timeout))

    async def output_async(self, job: Job | str, timeout: float) -> bytes:
        return self._output_of_ended(await self.wait_async(job, timeout))

    def outputs(self, jobs: Iterable[Job]) -> list[bytes]:
        return [self._output_of_ended(self.get(job)) for job in jobs]

    def follow(self, job: Job | str, timeout: float) -> Iterator[TextUpdate]:
        yield self._last_update(self.wait(job, timeout))

    async def follow_async(self, job: Job | str, timeout: float) -> AsyncIterator[TextUpdate]:
        yield self._last_update(await self.wait_async(job, timeout))

    def _last_update(self, job: Job) -> TextUpdate:
        emitted = b"" if "purged" in job else self._find(job).emitted
        text = emitted[:_MAX_TEXT].decode(errors="ignore")
        is_whole = 0 < len(emitted) <= _MAX_TEXT and job["state"] != "cancelled"
        return TextUpdate(text, text, restart=False, state=job["state"], ended=True, whole=is_whole)

    def schedules(self) -> list[Schedule]:
        return [schedule.copy() for _, schedule in sorted(self._schedules.items())]

    def run_schedule(self, name: str, owner: str | None) -> Job:
        schedule = self._schedules.get(name)
        if not schedule:
            raise Error(f"no such schedule: {name}", 404, "not_found")
        options: dict[str, Any] = {
            option: value
            for option, value in schedule.items()
            if option in ("label", "args", "priority", "retries", "timeout", "max_backoff")
        }
        options["name"] = f"schedule run {name}"
        if not schedule["overlap"]:
            options["group"] = f"cron:{name}"
        return self.submit(Submission(schedule["kind"], base64.b64decode(schedule["data"]), options))

    def remove_schedule(self, name: str, owner: str | None) -> None:
        if not self._schedules.pop(name, None):
            raise Error(f"no such schedule: {name}", 404, "not_found")

    def ended(self, kind: str | None, after: str | None, follow: bool) -> Iterator[tuple[Job, str]]:
        if kind is not None:
            _check_kind(kind)

        start = int(after) if after and after.isdecimal() else 0
        for number, job in enumerate(self._feed, 1):
            if number > start and kind in (None, job["kind"]):
                yield job.copy(), str(number)

    async def ended_async(self, kind: str | None, after: str | None, follow: bool) -> AsyncIterator[tuple[Job, str]]:
        for entry in self.ended(kind, after, follow):
            yield entry

    def submit(self, submission: Submission) -> Job:
        return self._add(submission, _encode(submission.data).body)

    async def submit_async(self, submission: Submission) -> Job:
        return self.submit(submission)

    def submit_many(self, submissions: Iterable[Submission]) -> list[Job]:
        return _BulkSubmit(submissions, lambda call: self._add(call.submission, call.request.body), None).run()

    def submit_children(self, submissions: Iterable[Submission]) -> list[Job]:
        return [self._add_child(submission) for submission in submissions]

    def _add_child(self, submission: Submission) -> Job:
        options = dict(submission.options)
        parent = self._open_parent(options.pop("parent"))
        key = options.pop("key")
        if key not in parent.children:
            options["priority"] = parent.job["priority"]
            options["label"] = next(iter(parent.job.get("labels", ())), None)
            child = self._find(self.submit(submission._replace(options=_given(options))))
            with self._lock:
                child.job["parent"] = parent.job["id"]
                parent.children[key] = child
        return parent.children[key].job.copy()

    def _add(self, submission: Submission, body: bytes) -> Job:
        _check_submission(submission)
        kind = submission.kind
        options = _options_to_send(submission)
        key = options.get("key") or _new_key()
        job = Job(
            id=str(uuid.uuid4()),
            state="queued",
            kind=kind,
            attempts=0,
            priority=options.get("priority", 0),
            created_at=datetime.now(timezone.utc).isoformat(),
            durability="local",
        )
        if options.get("name"):
            job["name"] = options["name"]
        if options.get("label"):
            job["labels"] = [options["label"]]
        job.update(_check_grouping(options))
        has_delay = _start_delay(options) > 0
        args = options.get("args", [])
        timeout = _parse_delay(options.get("timeout", 0)) or None
        retries = options.get("retries", _DEFAULT_RETRIES)
        if retries:
            job["retries"] = retries
        if _parse_delay(options.get("max_backoff", 0)):
            job["max_backoff"] = options["max_backoff"]
        headers = dict(options.get("headers", {}))
        with self._lock:
            if key not in self._by_key:
                self._check_parent(job)
            entry = self._by_key.setdefault(key, _FakeJob(job, body, args, timeout, retries, has_delay, headers))
            if entry.job is job:
                self._by_id[job["id"]] = entry
                self._unfinished[job["priority"]][job["id"]] = entry
                self._join_group(entry)
                self.submitted.append(submission)
            elif "purged" in entry.job:
                raise Error(f"job {entry.job['id']} has the same key, and was purged", 409, "conflict")
            elif (entry.job["kind"], entry.input, entry.args) != (kind, body, args):
                raise Error(f"job {entry.job['id']} has the same key, but other data", 409, "conflict")
            return entry.job.copy()

    def _check_parent(self, job: Job) -> None:
        """Refuse a job whose submitting handler's own job was purged, or was cancelled and has the same group."""
        entry = self._by_id.get(_current_parent())
        if entry is None:
            return

        parent = entry.job
        if "purged" in parent:
            raise Error(f"job {parent['id']} was purged, so its handler can submit no more jobs", 410, "parent_ended")
        if parent["state"] == "cancelled" and "group" in job and job["group"] == parent.get("group"):
            raise Error(f"job {parent['id']} was cancelled, so it can add no job to its group", 410, "parent_ended")

    def purge(self, job: Job | str) -> Job:
        self._purge_all([job])
        return self._find(job).job.copy()

    def _purge_all(self, jobs: Sequence[Job | str]) -> None:
        with self._lock:
            entries = {entry.job["id"]: entry for job in jobs for entry in self._find(job).family()}
            for entry in reversed(entries.values()):
                self._cancel(entry)
                entry.input = entry.output = b""
                entry.steps.clear()
                entry.answers.clear()
            for job in [entry.job for entry in entries.values()] + [job for job in self._feed if job["id"] in entries]:
                job["purged"] = True
                for name in _PURGED_FIELDS:
                    cast("dict[str, object]", job).pop(name, None)

    def cancel(self, job: Job | str) -> Job:
        self._cancel_all([job])
        return self._find(job).job.copy()

    def _cancel_all(self, jobs: Sequence[Job | str]) -> None:
        """Cancel jobs in one step, so that no other thread can start one that its group held."""
        with self._lock:
            for entry in map(self._find, reversed(jobs)):
                self._cancel(entry)

    def _cancel(self, entry: _FakeJob) -> None:
        if "finished_at" not in entry.job:
            self._end(entry, "cancelled")
            if entry.call:
                entry.call.cancel()

    def retry(self, job: Job | str, options: dict[str, str]) -> Job:
        entry = self._find(job)
        current = entry.job
        with self._lock:
            if "purged" in current:
                raise Error(f"job {current['id']} was purged, and cannot be retried", 409, "not_failed")
            if current["state"] == "failed":
                if refusal := _refuse_retry(entry, options):
                    raise refusal
                if "redo" in options:
                    entry.append_step("retry", "retry", json.dumps(entry.failed_calls(options["redo"])).encode())
                self._reopen(entry)
            elif not entry.was_retried:
                raise Error(f"job {current['id']} is {current['state']}, not failed", 409, "not_failed")
        return current.copy()

    def _reopen(self, entry: _FakeJob) -> None:
        """Queue a failed job again, in its old place in its group."""
        job = entry.job
        job["state"] = "queued"
        del job["error"], job["finished_at"]
        entry.failures = 0
        entry.was_retried = True
        self._unfinished[job["priority"]][job["id"]] = entry
        if "group" in job:
            members = self._groups[job["group"]]
            in_order = [other for other in self._by_id.values() if other is entry or other in members]
            members[:] = sorted(
                in_order, key=lambda other: (other.job["state"] != "leased", "parallel" not in other.job)
            )

    def reschedule(self, job: Job | str, start: dict[str, str]) -> Job:
        _check_options(start)
        entry = self._find(job)
        current = entry.job
        with self._lock:
            if current["state"] != "queued":
                raise Error(f"job {current['id']} is {current['state']}, and cannot be rescheduled", 409, "conflict")
            if refusal := _refuse_reschedule(entry, start, self._is_held(entry)):
                raise refusal
            if _start_delay(start) <= 0:
                entry.end_snooze()
                entry.has_delay = False
                entry.last_error = ""
        return current.copy()

    def matching_jobs(self, params: dict[str, Any]) -> Iterator[Job]:
        if "error_key" in params:
            raise Error("FakeClient does not support the filter error_key; use error")
        if params.get("state", "queued") not in _STATES:
            raise _invalid(f"state: {params['state']!r} is not one of {', '.join(_STATES)}")
        since = _parse_since(params["since"]) if "since" in params else -math.inf
        with self._lock:
            entries = self._by_id.values()
            matches = [entry.job.copy() for entry in entries if _matches_filter(entry, params, self._is_held(entry))]
        return (job for job in matches if datetime.fromisoformat(job["created_at"]).timestamp() >= since)

    def totals(self, params: dict[str, Any]) -> None:
        return None

    def change_matching(
        self, do: str, selection: dict[str, Any] | list[str], dry_run: bool, options: dict[str, str]
    ) -> Action:
        _check_options(options)
        states = {"cancel": ("queued", "leased"), "purge": _STATES, "retry": ("failed",), "reschedule": ("queued",)}[do]
        if isinstance(selection, list):
            ids = set(selection)
            matches = [job for job in self.matching_jobs({}) if job["id"] in ids]
            matched = len(ids)
        elif do == "reschedule" and selection.get("state") not in _DELAYED_STATES:
            raise _invalid("reschedule needs the state retrying, snoozed or scheduled")
        else:
            matches = [job for job in self.matching_jobs(selection) if "state" in selection or job["state"] in states]
            matched = len(matches)

        in_states = [job for job in matches if job["state"] in states and "purged" not in job]
        refusals = [self._refuse_action(do, self._find(job), selection, options) for job in in_states]
        changeable = [job for job, refusal in zip(in_states, refusals) if not refusal]
        why = next((str(refusal) for refusal in refusals if refusal), "")
        if dry_run:
            return Action(matched=matched, changed=0, skipped=0, why=why, would_change=len(changeable))

        if isinstance(selection, list):
            changeable += [job for job in matches if self._is_repeated(do, job)]
        if do == "cancel":
            self._cancel_all(changeable)
        elif do == "purge":
            self._purge_all(changeable)
        elif do == "retry":
            for job in changeable:
                self.retry(job, options)
        else:
            for job in changeable:
                self.reschedule(job, options)

        skipped = matched - len(changeable)
        if skipped and not why:
            other = "unknown" if do == "purge" else f"unknown or not {' or '.join(states)}"
            state = other if isinstance(selection, list) else selection["state"]
            why = f"cannot {do} a job that is {state}"
        return Action(matched=matched, changed=len(changeable), skipped=skipped, why=why, would_change=None)

    def _refuse_action(
        self, do: str, entry: _FakeJob, selection: dict[str, Any] | list[str], options: dict[str, str]
    ) -> Error | None:
        """Return why an action skips a job that is in the right state for it, if it does."""
        if do == "retry":
            return _refuse_retry(entry, options)
        if do == "reschedule":
            return _refuse_reschedule(entry, options, self._is_held(entry))

        job = entry.job
        is_ended_child = "parent" in job and "finished_at" in job
        if do == "purge" and "state" in selection and is_ended_child:
            parent = self._find(job["parent"]).job
            if parent["state"] not in ("completed", "cancelled"):
                return Error(f"job {job['id']} is a child that job {parent['id']} still needs; purge that job")
        return None

    def _is_repeated(self, do: str, job: Job) -> bool:
        """Report whether an action was already applied to a job. In a list, a node counts such a job as changed."""
        if do == "purge":
            return "purged" in job
        if do == "retry":
            return job["state"] != "failed" and self._find(job).was_retried
        return do == "cancel" and job["state"] == "cancelled"

    def _join_group(self, entry: _FakeJob) -> None:
        job = entry.job
        if "group" not in job:
            return
        members = self._groups.setdefault(job["group"], [])
        if "unique" in job:
            waiting = [other for other in members if other.has_delay or self._is_held(other)]
            for other in waiting:
                if "unique" in other.job and other.job["kind"] == job["kind"] and other.job["attempts"] == 0:
                    self._end(other, "cancelled")
        members.insert(0 if "parallel" in job else len(members), entry)

    def _is_held(self, entry: _FakeJob) -> bool:
        members = self._groups.get(entry.job.get("group"))
        return bool(members and members[0] is not entry and "parallel" not in entry.job)

    def put_schedule(self, name: str, spec: dict[str, Any], owner: str | None) -> Schedule:
        _check_schedule(name, spec)
        self._schedules[name] = cast(Schedule, {"name": name, **spec, "next": []})
        return self._schedules[name].copy()

    def change_limit(self, kind: str, changes: dict[str, Any]) -> dict[str, Any]:
        _check_limit(kind, changes)
        self._limits.setdefault(kind, {}).update(changes)
        return self._limits[kind]

    def _output_of_ended(self, job: Job) -> bytes:
        if job["state"] != "completed":
            raise JobFailed(job)
        if "purged" in job:
            raise Error(f"job {job['id']} was purged", 409, "not_completed")
        return self._find(job).output

    async def drain_async(self) -> None:
        for call in self._due_calls(self.handlers):
            await self._run_on_loop(call)

    async def _run_on_loop(self, call: _Call) -> None:
        import asyncio

        task = asyncio.create_task(call.run())  # run would take our cancellation for the handler's failure
        if cancellation := await _wait_or_abort(task, call.cancel, _UNWIND_TIMEOUT):
            self._finish(call, Snooze())
            raise cancellation
        self._finish(call, task.result())

    async def run_async(self, function: Callable[[], _Result]) -> _Result:
        return function()  # so that submitted has the order of the calls

    async def run_steps_async(self, function: Callable[[], _Result]) -> _Result:
        return function()

    async def wait_async(self, job: Job | str, timeout: float) -> Job:
        """Run the handlers on the caller's loop. The timeout applies to those that others run."""
        import asyncio

        deadline = time.monotonic() + timeout
        entry = self._find(job)
        while "finished_at" not in entry.job:
            if call := self._lease(self._prerequisites(entry), self.handlers):
                task = asyncio.create_task(self._run_on_loop(call))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
                await asyncio.shield(task)  # cancelling a wait leaves the job alone
            elif time.monotonic() < deadline and self._is_running_for(entry):
                await asyncio.sleep(_FAKE_POLL)
            else:
                break
        return self.wait(job, timeout)

    def _is_running_for(self, entry: _FakeJob) -> bool:
        with self._lock:
            return any(other.call for other in self._prerequisites(entry))

    def request(self, method: str, path: str) -> bytes:
        raise Error(f"FakeClient does not support {method} {path}")

    def _find(self, job: Job | str) -> _FakeJob:
        job_id = job if isinstance(job, str) else job["id"]
        if job_id not in self._by_id:
            raise Error(f"no such job: {job_id}", 404, "not_found")
        return self._by_id[job_id]

    def _by_priority(self) -> Iterator[_FakeJob]:
        for entries in reversed(self._unfinished):
            yield from entries.values()

    def _due_calls(self, handlers: Mapping[str, Handler]) -> Iterator[_Call]:
        with self._lock:
            for entry in self._by_priority():
                if not entry.wait:
                    entry.end_snooze()
        while call := self._lease(self._by_priority(), handlers):
            yield call

    def _lease(self, entries: Iterable[_FakeJob], handlers: Mapping[str, Handler]) -> _Call | None:
        """Begin an attempt of the first job that is due and has a handler."""
        with self._lock:
            self._stoppers = [job for job in self._stoppers if "delayed" in job]
            kinds = handlers.keys() - {job["kind"] for job in self._stoppers}
            due = (entry for entry in entries if _is_due(entry.job) and not self._is_held(entry))
            entry = next((entry for entry in due if entry.job["kind"] in kinds), None)
            if entry is None:
                return None
            job = entry.job
            job["state"] = "leased"
            job["attempts"] += 1
            entry.last_error = ""
            attempt = Attempt(
                id=job["id"],
                kind=job["kind"],
                name=job.get("name", ""),
                attempt=job["attempts"],
                args=list(entry.args),
                timeout=entry.timeout,
                input=entry.input,
                retries_left=entry.retries - entry.failures,
                group=job.get("group", ""),
                label=job.get("labels", [""])[0],
                headers=dict(entry.headers),
            )
            attempt._new_steps = partial(_Steps, self, lambda: False)
            entry.call = _Call(handlers[job["kind"]], attempt)
            return entry.call

    def _run(self, call: _Call) -> None:
        """Run a handler in this thread, but a coroutine in another, since this one may be running a loop."""
        outcome = call.start()
        if isinstance(outcome, Awaitable):
            with self._lock:
                runner = self._idle_runners.pop() if self._idle_runners else _ThreadRunner()
            outcome = _call_in_thread(partial(runner.finish, call, outcome)).result()
            with self._lock:
                self._idle_runners.append(runner)
        if isinstance(outcome, KeyboardInterrupt):
            raise outcome
        self._finish(call, outcome)

    def _finish(self, call: _Call, outcome: _Outcome) -> None:
        entry = self._find(call.job.id)
        job = entry.job
        report = {}
        if isinstance(outcome, BaseException):
            report = _reject_invalid_delay(_failure_report(outcome))
            call.log_failure(report, outcome)
            _drop_tracebacks(outcome)
        with self._lock:
            entry.call = None
            entry.emitted = bytes(call.job._emitted)
            if job["state"] == "cancelled":
                return
            job["state"] = "queued"
            if isinstance(outcome, _Content):
                entry.output = outcome.body
                job["output_bytes"] = len(outcome.body)
                job["output_type"] = outcome.media_type
                self._end(entry, "completed")
                self._snoozers[job["kind"]] = _RecentSnoozers(completed=job)
            elif isinstance(outcome, _StepRetry) and report.get("back"):
                pass  # it is due at once, as any retry is
            elif report.get("back"):
                job["delayed"] = "snoozed"
                if _snoozes_kind(outcome):
                    self._snooze_kind(job)
                entry.show_wait(self._clock)
                self._wake(entry)
            elif report["final"] or entry.failures == entry.retries:
                job["error"] = report["error"]
                self._end(entry, "failed")
            else:
                entry.failures += 1
                entry.last_error = report["error"]

    def _snooze_kind(self, job: Job) -> None:
        """Apply a job's request to snooze its kind."""
        if self._snoozers.setdefault(job["kind"], _RecentSnoozers()).add(job):
            self._stoppers.append(job)

        if job["attempts"] > 1:  # it returns to the back of its priority
            entries = self._unfinished[job["priority"]]
            entries[job["id"]] = entries.pop(job["id"])

    def _end(self, entry: _FakeJob, state: Literal["completed", "failed", "cancelled"]) -> None:
        job = entry.job
        job["state"] = state
        job["finished_at"] = datetime.now(timezone.utc).isoformat()
        entry.end_snooze()
        del self._unfinished[job["priority"]][job["id"]]
        if "group" in job:
            self._groups[job["group"]].remove(entry)
        self._feed.append(job.copy())

        if state != "failed":  # a retry needs the children
            for child in entry.children.values():
                self._cancel(child)
        if "parent" in job:
            self._wake(self._by_id[job["parent"]])
