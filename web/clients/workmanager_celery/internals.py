"""Every use of a name that Celery does not document. A worker checks these names when it starts."""

from __future__ import annotations

import enum
import logging
import sys
import time
from collections import ChainMap
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from contextvars import copy_context
from functools import partial
from types import FrameType
from typing import Any, NamedTuple

import kombu
from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import Celery, _state, group, signals, states
from celery.concurrency import prefork
from celery.exceptions import Ignore, Reject, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from celery.result import AsyncResult
from celery.utils import objects
from celery.worker import control, pidbox, state
from celery.worker.request import Request

from . import private
from .loop import Loop

log = logging.getLogger("workmanager.celery")

_WAKE_INTERVAL = 0.5  # seconds; Celery notices a stop only when its loop wakes
_HANDOVER_TIMEOUT = 5  # seconds
_MAX_LOST_ATTEMPTS = 10  # MaxLostAttempts in jobs/attempts.go

_STATE_NAMES = "reserved_requests revoked should_stop should_terminate task_ready"
_REQUEST_NAMES = """_already_revoked _announce_revoked _apply_result _context acknowledged args cancel kwargs message
    on_failure on_reject on_success on_timeout revoked send_event store_errors task terminate time_limits time_start"""
_WORKER_NAMES = "app hostname signal_consumer_close start"
_BUILT_WORKER_NAMES = """consumer.add_task_queue consumer.cancel_task_queue consumer.loop consumer.on_task_request
    consumer.steps hub pool.active pool.is_green pool.limit prefetch_multiplier soft_time_limit time_limit"""

Command = Callable[..., Any]
"""The handler of a remote control command."""


def missing_names(worker: Any) -> list[str]:
    """Return the names that this version of Celery lacks, of those that exist at worker_init."""
    return [
        *_missing("celery._state", _state, "_get_active_apps"),
        *_missing("celery.worker.state", state, _STATE_NAMES),
        *_missing("celery.worker.control", control, "Panel.data"),
        *_missing("celery.worker.pidbox", pidbox, "Pidbox gPidbox"),
        *_missing("Request", Request, _REQUEST_NAMES),
        *_missing("WorkController", worker, _WORKER_NAMES),
    ]


def _missing(label: str, owner: object, paths: str) -> list[str]:
    return [f"{label}.{path}" for path in paths.split() if not _has_path(owner, path)]


def _has_path(owner: object, path: str) -> bool:
    name, _, rest = path.partition(".")
    return hasattr(owner, name) and (not rest or _has_path(getattr(owner, name), rest))


def connected_apps() -> list[Celery]:
    """Return the applications of this process that have used a broker. Others may not be configured yet."""
    return [app for app in _state._get_active_apps() if "amqp" in vars(app)]


def wrap_groups(wrapper: Callable[[Callable[[str], bool]], AbstractContextManager[None]]) -> None:
    """Publish each group inside wrapper, which gets _may_defer for that group. With other internals, do nothing.

    A process's first group imports this package from within group._apply_tasks, too late to replace that method.
    So this wraps the context in which the method holds its producer, and which it has yet to enter.
    """
    code = getattr(getattr(group, "_apply_tasks", None), "__code__", None)
    has_names = _has_path(objects, "FallbackContext.__enter__") and _has_path(signals, "task_sent.receivers")
    if code is None or not has_names:
        return
    original_enter, original_exit = objects.FallbackContext.__enter__, objects.FallbackContext.__exit__

    def enter(context: Any) -> Any:
        producer = original_enter(context)
        caller = sys._getframe(1)
        if caller.f_code is code:
            with ExitStack() as stack:
                stack.push(partial(original_exit, context))
                stack.enter_context(wrapper(partial(_may_defer, caller)))
                context.workmanager_stack = stack.pop_all()
        return producer

    def leave(context: Any, *exc_info: Any) -> Any:
        stack = vars(context).pop("workmanager_stack", None)
        return stack.__exit__(*exc_info) if stack else original_exit(context, *exc_info)

    objects.FallbackContext.__exit__ = leave
    objects.FallbackContext.__enter__ = enter


def _may_defer(apply_tasks: FrameType, task_id: str) -> bool:
    """Report whether the group itself is publishing the task, and no receiver expects to find it stored."""
    if signals.after_task_publish.receivers or signals.task_sent.receivers:
        return False
    result = apply_tasks.f_locals.get("res")
    while isinstance(result, AsyncResult):
        if result.id == task_id:
            return True
        result = result.parent  # a chain publishes its first step
    return False


