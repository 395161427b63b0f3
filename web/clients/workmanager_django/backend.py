"""Enqueues tasks as jobs, and reads jobs as results.

A job's input is a call: a JSON object with the task's path, arguments and options. A node deletes the
input of a completed job, so the output is the call again, with the member "return_value".

A node compares the inputs of jobs with the same key, and those of a schedule that is set again. So
these calls are canonical: they contain no time, and the members of their objects are sorted.
"""

import bisect
import contextlib
import dataclasses
import json
import logging
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, NoReturn, cast

import workmanager
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.utils import timezone
from django.utils.module_loading import import_string

from . import commits, errors, ids, options, private, registry
from .compat import (
    SUCCESSFUL,
    TASK_MAX_PRIORITY,
    TASK_MIN_PRIORITY,
    BaseTaskBackend,
    InvalidTask,
    InvalidTaskBackend,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    normalize_json,
    result_fields,
    task_backends,
    task_enqueued,
)

log = logging.getLogger("workmanager")

_CLIENT_OPTIONS = ("nodes", "token", "ca", "retry_for")
_JOB_OPTIONS = ("retries", "timeout", "max_backoff")
_SUBMIT_OPTIONS = (*_JOB_OPTIONS, "ack")
_KIND_PREFIX = "django."
_QUEUE_NAME = re.compile(r"[A-Za-z0-9._+-]{1,56}")
_JOB_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

# The lowest task priorities that get the job priorities 1 to 9. The steps are finest around the default.
_PRIORITY_STEPS = (-49, -9, -1, 0, 1, 2, 10, 50, 100)

_STATUSES = {
    "queued": TaskResultStatus.READY,
    "leased": TaskResultStatus.RUNNING,
    "completed": SUCCESSFUL,
    "failed": TaskResultStatus.FAILED,
    "cancelled": TaskResultStatus.FAILED,
}

# Django creates a backend for each thread and each ASGI request, so shared state is global.
_clients: dict[str, workmanager.Client] = {}  # by options
_headers = private.HeaderSource(lambda: _call_headers_setting())


