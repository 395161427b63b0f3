"""Runs the task that a job names."""

import json
import logging
from typing import Any, NoReturn

import workmanager
from asgiref.sync import ThreadSensitiveContext, iscoroutinefunction, sync_to_async
from django import db
from django.tasks import TaskContext, TaskResultStatus
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from . import errors
from .backend import Backend, pad_workers, parse_call, update

log = logging.getLogger("workmanager")


def handle(backend: Backend, worker_id: str, job: workmanager.Attempt) -> object:
    """Return a job's output, or for an async task a coroutine, which the client runs on the slot's event loop."""
    try:
        execution = _Execution(backend, worker_id, job)
    except InvalidTask as error:
        raise errors.wrap(error, permanent=True) from error
    if iscoroutinefunction(execution.result.task.func):
        return execution.run_async()
    return execution.run()


class _Execution:
    """One attempt of a task. It treats database connections as Django does around a request."""

    def __init__(self, backend: Backend, worker_id: str, job: workmanager.Attempt) -> None:
        self._backend = backend
        self._worker_id = worker_id
        self._job = job
        self._call = parse_call(job.input)
        self.result = backend.new_result(job.id, job.kind, self._call)

    def run(self) -> dict[str, Any]:
        try:
            self._start()
            value = self._call_function()
        except BaseException as error:
            self._fail(error)
        else:
            return self._succeed(value)
        finally:
            db.close_old_connections()

    async def run_async(self) -> dict[str, Any]:
        # The context gives the task's synchronous calls a thread, whose connections must not outlive it.
        async with ThreadSensitiveContext():
            try:
                await sync_to_async(self._start)()
                value = await self._call_function()
            except BaseException as error:
                await sync_to_async(self._fail)(error)
            else:
                return await sync_to_async(self._succeed)(value)
            finally:
                await sync_to_async(db.connections.close_all)()

    def _start(self) -> None:
        db.reset_queries()
        db.close_old_connections()
        if self._job.attempt > 1:
            try:
                self._backend.load_attempts(self.result, self._backend.client.get(self._job.id))
            except workmanager.Error as error:
                log.warning("job %s: cannot read the earlier attempts: %s", self._job.id, error)
        now = timezone.now()
        update(
            self.result,
            status=TaskResultStatus.RUNNING,
            started_at=self.result.started_at or now,
            last_attempted_at=now,
            worker_ids=pad_workers([*self.result.worker_ids, self._worker_id], self._job.attempt),
        )
        task_started.send_robust(type(self._backend), task_result=self.result)

    def _call_function(self) -> Any:
        task = self.result.task
        context = [TaskContext(task_result=self.result)] if task.takes_context else []
        return task.func(*context, *self.result.args, **self.result.kwargs)

    def _succeed(self, value: object) -> dict[str, Any]:
        try:
            value = normalize_json(value)
            json.dumps(value, allow_nan=False)
        except Exception as error:
            error.add_note("The task's return value cannot be encoded as JSON.")
            self._fail(error, permanent=True)  # a retry would repeat the task's side effects
        update(self.result, _return_value=value)
        self._finish(TaskResultStatus.SUCCESSFUL)
        return {**self._call, "return_value": value}

    def _fail(self, error: BaseException, *, permanent: bool = False) -> NoReturn:
        if isinstance(error, workmanager.Snooze):
            raise error
        self.result.errors.append(errors.describe(error))
        self._finish(TaskResultStatus.FAILED)
        raise errors.wrap(error, permanent=permanent) from error

    def _finish(self, status: TaskResultStatus) -> None:
        update(self.result, status=status, finished_at=timezone.now())
        task_finished.send_robust(type(self._backend), task_result=self.result)
