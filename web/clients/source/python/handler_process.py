"""Runs handlers for `workmanager worker --handlers`, which sends jobs over a socket."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Iterable, Iterator
from concurrent import futures
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from typing import Any, Union

from .attempt import Attempt, _Start, _StartCallback
from .awaiting import _call_in_thread
from .deadlocks import _DeadlockWatch
from .encoding import _decode_arg, _parse_delay, _to_json
from .errors import Error, Snooze, _describe_with_cause, _Release, _snoozes_kind, log
from .execution import _Call
from .outcomes import _cap_delay, _classify, _drop_tracebacks, _Outcome
from .runners import _NewRunner
from .signals import _StopSignals
from .steps import _Steps
from .timer import _TimerState
from .transport import _LARGE_BODY
from .values import _Content
from .worker_config import _TICK, _UNWIND_TIMEOUT, _WorkerConfig

# Under --handlers the worker prints failures, so logging must not print them as its last resort.
_handler_process_log = log.getChild("handlers")
_handler_process_log.addHandler(logging.NullHandler())

_HANDLER_FD = "WORKMANAGER_HANDLER_FD"


_CallQueue = SimpleQueue[Union[tuple[int, _Call], None]]  # calls with their seq; None ends a slot


_handler_socket: socket.socket | None = None


def _is_handler_process() -> bool:
    return _handler_socket is not None or bool(os.environ.get(_HANDLER_FD))


def _claim_handler_socket() -> bool:
    """Report whether a worker started this process. Later children inherit neither its socket nor its variable."""
    global _handler_socket
    descriptor = os.environ.pop(_HANDLER_FD, "")
    if not descriptor:
        return _handler_socket is not None
    try:
        connection = socket.socket(fileno=int(descriptor))
    except (OSError, ValueError) as error:
        raise Error(f"{_HANDLER_FD}={descriptor} is not an open socket; a wrapper may have closed it") from error
    connection.set_inheritable(False)
    connection.setblocking(True)  # despite socket.setdefaulttimeout

    def close_in_child() -> None:
        _HandlerProcess._is_socket_taken = True
        if connection.fileno() >= 0:
            os.close(connection.detach())  # close would wait for the parent's reader

    os.register_at_fork(after_in_child=close_in_child)
    _handler_socket = connection
    return True


class _HandlerProcess:
    """The state of Client.work under "workmanager worker --handlers": a thread per slot, and one to read frames.

    The main thread is the first slot if possible, so that a handler that runs alone can use signal.signal.
    /docs/protocol describes the frames.
    """

    _is_socket_taken = False

    @classmethod
    def take_socket(cls) -> socket.socket | None:
        """Return the socket to the worker that started this process, if any."""
        if cls._is_socket_taken:
            raise Error('a handler process calls work only once; for several kinds, use work({"mail": send, ...})')
        cls._is_socket_taken = _claim_handler_socket()
        return _handler_socket

    def __init__(self, connection: socket.socket, config: _WorkerConfig, new_runner: _NewRunner) -> None:
        self.signals = _StopSignals()  # they stop nothing, since the worker gets them too
        self.is_aborted = False  # stop without waiting for the handlers
        self._socket = connection
        self._config = config
        self._new_runner = new_runner
        self._reports_begin = config.concurrency > 1  # one job may then keep another waiting
        self._ready: _CallQueue = SimpleQueue()
        self._slots: list[Future[None]] = []  # started on demand, and without the main slot
        self._main_ready: _CallQueue | None = None  # set if the main thread is a slot
        self._main_seq: int | None = None  # of the main slot's latest job
        self._calls: dict[int, _Call] = {}  # by seq, until the outcome is sent
        self._starts: dict[int, _StartCallback] = {}  # by seq, until the worker answers
        self._is_reading = True  # an answer can still arrive
        self._is_worker_stopping = False
        self._new_steps = partial(_Steps, config.nodes, self._is_stopping) if config.nodes else None
        self._deadlocks = _DeadlockWatch(lambda: [call.job.id for call in self._calls.copy().values()])
        self._sending = threading.Lock()  # keeps frames whole, and a job's progress before its outcome

    def run(self) -> None:
        with self._socket:
            _flush_output()
            self._send(
                type="hello",
                protocol=1,
                kinds=list(self._config.handlers),
                concurrency=self._config.concurrency,
                reports_begin=self._reports_begin,
            )
            if _is_main_thread_without_loop():
                self._main_ready = SimpleQueue()
            reader = _call_in_thread(self._read_frames)
            if self._main_ready is None:
                self._supervise(reader)
            else:
                self._run_main_slot(self._main_ready, reader)
        for thread in reader, *self._slots:
            if thread.done():
                thread.result()

    def report_start(self, job: Attempt, done: _StartCallback) -> None:
        """Implement Attempt._start."""
        seq = self._seq_of(job)
        self._starts[seq] = done  # first, so that a cancel frame or the end of the frames cannot miss it
        if seq and self._is_reading and not job.cancelled.is_set():
            self._send_status("start", seq)
        else:
            job.cancelled.set()
            self._answer_start(seq, "lease_ended")

    def restart_timeout(self, job: Attempt) -> None:
        """Restart a running job's timeout at the worker."""
        self._send_status("begin", self._seq_of(job))

    def _is_stopping(self) -> bool:
        return self._is_worker_stopping or self.is_aborted or not self._is_reading

    def _seq_of(self, job: Attempt) -> int:
        """Return a job's seq, or 0 once its outcome is sent."""
        return next((seq for seq, call in self._calls.copy().items() if call.job is job), 0)

    def _answer_start(self, seq: int, answer: _Start) -> None:
        if done := self._starts.pop(seq, None):
            done(answer)

    def _cancel(self, seq: int, reason: str = "") -> None:
        if call := self._calls.get(seq):
            call.cancel(reason)
        self._answer_start(seq, "lease_ended")

    def _run_main_slot(self, ready: _CallQueue, reader: Future[None]) -> None:
        """Run handlers in this thread, and supervise in another."""
        supervisor = _call_in_thread(partial(self._supervise, reader))
        try:
            self._slot_loop(ready)
            futures.wait([supervisor])  # other slots may still have jobs
        except BaseException:  # such as from the application's signal handler
            self.is_aborted = True
            raise
        finally:
            supervisor.result()

    def _supervise(self, reader: Future[None]) -> None:
        try:
            self._progress_loop(reader)
        finally:
            self._abort(reader)

    def _progress_loop(self, reader: Future[None]) -> None:
        """Send progress and text until the frames have ended and all jobs have their outcomes."""
        while not self.is_aborted and (self._calls or not reader.done()):
            time.sleep(_TICK)
            if any(slot.done() and slot.exception() for slot in self._slots):
                return
            if self._config.stop is not None and self._config.stop.is_set():
                self._refuse_jobs()
            self._send_progress()
            self._deadlocks.check(self._config.concurrency)

    def _send_progress(self) -> None:
        with self._sending:
            for seq, call in self._calls.copy().items():
                if call.job._latest_progress:
                    self._send(type="progress", seq=seq, done=call.job._latest_progress.pop())
                self._send_text(seq, call.job)

    def _send_text(self, seq: int, job: Attempt) -> None:
        if text := job._emitted[job._framed_bytes :]:
            job._framed_bytes += len(text)
            self._send(bytes(text), type="text", seq=seq)

    def _refuse_jobs(self) -> None:
        """End the frames after those that have arrived."""
        with contextlib.suppress(OSError):  # on macOS, if they have ended already
            self._socket.shutdown(socket.SHUT_RD)

    def _abort(self, reader: Future[None]) -> None:
        """Cancel the remaining handlers, and release their jobs."""
        self._refuse_jobs()
        futures.wait([reader])
        with self._sending:
            unfinished, self._calls = self._calls, {}
        for call in unfinished.values():
            call.cancel()
        futures.wait(self._slots, _UNWIND_TIMEOUT)
        with contextlib.suppress(OSError):  # the worker is gone
            for seq in unfinished:
                self._send(type="snooze", seq=seq, delay=0)

    def _read_frames(self) -> None:
        try:
            with self._socket.makefile("rb") as frames:
                while (line := frames.readline()).endswith(b"\n"):
                    frame = json.loads(line.decode())
                    size = frame.get("bytes", 0)
                    body = frames.read(size)
                    if len(body) < size:
                        return
                    self._handle_frame(frame, body)
                    del body
        finally:
            self._is_reading = False
            for seq in self._starts.copy():
                self._cancel(seq)

            if self._main_ready is not None:
                self._main_ready.put(None)
            for _ in self._slots:
                self._ready.put(None)

    def _handle_frame(self, frame: dict[str, Any], body: bytes) -> None:
        if frame["type"] == "job":
            self._accept(frame, body)
        elif frame["type"] == "cancel":
            self._cancel(frame["seq"], frame.get("reason", ""))
        elif frame["type"] == "stopping":
            self._is_worker_stopping = True
        elif frame["type"] == "started":
            self._answer_start(frame["seq"], "already_started" if frame.get("already_started") else "started")

    def _accept(self, frame: dict[str, Any], body: bytes) -> None:
        job = Attempt(
            id=frame["id"],
            kind=frame["kind"],
            name=frame["name"],
            attempt=frame["attempt"],
            args=[_decode_arg(arg) for arg in frame["args"] or ()],
            timeout=frame.get("timeout"),
            input=body,
            retries_left=frame.get("retries_left"),
            group=frame.get("group", ""),
            label=frame.get("label", ""),
            headers=frame.get("headers") or {},
        )
        job._signals = self.signals
        job._new_steps = self._new_steps
        if frame.get("offers_start"):
            job._worker = self
        if self._reports_begin and job.timeout:
            job._timer.on_change = partial(self._send_state, frame["seq"])
        call = _Call(self._config.handlers[job.kind], job, _handler_process_log)
        self._dispatch(frame["seq"], call)

    def _send_state(self, seq: int, state: _TimerState) -> None:
        self._send_status("begin" if state == "running" else "wait", seq)

    def _send_status(self, frame_type: str, seq: int) -> None:
        """Send a frame about a job, unless its outcome is sent."""
        with self._sending, contextlib.suppress(OSError):  # the worker is gone
            if seq in self._calls:
                self._send(type=frame_type, seq=seq)

    def _dispatch(self, seq: int, call: _Call) -> None:
        """Give a call to the main slot if that is free, and otherwise to another thread."""
        self._calls[seq] = call
        threads_needed = len(self._calls)  # counted first, since the main slot's job may end at any time
        if self._main_ready is not None:
            if self._main_seq not in self._calls:
                self._main_seq = seq
                self._main_ready.put((seq, call))
                return
            threads_needed -= 1
        if len(self._slots) < threads_needed:
            self._slots.append(_call_in_thread(partial(self._slot_loop, self._ready)))
        self._ready.put((seq, call))

    def _slot_loop(self, ready: _CallQueue) -> None:
        gets_interrupts = ready is self._main_ready and not self._config.signals
        stop_handlers = [signal.getsignal(signal.SIGTERM), signal.getsignal(signal.SIGINT)]
        with contextlib.closing(self._new_runner()) as runner:
            while item := ready.get():
                seq, call = item
                with _cancel_new_alarm() if ready is self._main_ready else contextlib.nullcontext():
                    outcome = runner.run(call)
                if gets_interrupts and isinstance(outcome, BaseException) and _is_interrupt(outcome, stop_handlers):
                    raise outcome  # a request to stop is not the job's fault, so the job is released
                if call.job.cancelled.is_set():
                    runner.wait_for_threads()  # if that takes too long, the worker kills this process
                self._finish(seq, call, outcome)
                _drop_tracebacks(outcome)
                del item, call, outcome

    def _finish(self, seq: int, call: _Call, outcome: _Outcome) -> None:
        frame: dict[str, Any]
        if isinstance(outcome, _Content):
            frame = {"type": "done", "media_type": outcome.media_type, "body": outcome.body}
        elif self.is_aborted and not isinstance(outcome, Exception):  # asyncio.run cancels all tasks when it ends
            frame = {"type": "snooze", "delay": 0}
        else:
            frame = _failure_frame(outcome)
            call.log_failure(frame, outcome)
        _flush_output()
        with self._sending:
            if self._calls.pop(seq, None):
                self._send_text(seq, call.job)
                self._send(seq=seq, **frame)

    def _send(self, body: bytes = b"", **frame: object) -> None:
        frame["bytes"] = len(body)
        line = _to_json(frame).encode() + b"\n"
        for part in [line + body] if len(body) < _LARGE_BODY else [line, body]:
            self._socket.sendall(part)