class Backend(BaseTaskBackend):
    """A task backend that stores the tasks of the queue NAME as jobs of the kind django.NAME."""

    task_class = options.Task
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        self.options = {"retries": 0, "enqueue_on_commit": False, **self.options}
        known = (*_CLIENT_OPTIONS, *_SUBMIT_OPTIONS, "enqueue_on_commit")
        for name in self.options:
            if name not in known:
                raise InvalidTaskBackend(f"TASKS[{alias!r}]: unknown option {name!r}; options: {', '.join(known)}")
        on_commit = self.options["enqueue_on_commit"]
        if not isinstance(on_commit, bool):
            raise InvalidTaskBackend(f"TASKS[{alias!r}]: enqueue_on_commit: {on_commit!r} is not True or False")
        self._misplaced_options = [name for name in known if name in params]

    @property
    def client(self) -> workmanager.Client:
        """The client for this backend's nodes."""
        arguments = self._select_options(_CLIENT_OPTIONS)
        key = repr(arguments)
        return _clients.get(key) or _clients.setdefault(key, workmanager.Client(**arguments))

    def accepts_queue(self, queue_name: str) -> bool:
        """Report whether tasks of this alias may use a queue."""
        return not self.queues or queue_name in self.queues

    def check(self, **kwargs: object) -> list[checks.CheckMessage]:
        """Report invalid settings, as errors only if every enqueue would fail. It makes no request."""
        messages = self._check_queues()
        for validate in self._validate_submit_options, self._validate_client:
            try:
                validate()
            except Exception as error:  # a setting may have any type
                message = f"TASKS[{self.alias!r}]: {error}"
                if isinstance(error.__cause__ or error, OSError):  # an image build may lack the CA and token files
                    messages.append(checks.Warning(message, id="workmanager.W001"))
                else:
                    messages.append(checks.Error(message, id="workmanager.E001"))
        for name in self._misplaced_options:
            message = f"TASKS[{self.alias!r}]: {name!r} is ignored; move it into OPTIONS"
            messages.append(checks.Warning(message, id="workmanager.W002"))
        return messages

    def validate_task(self, task: Task) -> None:
        """Check a task and record it as declared. Django calls this for every new Task object."""
        super().validate_task(resolve_run_after(task))
        kind_of(task.queue_name)
        if task.name == "<lambda>":
            raise InvalidTask("a task function needs a name; use def instead of lambda")
        registry.declare(task)

    def enqueue(self, task: Task, args: Sequence[object], kwargs: Mapping[str, object]) -> TaskResult:
        self.validate_task(task)
        task = resolve_run_after(task)
        run_at = task.run_after.astimezone(UTC).isoformat() if task.run_after else None
        task_options = options.given(task)
        kind, call, job_options = self.new_submission(task, args, kwargs)
        if "key" in task_options:
            call = sort_members(call)
        else:
            call.update(run_after=run_at, enqueued_at=datetime.now(UTC).isoformat())
        job_options.update(
            task_options, name=task.module_path, run_at=run_at, ack=self.options.get("ack"), headers=_headers.collect()
        )
        if self.options["enqueue_on_commit"] and transaction.get_connection().in_atomic_block:
            return self._submit_on_commit(kind, call, job_options)
        job = self.client.submit(kind, call, **job_options)
        result = self.new_result(job["id"], job["kind"], {"enqueued_at": job["created_at"], **call})
        task_enqueued.send(type(self), task_result=result)
        return result

    def new_submission(
        self, task: Task, args: Sequence[object], kwargs: Mapping[str, object]
    ) -> workmanager.Submission:
        """Return the kind, the call without times, and the options that a job and a schedule have in common."""
        registry.reject_hidden(task)
        call = {
            "task": task.module_path,
            "args": normalize_json(args),
            "kwargs": normalize_json(kwargs),
            "priority": task.priority,
            "backend": self.alias,
        }
        job_options = self._select_options(_JOB_OPTIONS)
        job_options["priority"] = bisect.bisect_right(_PRIORITY_STEPS, task.priority)
        return workmanager.Submission(kind_of(task.queue_name), call, job_options)

    def get_result(self, result_id: str) -> TaskResult:
        if not _JOB_ID.fullmatch(str(result_id)):
            raise TaskResultDoesNotExist(f"invalid result ID {result_id!r}")
        try:
            job, call = self._read_call(str(result_id))
            result = self.new_result(job["id"], job["kind"], call)
            self.load_attempts(result, job)
        except InvalidTask as error:
            raise TaskResultDoesNotExist(f"job {result_id}: {error}") from error
        except workmanager.Error as error:
            if error.code in ("not_found", "not_completed"):  # the latter if the call has expired
                raise TaskResultDoesNotExist(str(error)) from error
            raise
        update(
            result,
            status=_STATUSES[job["state"]],
            finished_at=_parse_time(job.get("finished_at")),
            _return_value=call.get("return_value"),
        )
        return result

    def save_metadata(self, result_id: str, metadata: Mapping[str, object]) -> NoReturn:
        """Refuse the metadata of the backport django_tasks."""
        raise NotImplementedError("workmanager_django does not store metadata; return it, or save it in a model")

    def new_result(self, job_id: str, kind: str, call: Mapping[str, Any]) -> TaskResult:
        """Return the result of a valid call that has not started. Raise InvalidTask if its task is unknown."""
        declared = registry.find(call["task"])
        queue_name = queue_of(kind)
        task = dataclasses.replace(
            declared,
            backend=self._select_alias(call.get("backend", self.alias), queue_name),
            queue_name=queue_name,
            priority=call.get("priority", 0),
            run_after=_parse_time(call.get("run_after")),
            **options.defaults(declared),  # a module's attribute may be the result of Task.using
        )
        return TaskResult(
            task=task,
            id=job_id,
            status=TaskResultStatus.READY,
            enqueued_at=_parse_time(call.get("enqueued_at")),
            started_at=None,
            finished_at=None,
            last_attempted_at=None,
            args=call["args"],
            kwargs=call["kwargs"],
            backend=task.backend,
            errors=[],
            worker_ids=[],
            **result_fields(),
        )

    def load_attempts(self, result: TaskResult, job: Mapping[str, Any]) -> None:
        """Set a result's enqueue and start times, and the workers and errors of its finished attempts."""
        update(result, enqueued_at=result.enqueued_at or _parse_time(job["created_at"]))
        tries = job.get("tries", [])
        starts = [_parse_time(attempt["at"]) for attempt in tries]
        finished = job["attempts"]
        if job["state"] == "leased":
            starts.append(timezone.now() - timedelta(seconds=job.get("run_seconds", 0)))
            finished -= 1
        if starts:
            update(result, started_at=starts[0], last_attempted_at=starts[-1])
        workers = [attempt.get("worker", "") for attempt in tries]
        update(result, worker_ids=pad_workers(workers, finished), errors=self._read_errors(job))

    def _submit_on_commit(self, kind: str, call: dict[str, Any], job_options: dict[str, Any]) -> TaskResult:
        """Validate a job now, and submit it after the commit. The result's ID is "" while it is unknown."""
        client = self.client
        private.check_submission(kind, call, **job_options)
        key = None
        if not job_options.get("unique"):  # a unique job takes no key
            key = job_options.setdefault("key", private.new_key())
        commit = commits.current()
        result = self.new_result(commit.predict_id(client, key) if key else "", kind, call)
        submission = workmanager.Submission(kind, call, job_options)

        def submit() -> None:
            try:
                job = commit.submit(client, self._select_options(_CLIENT_OPTIONS), submission)
            except Exception:  # Django would skip the later callbacks, and fail a request that has committed
                message = f"{kind} task %s is lost: cannot submit it after the commit (ID %r)"
                log.exception(message, call["task"], result.id)
                return
            if key:
                ids.verify(client, result.id, job)
            update(result, id=job["id"], enqueued_at=result.enqueued_at or _parse_time(job["created_at"]))
            task_enqueued.send_robust(type(self), task_result=result)

        commit.add_callback(submit)
        return result

    def _read_errors(self, job: Mapping[str, Any]) -> list[errors.TaskError]:
        messages = [attempt["error"] for attempt in job.get("tries", []) if "error" in attempt]
        stderr = private.download(self.client, job["id"], "stderr") if messages else b""
        if job["state"] == "cancelled":
            messages.append("the job was cancelled")
        elif job["state"] == "failed" and job["error"] not in messages:
            messages.append(job["error"])
        return errors.parse(messages, stderr.decode(errors="replace"))

    def _read_call(self, job_id: str) -> tuple[workmanager.Job, dict[str, Any]]:
        job = self.client.get(job_id)
        if not job.get("kind", "").startswith(_KIND_PREFIX):
            raise InvalidTask("not a Django task")
        if job["state"] not in ("completed", "cancelled"):
            try:
                return job, parse_call(private.download(self.client, job_id, "input"))
            except workmanager.Error as error:
                if error.code != "not_completed":
                    raise
            job = self.client.get(job_id)  # it may have ended between the two requests
        if job["state"] == "cancelled":  # it has neither input nor output
            # The name of a schedule's job is not its task's path, so such a job has no result.
            return job, {"task": job.get("name", ""), "args": [], "kwargs": {}}
        return job, parse_call(private.download(self.client, job_id, "output"))

    def _select_alias(self, alias: str, queue_name: str) -> str:
        """Return the alias of a call if these settings have it for the queue, and otherwise this backend's."""
        with contextlib.suppress(InvalidTaskBackend):
            backend = task_backends[alias]
            if isinstance(backend, Backend) and backend.accepts_queue(queue_name):
                return alias
        return cast(str, self.alias)

    def _check_queues(self) -> list[checks.CheckMessage]:
        problems = []
        for queue_name in sorted(self.queues, key=str):
            try:
                kind_of(queue_name)
            except (InvalidTask, TypeError) as error:
                problems.append(f"TASKS[{self.alias!r}]: {error}")
        if len(problems) == len(self.queues):
            return [checks.Error(problem, id="workmanager.E001") for problem in problems]
        return [checks.Warning(problem, id="workmanager.W003") for problem in problems]

    def _validate_submit_options(self) -> None:
        private.check_submission("check", **self._select_options(_SUBMIT_OPTIONS))

    def _validate_client(self) -> None:
        private.check_token(workmanager.Client(**self._select_options(_CLIENT_OPTIONS)))

    def _select_options(self, names: Sequence[str]) -> dict[str, Any]:
        return {name: self.options[name] for name in names if name in self.options}