def tag_of(context: Any) -> str | None:
    """Return the delivery tag of the request that task_revoked passes."""
    properties = getattr(context, "properties", None) or {}
    return properties.get("delivery_tag")


def result_zone(backend: Any) -> Any:
    """Return the zone of the time that Celery passes to a backend: the application's, but UTC in Celery 5.4."""
    return backend._get_result_meta(None, states.REVOKED, None, None, format_date=False)["date_done"].tzinfo


def revoke_in_memory(command: str, mailbox_state: Any, /, **arguments: Any) -> Any:
    """Run Celery's handler of revoke or terminate, without its write of REVOKED for each ID."""
    backend = _Overlay(mailbox_state.app.backend, mark_as_revoked=lambda *_, **__: None)
    app = _Overlay(mailbox_state.app, backend=backend)
    return control.Panel.data[command](_Overlay(mailbox_state, app=app), **arguments)


class _Overlay:
    """An object with some attributes replaced."""

    def __init__(self, base: object, **attributes: object) -> None:
        self._base = base
        vars(self).update(attributes)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._base, name)


class Controller:
    """Celery's WorkController. It builds its consumer, pool and hub between worker_init and its start."""

    def __init__(self, worker: Any) -> None:
        self._worker = worker
        self.app: Celery = worker.app
        self.hostname: str = worker.hostname

    def queues(self) -> dict[str, kombu.Queue]:
        """Return the queues that the worker consumes at its start, by name."""
        return dict(self.app.amqp.queues.consume_from)

    def active_queues(self) -> list[str]:
        """Return the names of the queues that the running worker consumes."""
        return [queue.name for queue in self._worker.consumer.task_consumer.queues]

    def add_queue(self, *args: Any, **options: Any) -> None:
        self._worker.consumer.add_task_queue(*args, **options)

    def cancel_queue(self, queue: str) -> None:
        self._worker.consumer.cancel_task_queue(queue)

    def wrap_queue_changes(self, wrapper: Callable[..., None]) -> None:
        """Call wrapper to add or cancel a queue, with Celery's function and its arguments."""
        consumer = self._worker.consumer
        consumer.add_task_queue = partial(wrapper, consumer.add_task_queue)
        consumer.cancel_task_queue = partial(wrapper, consumer.cancel_task_queue)

    def set_commands(self, overrides: dict[str, Command]) -> None:
        """Run remote control commands on Celery's loop, and prefer these handlers to Celery's."""
        consumer = self._worker.consumer
        for step in consumer.steps:
            box = getattr(step, "box", None)
            if isinstance(box, pidbox.gPidbox):  # it reads in a greenlet of its own
                step.box = box = pidbox.Pidbox(consumer)
                step.start, step.stop, step.shutdown = box.start, box.stop, box.shutdown
            if isinstance(box, pidbox.Pidbox):
                box.node.handlers = ChainMap(overrides, control.Panel.data)

    def is_consumer(self, sender: Any) -> bool:
        return sender is self._worker.consumer

    def add_revoked(self, task_id: str) -> None:
        state.revoked.add(task_id)

    def is_revoked(self, task_id: str) -> bool:
        return task_id in state.revoked

    def missing_built_names(self) -> list[str]:
        """Like missing_names, for the parts that the worker has at its start."""
        return _missing("WorkController", self._worker, _BUILT_WORKER_NAMES)

    def pool_size(self) -> int:
        """Return how many tasks can run at once. Remote control commands change it."""
        pool = self._worker.pool
        if autoscaler := getattr(self._worker, "autoscaler", None):
            return int(autoscaler.max_concurrency)
        return int(pool._pool.size if pool.is_green else pool.num_processes)  # gevent counts only busy ones

    def is_prefork(self) -> bool:
        return isinstance(self._worker.pool, prefork.TaskPool)

    def has_hard_limits(self) -> bool:
        """Report whether the pool ends a task at its hard time limit."""
        return self.is_prefork() or type(self._worker.pool).__module__ == "celery.concurrency.gevent"

    def may_lease_ahead(self) -> bool:
        """Report whether the pool and the settings allow prefetching. A multiplier of 0 means no limit."""
        # worker_disable_prefetch applies here, although Celery 5.6 logs that it ignores the setting for this broker.
        is_disabled = self._worker.prefetch_multiplier == 1 or self.app.conf.get("worker_disable_prefetch")
        return self.is_prefork() and not is_disabled

    def wrap_start(self, wrapper: Callable[[Callable[[], None]], None]) -> None:
        """Call wrapper instead of the worker's start, which it gets. That returns when the worker has stopped."""
        self._worker.start = partial(wrapper, self._worker.start)

    def before_stop(self, function: Callable[[], None]) -> None:
        """Call function at a warm or cold stop, before Celery closes its consumer."""
        original = self._worker.signal_consumer_close

        def close() -> None:
            try:
                function()
            finally:
                original()

        self._worker.signal_consumer_close = close

    def set_gate(self, admit: Callable[[TaskRequest, Callable[[], None]], None]) -> None:
        """Pass each task to admit after its eta and rate limit, with a function that gives it to the pool."""
        consumer = self._worker.consumer
        run = consumer.on_task_request
        consumer.on_task_request = lambda request: admit(TaskRequest(request, self), partial(run, request))

    def serve(self, loop: Loop) -> None:
        """Run the loop's calls in Celery's event loop. A green pool has none, and calls drain_events instead."""
        hub, consumer = self._worker.hub, self._worker.consumer
        original = consumer.loop

        def run(*args: Any) -> None:
            hub.add_reader(loop.fileno(), loop.run_pending)
            # The timer must do nothing, since another thread fires the timers during a warm stop.
            hub.call_repeatedly(_WAKE_INTERVAL, lambda: None)
            original(*args)

        if hub is not None:
            consumer.loop = run  # no earlier, since a failed attempt to connect clears the timers

    def request_stop(self, exit_code: int) -> None:
        """Begin a warm stop. Any thread may call it."""
        state.should_stop = exit_code

    def finish_handovers(self) -> None:
        """Run Celery's event loop until the prefork pool can stop safely, or for a few seconds.

        A stopping pool discards each task that no process has confirmed, although the process may have it. That
        task would run without an outcome. A terminating pool also reads no more results. In both cases the process
        waits 30 s for its result to be read, and the pool waits for the process.
        """
        hub, pool = self._worker.hub, self._worker.pool
        if hub is None or not self.is_prefork() or not pool.active:
            return
        deadline = time.monotonic() + _HANDOVER_TIMEOUT
        while any(map(_blocks_stop, list(state.reserved_requests))) and time.monotonic() < deadline:
            hub.run_once()