@contextlib.contextmanager
def _cancel_new_alarm() -> Iterator[None]:
    """Cancel an alarm that the block leaves pending. One that was pending before belongs to the application."""
    remaining, _ = signal.getitimer(signal.ITIMER_REAL)
    try:
        yield
    finally:
        if not remaining:
            signal.setitimer(signal.ITIMER_REAL, 0)


def _is_interrupt(error: BaseException, signal_handlers: Iterable[object]) -> bool:
    """Report whether error is a KeyboardInterrupt, or was raised by one of the given signal handlers."""
    if isinstance(error, KeyboardInterrupt):
        return True
    functions = [handler.func if isinstance(handler, partial) else handler for handler in signal_handlers]
    codes = [getattr(function, "__code__", None) for function in functions]
    return any(frame.f_code in codes for frame, _ in traceback.walk_tb(error.__traceback__))


def _is_main_thread_without_loop() -> bool:
    """Report whether this is the main thread, and it is not running an event loop."""
    if threading.current_thread() is not threading.main_thread():
        return False
    if "asyncio" not in sys.modules:
        return True
    try:
        sys.modules["asyncio"].get_running_loop()
    except RuntimeError:
        return True
    return False


def _flush_output() -> None:
    """Write what has been printed, so that the worker can tell which job's log it belongs to."""
    for stream in sys.stdout, sys.stderr:
        with contextlib.suppress(Exception):  # the application may have closed or replaced it
            stream.flush()


def _failure_frame(error: BaseException) -> dict[str, Any]:
    """Return the frame for an exception of a handler."""
    if isinstance(error, _Release):
        return {"type": "snooze", "delay": 0, "error": _describe_with_cause(error.failure) if error.failure else None}

    try:
        if isinstance(error, Snooze):
            scope = {"scope": "kind"} if _snoozes_kind(error) else {}
            return {"type": "snooze", "delay": _parse_delay(str(_cap_delay(error.delay))), **scope}
        failure, after, trace = _classify(error)
        return {"type": "fail", **failure, "retry_after": _parse_delay(after) if after else None, "body": trace}
    except ValueError as invalid:
        return {"type": "fail", "error": f"the result was rejected: {invalid}"}