def check_functions(**kwargs: object) -> list[checks.CheckMessage]:
    """The system check of the settings that name a function."""
    messages: list[checks.CheckMessage] = []
    for name in "WORKMANAGER_HEADERS", "WORKMANAGER_TASK_CONTEXT":
        try:
            load_function(name)
        except ImproperlyConfigured as error:
            messages.append(checks.Warning(str(error), id="workmanager.W004"))
    return messages


checks.register(check_functions)


def load_function(setting: str) -> Callable[..., Any] | None:
    """Return the function that a setting has or names, if it is set. Raise ImproperlyConfigured if it is invalid."""
    value = getattr(settings, setting, None)
    if value is None:
        return None
    try:
        function: object = import_string(value) if isinstance(value, str) else value
    except Exception as error:  # a module may raise anything
        raise ImproperlyConfigured(f"{setting}: cannot import {value!r}: {error}") from error
    if not callable(function):
        raise ImproperlyConfigured(f"{setting} must be a function or its dotted path, not a {type(function).__name__}")
    return function


def kind_of(queue_name: str) -> str:
    """Return the kind of a queue's jobs, or raise InvalidTask."""
    if not _QUEUE_NAME.fullmatch(queue_name):
        raise InvalidTask(f"invalid queue name {queue_name!r}; use 1 to 56 of A-Z a-z 0-9 . _ + -")
    return _KIND_PREFIX + queue_name