def _blocks_stop(request: Any) -> bool:
    if request._apply_result is None:  # the pool does not have it
        return False
    # SIGQUIT has stopped the pool by now. It is the embedded worker of tests that terminates an active one.
    is_terminating = state.should_terminate is not None and state.should_terminate is not False  # 0 is an exit code
    return request.time_start is None or is_terminating


class Ending(enum.Enum):
    SUCCEEDED = enum.auto()  # or was ignored or replaced
    RETRIED = enum.auto()  # as a new job
    FAILED = enum.auto()
    REQUEUED = enum.auto()
    TERMINATED = enum.auto()  # by the worker


class Outcome(NamedTuple):
    ending: Ending
    error: str = ""  # "Class: message"
    trace: str = ""


class TaskRequest:
    """Celery's Request: one delivery of a task. It keeps no state of its own, so a request may have several."""

    def __init__(self, request: Any, controller: Controller) -> None:
        self._request = request
        self._controller = controller
        self.tag: str = request.message.delivery_tag
        self.acks_late = bool(request.task.acks_late)

    def is_acknowledged(self) -> bool:
        """Report whether the task has started without acks_late, and so must not run again.

        Celery also acknowledges with acks_late, when a cold stop interrupts the task with SystemExit.
        """
        return not self.acks_late and bool(self._request.acknowledged)

    def is_revoked(self) -> bool:
        """Report whether the task is revoked or has expired. If so, Celery stores that and sends task_revoked."""
        return bool(self._request.revoked())

    def time_limits(self) -> tuple[float | None, float | None]:
        """Return the hard and the soft limit: those of the message, or else of its task, or else of the worker."""
        hard, soft = self._request.time_limits
        task, worker = self._request.task, self._controller._worker
        return hard or task.time_limit or worker.time_limit, soft or task.soft_time_limit or worker.soft_time_limit

    def set_time_limits(self, hard: float, soft: float | None) -> None:
        """Set the limits of this delivery. A retry does not inherit them, since it copies the message's headers."""
        self._request.time_limits = hard, soft

    def watch(self, report: Callable[[Outcome], None], attempt: int) -> None:
        """Call report after Celery has handled the task's end. Any thread may call it, and the first call counts."""
        _Watcher(self._request, self, report, attempt).install()

    def fail_as_lost(self) -> None:
        """End a task that an earlier worker started, without running it. The watcher reports the outcome."""
        try:
            if self.has_succeeded():
                self._request.on_success((False, None, 0.0))
            else:
                reason = "the task's worker was lost; set acks_late to run such a task again"
                self._request.on_failure(_lost_worker_info(reason))
        except Exception:
            log.exception("task %s: cannot store the loss of its worker", self._request.id)

    def fail_as_abandoned(self, reason: str) -> None:
        """End a task whose job the node has failed, without running it. The watcher reports nothing.

        Request.on_failure would requeue the task instead, if it has reject_on_worker_lost.
        """
        self.forget()
        self.store_failure(_lost_worker_info(reason))

    def store_failure(self, info: Any) -> None:
        """Fail the task's result and chord, and call its errbacks, unless it has a stored success."""
        if self.has_succeeded():
            return

        request = self._request
        error = _exception_of(info)
        task = request.task
        _call_with_follow_ups(
            task.backend.mark_as_failure, request.id, error, request=request._context, store_result=request.store_errors
        )
        signals.task_failure.send(
            sender=task,
            task_id=request.id,
            exception=error,
            args=request.args,
            kwargs=request.kwargs,
            traceback=info.traceback,
            einfo=info,
        )
        request.send_event("task-failed", exception=repr(error), traceback=info.traceback)

    def has_succeeded(self) -> bool:
        """Report whether the task's stored result is a success."""
        try:
            return bool(self._request.task.backend.get_state(self._request.id) == states.SUCCESS)
        except NotImplementedError:  # no result backend
            return False
        except Exception as error:
            log.warning("task %s: cannot read its result: %s", self._request.id, error)
            return False

    def terminate(self, signal: str | None) -> None:
        """Stop the task as revoked."""
        if self._request.time_start and self._request not in state.reserved_requests:
            return  # it has ended, and its process may have another task
        try:
            self._request.terminate(self._controller._worker.pool, signal)
        except NotImplementedError:
            log.warning("task %s keeps running: the worker's pool cannot terminate a task", self._request.id)
        except Exception:
            log.exception("task %s: cannot terminate it", self._request.id)

    def forget(self) -> None:
        """Remove a request that will not run from the worker's state."""
        state.task_ready(self._request)


