"""Attempt, through which a handler reads its job, reports progress and text, and uses steps."""

from __future__ import annotations

import codecs
import json
import numbers
import threading
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, Protocol, cast

from .errors import Permanent, log
from .models import Duration
from .signals import _NO_SIGNALS, _AttemptFailure, _StopSignals
from .steps import _Steps
from .timer import _Timer
from .waits import _AnswerWait, _Run

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

_MAX_TEXT = 1 << 20  # the bytes that one call of a handler may emit


_Start = Literal["started", "already_started", "lease_ended", "unsupported"]
_StartCallback = Callable[[_Start], None]


class _StartReporter(Protocol):
    def report_start(self, job: Attempt, done: _StartCallback) -> None:
        """Implement Attempt._start."""


@dataclass(eq=False)
class Attempt:
    """One execution of a job, as its handler sees it."""

    id: str
    """The job's ID, the same in every attempt. Use it to make side effects idempotent."""
    name: str
    attempt: int
    """The number of this attempt, from 1. Snoozes and interrupted runs count."""
    args: list[str]
    timeout: float | None
    input: bytes = field(default=b"", repr=False)
    cancelled: threading.Event = field(default_factory=threading.Event, repr=False)
    """Set when the handler should return. Its result is then discarded."""
    kind: str = ""
    retries_left: int | None = None
    """How often the job can be retried after this attempt. None if the node does not report it."""
    group: str = ""
    """Empty if the job has none, or belongs to another client."""
    label: str = ""
    """Empty if the job has none, or belongs to another client."""
    headers: dict[str, str] = field(default_factory=dict, repr=False)
    """The headers of the submit, such as a trace context."""
    _latest_progress: deque[float] = field(default_factory=lambda: deque(maxlen=1), init=False, repr=False)
    _emitted: bytearray = field(default_factory=bytearray, init=False, repr=False)  # UTF-8; cut if beyond _MAX_TEXT
    _decoder: codecs.IncrementalDecoder | None = field(default=None, init=False, repr=False)  # of emitted bytes
    _framed_bytes: int = field(default=0, init=False, repr=False)  # of _emitted, which a handler process has sent
    _on_first_text: Callable[[], None] | None = field(default=None, init=False, repr=False)
    # workmanager_django uses these four. The hook may be called twice, and must not block or raise.
    _needs_own_loop: bool = field(default=False, init=False, repr=False)  # the handler's coroutine may block
    _is_logged: bool = field(default=False, init=False, repr=False)  # the handler logs its failure or timeout
    _timeout_reason: str = field(default="", init=False, repr=False)
    _on_timeout: Callable[[], None] | None = field(default=None, init=False, repr=False)
    # workmanager_celery sets this, since Celery logs what becomes of a cancelled task.
    _is_quiet: bool = field(default=False, init=False, repr=False)
    _worker: _StartReporter | None = field(default=None, init=False, repr=False)  # set if it takes a start
    _signals: _StopSignals = field(default=_NO_SIGNALS, init=False, repr=False)  # of its worker
    _failure: _AttemptFailure | None = field(default=None, init=False, repr=False)
    _timer: _Timer = field(init=False, repr=False)
    _thread: int = field(default=0, init=False, repr=False)  # that has called the handler
    _task: asyncio.Task[Any] | None = field(default=None, init=False, repr=False)  # that awaits the handler
    _new_steps: _NewSteps | None = field(default=None, init=False, repr=False)  # set if the handler may use steps
    _steps: _Steps | None = field(default=None, init=False, repr=False)  # set by the first call that uses them

    def __post_init__(self) -> None:
        self._timer = _Timer(self.timeout, self.cancelled)

    def text(self) -> str:
        """Return the input as UTF-8 text."""
        return self.input.decode()

    def json(self) -> Any:
        """Return the input as a JSON value, or None if it is empty."""
        return json.loads(self.input) if self.input else None

    def progress(self, fraction: float) -> None:
        """Report how much of the job is done, from 0 to 1. It never blocks."""
        if not 0 <= fraction <= 1:
            raise ValueError(f"progress must be from 0 to 1, not {fraction!r}")
        self._latest_progress.append(float(fraction))

    def emit(self, text: str | bytes | None) -> None:
        """Add to the text that Client.follow yields while the job runs. It never blocks or fails, and ignores None.

        Bytes are a stream of UTF-8. An object that has no text, such as a dict or a pydantic model, is dropped.
        """
        size = len(self._emitted)
        if text is None or size > _MAX_TEXT:
            return

        encoded = self._to_text(text).encode(errors="replace")
        self._emitted.extend(encoded[: _MAX_TEXT + 4 - size])  # with a whole character more
        if size == 0 and self._emitted and self._on_first_text:
            self._on_first_text()

    def step(self, name: str, function: Callable[[], object]) -> Any:
        """Call function and save its value, or return the value that an earlier attempt has saved under name.

        A name is used once in an attempt. In a loop, add the ID of the item, since its index may change.
        The value is bytes, or else passes through JSON, also the first time.

        An exception ends the attempt, as in wait_for, and the step runs again: each step has the job's retries. So
        catch expected errors inside function, or raise Permanent there. That, or the last failure, is saved and raises
        StepFailed. Uncaught, it fails the job. Client.retry repeats the step, but needs redo if another call followed.
        """
        return self._use_steps().step(name, function)

    def run(
        self,
        name: str,
        kind: str,
        inputs: Iterable[object],
        *,
        retries: int | None = None,
        timeout: Duration | None = None,
        max_backoff: Duration | None = None,
        return_exceptions: bool = False,
    ) -> list[Any]:
        """Run a child job for each input, and return their outputs in order: JSON values, text, bytes or None.

        Meanwhile the attempt ends, as in wait_for. Every attempt must pass the same inputs, so make them in a step.

        Once all children have ended, a failed one raises JobFailed. If that is not caught, the job fails without
        a retry. With return_exceptions, each JobFailed takes the place of its child's output.
        """
        options = {"retries": retries, "timeout": timeout, "max_backoff": max_backoff, "headers": self.headers}
        return cast("list[Any]", self._use_steps().wait(name, _Run(kind, inputs, options, return_exceptions)))

    def wait_for(self, name: str, *, timeout: Duration) -> Any:
        """Return the value that Client.answer gives for name, or None after timeout, which is at most 366 days.

        Meanwhile the job has no slot. Once no step runs, a BaseException unwinds the handler, and a later attempt
        runs it again from the top. Other work beside a wait is cut off, unless it is a step.
        """
        return self._use_steps().wait(name, _AnswerWait(timeout))

    def sleep(self, name: str, delay: Duration) -> None:
        """Continue after delay, or after an answer for name. Meanwhile the attempt ends, as in wait_for."""
        self._use_steps().wait(name, _AnswerWait(delay, is_sleep=True))

    async def step_async(self, name: str, function: Callable[[], object]) -> Any:
        """Like step, but await the result of function. A cancelled step is saved as failed if another call follows."""
        return await self._use_steps().step_async(name, function)

    async def run_async(
        self,
        name: str,
        kind: str,
        inputs: Iterable[object],
        *,
        retries: int | None = None,
        timeout: Duration | None = None,
        max_backoff: Duration | None = None,
        return_exceptions: bool = False,
    ) -> list[Any]:
        """Like run. To end the attempt, it cancels the handler's task."""
        options = {"retries": retries, "timeout": timeout, "max_backoff": max_backoff, "headers": self.headers}
        run = _Run(kind, inputs, options, return_exceptions)
        return cast("list[Any]", await self._use_steps().wait_async(name, run))

    async def wait_for_async(self, name: str, *, timeout: Duration) -> Any:
        """Like wait_for. To end the attempt, it cancels the handler's task."""
        return await self._use_steps().wait_async(name, _AnswerWait(timeout))

    async def sleep_async(self, name: str, delay: Duration) -> None:
        """Like sleep. To end the attempt, it cancels the handler's task."""
        await self._use_steps().wait_async(name, _AnswerWait(delay, is_sleep=True))

    def _use_steps(self) -> _Steps:
        with _steps_creation:
            if self._steps is None and self._new_steps:
                self._steps = self._new_steps(self)
        if self._steps is None:
            raise Permanent("only a running handler of work or FakeClient has steps; Django and Celery tasks have none")
        return self._steps

    def _end_steps(self) -> _Steps | None:
        """Refuse a first use of steps from now on, and return those that are in use."""
        self._new_steps = None
        return self._steps

    def _to_text(self, chunk: object) -> str:
        """Return the text of an argument of emit, or "" if it has none."""
        if isinstance(chunk, (bytes, bytearray, memoryview)):
            self._decoder = self._decoder or codecs.getincrementaldecoder("utf-8")("replace")
            return self._decoder.decode(bytes(chunk))
        if _has_text(chunk):
            return str(chunk)

        if self.kind not in _kinds_warned_of_emit:
            _kinds_warned_of_emit.add(self.kind)
            text = "emit drops a %s, which is not text; pass the member that has the text, or a line of JSON"
            log.warning(self._log_template(text), self.id, type(chunk).__name__)
        return ""

    def _record_failure(self, error: BaseException) -> _AttemptFailure:
        """Note that the attempt has failed. A further call returns the record of the first."""
        self._failure = self._failure or _AttemptFailure(error, self._signals)
        return self._failure

    def _log_template(self, text: str) -> str:
        """Return a log template that takes the job's ID first. It contains the kind, since trackers group by it."""
        return f"{self.kind} job %s: {text}"

    def _start(self, done: _StartCallback) -> None:
        """Tell the node that the work starts, and learn whether an earlier attempt started it. It never blocks.

        Any thread may call done, which must not block or raise. cancelled is set before "lease_ended".
        """
        if self._worker:
            self._worker.report_start(self, done)
        else:
            done("unsupported")


_NewSteps = Callable[[Attempt], _Steps]

_steps_creation = threading.Lock()
_kinds_warned_of_emit: set[str] = set()


def _has_text(value: object) -> bool:
    """Report whether str gives a value's text, and not its address or a dump of its members."""
    if isinstance(value, (str, numbers.Number)):
        return True
    cls = type(value)
    is_model = hasattr(cls, "model_dump") or hasattr(cls, "parse_raw")  # of pydantic 2 or 1
    return cls.__str__ is not object.__str__ and not is_model


Handler = Callable[[Attempt], object]
"""A function or a coroutine function that returns a job's output."""