def queue_of(kind: str) -> str:
    """Return the queue of a kind that kind_of has returned."""
    return kind.removeprefix(_KIND_PREFIX)


def parse_call(data: bytes) -> dict[str, Any]:
    """Decode a job's input or output. Raise InvalidTask if it is malformed, whatever tasks are declared."""
    try:
        call: dict[str, Any] = json.loads(data)
        match call:
            case {"task": str(), "args": list(), "kwargs": dict()}:
                _validate_optional_members(call)
                return call
    except (TypeError, ValueError) as error:
        raise InvalidTask(f"invalid task call: {error}") from error
    raise InvalidTask('invalid task call; example: {"task": "shop.tasks.add", "args": [1, 2], "kwargs": {}}')


def sort_members(call: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of a call whose objects are sorted by key, at every depth."""
    text = json.dumps(call)  # turns all keys into strings, which makes them comparable
    return cast(dict[str, Any], json.loads(text, object_hook=lambda members: dict(sorted(members.items()))))


def resolve_run_after(task: Task) -> Task:
    """Turn a relative run_after into a time. Django documents a timedelta, but its validation fails on one."""
    if isinstance(task.run_after, timedelta):
        return task.using(run_after=timezone.now() + task.run_after)
    if not isinstance(task.run_after, datetime | None):  # Django checks nothing without USE_TZ
        raise InvalidTask(f"run_after: {task.run_after!r} is not a datetime or a timedelta")
    return task


def pad_workers(workers: list[str], attempts: int) -> list[str]:
    """Prepend "" for each attempt that the node has no record of, because Django counts attempts by workers."""
    return [""] * (attempts - len(workers)) + workers


def update(result: TaskResult, **fields: object) -> None:
    """Set fields of a frozen result, as Django's own backends do."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def _call_headers_setting() -> Any:
    function = load_function("WORKMANAGER_HEADERS")
    return function() if function else None


def _validate_optional_members(call: Mapping[str, Any]) -> None:
    """Raise TypeError or ValueError if a call's priority, alias or times are invalid."""
    if call.get("priority", 0) not in range(TASK_MIN_PRIORITY, TASK_MAX_PRIORITY + 1):
        raise ValueError(f"priority must be a whole number from {TASK_MIN_PRIORITY} to {TASK_MAX_PRIORITY}")
    if not isinstance(call.get("backend", ""), str):
        raise TypeError("backend must be a string")
    _parse_time(call.get("enqueued_at"))
    run_after = _parse_time(call.get("run_after"))
    if settings.USE_TZ and run_after and timezone.is_naive(run_after):
        raise ValueError("run_after must have a time zone")


def _parse_time(text: str | None) -> datetime | None:
    """Return a time that is comparable with timezone.now()."""
    if text is None:
        return None
    time = datetime.fromisoformat(text)
    return time if settings.USE_TZ else time.astimezone().replace(tzinfo=None)