def _lost_worker_info(reason: str) -> Any:
    try:
        raise WorkerLostError(reason)
    except WorkerLostError:
        return ExceptionInfo()


class _Watcher:
    """Wraps the callbacks of one request. They may run in a signal handler, and so take no lock."""

    _METHODS = "on_success", "on_failure", "on_timeout", "cancel", "_announce_revoked"

    def __init__(self, request: Any, task: TaskRequest, report: Callable[[Outcome], None], attempt: int) -> None:
        self._request = request
        self._task = task
        self._report = report
        self._attempt = attempt
        self._final_failure: Any = None  # the exc_info that on_reject stores instead of requeuing the task
        self._original_reject = request.on_reject
        self._is_cancelled = False  # by a cold stop

    def install(self) -> None:
        for name in self._METHODS:
            setattr(self._request, name, partial(getattr(self, name), getattr(self._request, name)))
        self._request.on_reject = self.on_reject

    def _end(self, outcome: Outcome) -> None:
        # The wrappers form a cycle with the request, which would keep its arguments in memory.
        for name in self._METHODS:
            vars(self._request).pop(name, None)
        self._request.on_reject = self._original_reject
        self._report(outcome)

    def on_success(self, original: Callable[..., object], result: Any, **kwargs: Any) -> object:
        try:
            return original(result, **kwargs)
        finally:
            self._end(self._outcome_of_result(result))

    def _outcome_of_result(self, result: Any) -> Outcome:
        if isinstance(result, ExceptionInfo):  # the task raised a BaseException in the worker's own process
            return _outcome_of_exception(result)
        failed, value, runtime = result
        if failed:
            return _outcome_of_exception(value)
        if self._is_cancelled and runtime is None:  # gevent passes a killed task as a success
            return Outcome(Ending.TERMINATED)
        return Outcome(Ending.SUCCEEDED)

    def on_failure(self, original: Callable[..., object], exc_info: Any, *args: Any, **kwargs: Any) -> object:
        # Celery can requeue a task without limit if its process dies, or is killed at its time limit.
        is_deliberate = self._is_cancelled or isinstance(_exception_of(exc_info), Reject)
        if self._attempt >= _MAX_LOST_ATTEMPTS and not is_deliberate:
            self._final_failure = exc_info

        try:
            return _call_with_follow_ups(original, exc_info, *args, **kwargs)
        finally:
            is_from_pool = not kwargs.get("return_ok")  # and not from the task's code
            is_killed = self._is_cancelled and is_from_pool
            self._end(Outcome(Ending.TERMINATED) if is_killed else _outcome_of_exception(exc_info))

    def on_timeout(self, original: Callable[..., object], soft: bool, timeout: float) -> object:
        try:
            return _call_with_follow_ups(original, soft, timeout)
        finally:
            if not soft:
                self._end(Outcome(Ending.FAILED, describe(TimeLimitExceeded(timeout))))

    def on_reject(self, logger: object, errors: object, requeue: bool = False) -> None:
        try:
            self._original_reject(logger, errors, requeue)
        finally:
            if requeue and self._final_failure:
                self._task.store_failure(self._final_failure)  # on_failure, the caller, reports the outcome
            elif requeue:
                self._end(Outcome(Ending.REQUEUED))

    def cancel(self, original: Callable[..., object], *args: Any, **kwargs: Any) -> object:
        self._is_cancelled = True
        return original(*args, **kwargs)

    def _announce_revoked(self, original: Callable[..., object], reason: str, terminated: bool, *args: Any) -> object:
        if terminated and self._task.has_succeeded():  # killed after storing its result, which REVOKED would replace
            self._request._already_revoked = True
            return self._request.on_success((False, None, 0.0))
        return original(reason, terminated, *args)


def _exception_of(exc_info: Any) -> Any:
    error = exc_info.exception
    return error.exc if isinstance(error, ExceptionWithTraceback) else error


def _outcome_of_exception(exc_info: Any) -> Outcome:
    error = _exception_of(exc_info)
    if isinstance(error, Ignore):
        return Outcome(Ending.SUCCEEDED)
    if isinstance(error, Retry):
        return Outcome(Ending.RETRIED)
    if isinstance(error, Terminated):
        return Outcome(Ending.TERMINATED)
    description = getattr(exc_info, "workmanager_error", None) or describe(error)
    return Outcome(Ending.FAILED, description, exc_info.traceback or "")


def mark_follow_ups() -> None:
    """Make each task's first submits follow-ups. Celery sends retries and next steps between these two signals."""
    signals.task_prerun.connect(_on_task_prerun, weak=False)
    signals.task_postrun.connect(_on_task_postrun, weak=False)


def _on_task_prerun(task: Any, **_: Any) -> None:
    if not task.request.is_eager:  # an eager task is part of its caller
        private.allow_follow_ups()


def _on_task_postrun(task: Any, **_: Any) -> None:
    if not task.request.is_eager:
        private.allow_follow_ups(0)


def _call_with_follow_ups(function: Callable[..., object], /, *args: Any, **kwargs: Any) -> object:
    """Call a function that fails a task from outside, and so may send its error callbacks."""
    context = copy_context()
    context.run(private.allow_follow_ups)
    return context.run(function, *args, **kwargs)


def record_causes() -> None:
    """Describe each failure in its task's process, because pickling drops an exception's cause."""
    signals.task_failure.connect(_on_task_failure, weak=False)


def _on_task_failure(exception: BaseException, einfo: Any, **_: Any) -> None:
    # Celery replaces an exception that cannot be pickled, and keeps only its traceback.
    handled = sys.exc_info()[1]
    original = handled if handled is not None and handled.__traceback__ is exception.__traceback__ else exception
    einfo.workmanager_error = private.append_cause(_summarize(exception), original)  # the pool pickles einfo


def describe(error: BaseException) -> str:
    """Return an error's class and message, followed by those of its innermost cause."""
    return private.append_cause(_summarize(error), error)


def _summarize(error: BaseException) -> str:
    name = type(error).__name__
    try:
        message = str(error)  # kombu's safe_str would return the repr
    except Exception:  # the task's class has a broken __str__
        message = ""
    return f"{name}: {message}" if message else name
