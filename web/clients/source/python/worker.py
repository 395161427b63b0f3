"""The worker, which leases jobs, renews their leases and reports their outcomes."""

from __future__ import annotations

import base64
import contextlib
import math
import os
import re
import socket
import threading
import time
from collections.abc import Callable, Collection
from functools import partial
from queue import SimpleQueue
from typing import Any

from .attempt import Attempt, Handler, _Start, _StartCallback
from .batching import _batch_request, _line_error, _LineQueue
from .deadlocks import _DeadlockWatch
from .encoding import _base64, _segment
from .errors import Error, Unavailable, _snoozes_kind, log
from .execution import _TIMED_OUT
from .failures import _FailureQueue
from .leasing import _LEASE_POLL, _KindRotation, _Lease, _new_lease, _Report
from .outcomes import _MAX_INLINE_OUTPUT, _drop_tracebacks, _failure_report, _Outcome
from .renewals import _Renewals
from .runners import _NewRunner
from .signals import _StopSignals
from .steps import _Steps
from .texts import _TextSender
from .transport import _TEMPORARY_STATUSES, _parse_object, _Request, _Transport
from .values import _Content
from .worker_config import _TICK, _UNWIND_TIMEOUT, _WorkerConfig

# Times are in seconds.
_MAX_RENEWAL_INTERVAL = 3.0  # bounds how late a handler learns that its job was cancelled
_FINAL_REPORT_TIMEOUT = 15.0
_STUCK_LIMIT = 60.0  # work() raises when every slot's handler has outlived its timeout by this long
_CANCELLED_LIMIT = 3600.0  # or its cancellation, which a handler that is merely long may ignore

_MAX_LEASES = 256  # per request
_LEASES_PER_SLOT = 4  # the slot's job, and those whose reports are in flight or wait for the next request
_MAX_OUTPUT_WAIT = 600.0  # how long an output is sent again to nodes that have no room
_RESEND_DELAY = 2.0

_NO_ROOM = "the node had no room for the output for 10 minutes"  # as a node words it, so that one filter finds both

_LOST_LEASE_STATUSES = (403, 404, 410)

_OnTickets = Callable[[Collection[str]], None]


class _Worker:
    """The state of Client.work: a thread per slot, and one each to lease, renew, report, and send text."""

    def __init__(self, transport: _Transport, config: _WorkerConfig, new_runner: _NewRunner) -> None:
        self.signals = _StopSignals(self._should_stop)
        self.is_aborted = False  # stop without waiting for the handlers
        # These let another process renew too. They are called under the lock, and must not raise.
        self.on_lease: _OnTickets = lambda tickets: None  # gets new tickets, before their jobs start
        self.on_renewal: _OnTickets = lambda tickets: None  # gets all tickets
        # workmanager_celery sets these three.
        self.lease_headers: dict[str, str] = {}
        self.on_batch: Callable[[dict[str, Any]], None] = lambda batch: None  # gets each LeaseBatch
        self.on_rejected: Callable[[_Report], None] = lambda report: None  # gets an outcome that is not sent again
        self._transport = transport
        self._config = config
        self._new_runner = new_runner
        self._renewal_interval = min(config.lease / 3, _MAX_RENEWAL_INTERVAL)
        self._renewals = _Renewals(transport, config.lease)
        self._has_warned_of_starts = False
        self._is_served = False  # a request has succeeded
        self._has_ended_leasing = False  # no lease request is open
        self._error: Exception | None = None  # why the worker cannot continue
        self._stopping = threading.Event()
        self._closed = threading.Event()
        self._texts = _TextSender(self._transport, self._running_leases, self._closed)
        self._failures = _FailureQueue(self._report)
        self._deadlocks = _DeadlockWatch(lambda: [lease.job.id for lease in self._running_leases()])
        self._new_steps = partial(_Steps, config.nodes, self._is_stopping) if config.nodes else None
        self._ready: SimpleQueue[_Lease | None] = SimpleQueue()
        self._lock = threading.RLock()  # guards the fields below
        self._may_lease = threading.Condition(self._lock)
        self._may_report = threading.Condition(self._lock)
        self._slot_threads: list[threading.Thread] = []  # started on demand
        self._slots: set[_Lease] = set()  # a cancelled handler keeps its slot until it returns
        self._running: set[_Lease] = set()  # the outcome is still open
        self._held: set[str] = set()  # tickets to renew, until the node has the outcome
        self._streak = 0  # leases that have ended since a report was refused or the worker was idle
        self._reports: _LineQueue[_Report] = _LineQueue()

    def run(self) -> None:
        try:
            self._start("renew_loop", self._renew_loop)
            self._start("text_loop", self._texts.send_loop)
            self._start("report_loop", self._report_loop)
            leasing = self._new_thread("lease_loop", self._lease_loop)
            try:
                leasing.start()  # it may lease jobs before this call returns
                self._supervise(self._should_stop, math.inf)
            except BaseException:  # from the application's signal handler
                self.is_aborted = True
                raise
            finally:
                self._shut_down(leasing)
        finally:
            self._stop_leasing()
            self._closed.set()
            self._texts.wake()
            with self._lock:
                self._may_report.notify()
        if self._error:
            raise self._error
        if self._held:
            raise Unavailable(f"stopped without reporting {len(self._held)} jobs; they will run again")

    def report_start(self, job: Attempt, done: _StartCallback) -> None:
        """Implement Attempt._start."""
        with self._lock:
            for lease in self._running:
                if lease.job is job:
                    lease.on_start = done
                    self._report(lease, start=True)
                    return
        job.cancelled.set()
        done("lease_ended")

    def reconfigure(self, handlers: dict[str, Handler], concurrency: int) -> None:
        """Change the kinds and the number of slots, from the next lease request on."""
        with self._lock:
            self._config.handlers = handlers
            self._config.concurrency = concurrency
            self._may_lease.notify()

    def _should_stop(self) -> bool:
        if self.signals.count or self.is_aborted or self._error:
            return True
        return self._config.stop is not None and self._config.stop.is_set()

    def _is_stopping(self) -> bool:
        """Report whether no more jobs or steps may start. That can be a tick before the supervisor sets _stopping."""
        return self._stopping.is_set() or self._should_stop()

    def _start(self, name: str, function: Callable[[], None]) -> threading.Thread:
        thread = self._new_thread(name, function)
        thread.start()
        return thread

    def _new_thread(self, name: str, function: Callable[[], None]) -> threading.Thread:
        # A daemon, because a handler that ignores cancellation must not keep the process alive.
        return threading.Thread(target=self._guard, args=[function], name=f"workmanager_{name}", daemon=True)

    def _guard(self, function: Callable[[], None]) -> None:
        """Call a function, and stop the worker if it raises."""
        try:
            function()
        except Exception as error:
            self._error = self._error or error

    def _supervise(self, is_done: Callable[[], bool], timeout: float) -> None:
        """Enforce all deadlines until is_done() or for timeout seconds."""
        deadline = time.monotonic() + timeout
        while not is_done() and time.monotonic() < deadline:
            time.sleep(_TICK)
            self._cancel_overdue()
            self._check_stuck()
            self._deadlocks.check(self._config.concurrency)
            self._texts.expire_flushes()
            self._failures.decide_due(self._stopping.is_set())
            if self._has_ended_leasing:
                self._failures.release_interrupted()
            if self._error:
                self._cancel_starting()

    def _cancel_overdue(self) -> None:
        """Fail the jobs that have timed out, but release those that only waited for an event loop."""
        for lease in self._running_leases():
            state = lease.job._timer.expire()
            if state == "waiting":
                if self._cancel(lease, f"the event loop was blocked for {lease.job.timeout:g} s; releasing the job"):
                    self._report(lease, back=True)
            elif state:
                reason = f"{_TIMED_OUT}{lease.job.timeout:g} s"
                if self._cancel(lease, reason):
                    self._report(lease, error=reason)

    def _cancel_starting(self) -> None:
        """Release the jobs that wait for the reply to their start, which a rejected worker would never get."""
        for lease in self._running_leases():
            if lease.on_start and self._cancel(lease, "the worker is stopping"):
                self._report(lease, back=True)

    def _check_stuck(self) -> None:
        """Log the cancelled handlers that do not return, and stop a worker that has lost all its slots to them."""
        now = time.monotonic()
        with self._lock:
            cancelled = [lease for lease in self._slots if lease.job.cancelled.is_set()]
        for lease in cancelled:
            if now >= lease.stuck_at and not lease.job._is_quiet:
                lease.stuck_at = math.inf
                if lease.job._timer.state == "waiting":
                    problem = "the slot is stuck: other code blocks the event loop"
                else:
                    problem = "the handler is stuck: it ignores job.cancelled, and keeps its slot"
                log.warning(lease.job._log_template(problem), lease.job.id)

        lost = sum(
            now >= min(lease.job._timer.deadline + _STUCK_LIMIT, lease.cancelled_at + _CANCELLED_LIMIT)
            for lease in cancelled
        )
        if lost and lost >= self._config.concurrency and not self._error:
            self._error = Error(
                f"all {lost} slots have been stuck in handlers, for {_STUCK_LIMIT:g} s after a timeout "
                f"or {_CANCELLED_LIMIT:g} s after a cancellation"
            )

    def _stop_leasing(self) -> None:
        """End the lease loop, and each slot's thread after its job."""
        with self._lock:
            self._stopping.set()
            self._may_lease.notify()
            for _ in self._slot_threads:
                self._ready.put(None)

    def _shut_down(self, leasing: threading.Thread) -> None:
        self._stop_leasing()
        timeout = self._config.shutdown_timeout
        running = sum(not lease.job._is_quiet for lease in self._running_leases())
        if running and not self.is_aborted:
            noun = "job" if running == 1 else "jobs"
            if timeout == math.inf:
                log.warning("stopping: waiting for %d running %s", running, noun)
            else:
                log.warning("stopping: waiting up to %g s for %d running %s", timeout, running, noun)
        self._supervise(lambda: not self._running or self.signals.count > 1 or self.is_aborted, timeout)
        unfinished = [lease for lease in self._running_leases() if self._cancel(lease, "the worker is stopping")]
        self._supervise(self._have_slots_ended, _UNWIND_TIMEOUT)
        self._supervise(lambda: not leasing.is_alive(), _LEASE_POLL + 1)
        self._has_ended_leasing = True
        for lease in unfinished:  # last, since a handler that ignores its cancellation runs until the process exits
            self._report(lease, back=True)
        self._supervise(lambda: not self._held, 1 if self._error else _FINAL_REPORT_TIMEOUT)
        self._supervise(lambda: not self.signals.may_repeat(), math.inf)  # after work, a repeat would end the process

    def _have_slots_ended(self) -> bool:
        return not any(thread.is_alive() for thread in self._slot_threads)

    def _running_leases(self) -> list[_Lease]:
        with self._lock:
            return list(self._running)

    def _request(self, request: _Request, retry_for: float | None = None) -> Any:
        request.is_served = self._is_served
        result = self._transport.request(request, retry_for=retry_for)
        self._is_served = True
        return result

    def _pause_after(self, error: Error, action: str, delay: float = 1) -> None:
        """Log an error and pause, or raise the error if retrying cannot help."""
        is_temporary = isinstance(error, Unavailable) or error.status >= 500 or error.status == 413
        if not is_temporary:
            raise error
        self._warn_retry(error, action)
        self._closed.wait(delay)

    def _warn_retry(self, error: Error, action: str) -> None:
        if not isinstance(error, Unavailable):  # the client has logged that
            self._transport.reachability().warn_refusal(f"cannot {action}, retrying", error)

    def _lease_loop(self) -> None:
        config = self._config
        name = config.name or re.sub(r"[^!-~]", "_", f"{socket.gethostname()[:80]}-{os.getpid()}")
        handlers = config.handlers
        rotation = _KindRotation(list(handlers))
        while True:
            with self._lock:
                count = min(self._may_lease.wait_for(lambda: self._demand() or self._stopping.is_set()), _MAX_LEASES)
                if handlers.keys() != config.handlers.keys():
                    rotation = _KindRotation(list(config.handlers))
                handlers = config.handlers
            if self._is_stopping():
                self._has_ended_leasing = True
                return
            kinds, wait = rotation.next()
            path = "/v1/work/" + ",".join(map(_segment, kinds))
            query = {"worker": name, "lease": config.lease, "jobs": count}
            parse = partial(_parse_object, "jobs")
            request = _Request("POST", path, query, headers=self.lease_headers, wait=wait, parse=parse)
            asked_at = time.monotonic()
            try:
                batch = self._request(request, retry_for=5)
            except Error as error:
                if len(kinds) > 1 and error.code == "invalid":
                    rotation.start()
                else:
                    self._pause_after(error, "lease jobs")
                continue
            jobs = batch["jobs"] if batch else []
            rotation.record(len(jobs))
            if not jobs:
                self._reset_streak()
            leases = []
            for leased in jobs:
                kind = kinds[0] if len(kinds) == 1 else leased["action"]["kind"]
                leases.append(_new_lease(leased, handlers[kind], "lookup" in batch))
            if jobs:
                self.on_batch(batch)
            self._accept(self._hold(leases, asked_at))
            del leases

    def _hold(self, leases: list[_Lease], asked_at: float) -> list[_Lease]:
        """Begin to renew new leases, and return those that are still valid.

        A blocked process reads a response late, when other workers may have its jobs.
        """
        tickets = [lease.ticket for lease in leases]
        if not tickets:
            return leases
        with self._lock:
            self._held.update(tickets)
            self.on_lease(tickets)
        refused: set[str] = set()
        if time.monotonic() - asked_at > self._config.lease / 3:
            with contextlib.suppress(Error):  # the renewal loop tries again
                refused.update(self._renewals.renew_all(tickets))
            self._forget(*refused)
        return [lease for lease in leases if lease.ticket not in refused]

    def _demand(self) -> int:
        """Return how many jobs to request. Outcomes that the node lacks count too, or they would pile up.

        A subclass may lease ahead of its slots. That raises the bound only as far as the node has accepted reports.
        """
        room = self._room()
        target = min(len(self._slots) + room, self._config.concurrency + self._streak)
        return max(min(room, _LEASES_PER_SLOT * target - len(self._held)), 0)

    def _reset_streak(self) -> None:
        with self._lock:
            self._streak = 0

    def _room(self) -> int:
        """Return how many more jobs the slots can take: one for each free slot, once every leased job has started.

        Short jobs end as they start, so one request then fills all slots. Without the condition the
        slots form two groups that take turns, which doubles the requests.
        """
        return max(self._config.concurrency - len(self._slots), 0) if self._ready.empty() else 0

    def _accept(self, leases: list[_Lease]) -> None:
        with self._lock:
            if not self._admit(leases):
                return
            for lease in leases:
                self._ready.put(lease)
            while len(self._slot_threads) < len(self._slots):
                self._slot_threads.append(self._start("slot_loop", self._slot_loop))

    def _admit(self, leases: list[_Lease]) -> bool:
        """Give each lease a slot and report success. A worker that is stopping releases them instead."""
        with self._lock:
            if self._is_stopping():
                for lease in leases:
                    self._report(lease, back=True)
                return False
            self._slots.update(leases)
            self._running.update(leases)
            for lease in leases:
                lease.job._worker = self
                lease.job._signals = self.signals
                lease.job._new_steps = self._new_steps
                lease.job._on_first_text = self._texts.wake
            return True

    def _slot_loop(self) -> None:
        with contextlib.closing(self._new_runner()) as runner:
            while lease := self._ready.get():
                if self._ready.empty():
                    with self._lock:
                        self._may_lease.notify()
                if self._load_input(lease):
                    outcome = runner.run(lease.call)
                    self._finish(lease, outcome)
                    _drop_tracebacks(outcome)
                    del outcome
                with self._lock:
                    self._slots.remove(lease)
                    if self._ready.empty():  # otherwise the slot that takes the last job notifies
                        self._may_lease.notify()
                del lease

    def _load_input(self, lease: _Lease) -> bool:
        """Download an input that was too large to come with the lease. Report whether the job can start."""

        def parse(content: bytes) -> bytes:
            if len(content) != lease.input_bytes:
                raise ValueError(f"expected {lease.input_bytes} bytes")
            return content

        if not lease.has_input:
            request = _Request("GET", f"/v1/leases/{lease.ticket}/input", parse=parse)
            try:
                lease.job.input = self._request(request)
            except Error as error:
                if self._cancel(lease, f"cannot download the input: {error}"):
                    self._report(lease, back=True, retry_after="5s")
        return not lease.job.cancelled.is_set()

    def _finish(self, lease: _Lease, outcome: _Outcome) -> None:
        if self._settle(lease):
            self._texts.flush(lease)
            self._deliver(lease, outcome)

    def _deliver(self, lease: _Lease, outcome: _Outcome) -> None:
        """Report the outcome of a settled attempt. It blocks only for a large output or a snooze of the kind."""
        if isinstance(outcome, _Content):
            if len(outcome.body) <= _MAX_INLINE_OUTPUT:
                self._report(lease, output=_base64(outcome.body), type=outcome.media_type)
            else:
                self._complete_alone(lease, outcome)
        elif self.is_aborted and not isinstance(outcome, Exception):  # asyncio.run cancels all tasks when it ends
            self._report(lease, back=True)
        elif _snoozes_kind(outcome):
            self._snooze_kind(lease, outcome)
        else:
            self._deliver_failure(lease, outcome)

    def _deliver_failure(self, lease: _Lease, error: BaseException) -> None:
        failure, report = lease.job._record_failure(error), _failure_report(error)
        if not failure.is_interruption():
            lease.call.log_failure(report, error)  # at once, so that the handler's frames can be freed
        self._failures.add(lease, failure, report, self._config.concurrency)

    def _snooze_kind(self, lease: _Lease, snooze: BaseException) -> None:
        """Send a snooze in its own request, since a batch has no scope. The slot takes no job meanwhile."""
        report = _failure_report(snooze)
        lease.call.log_failure(report, snooze)
        query = {"back": "true", "retry_after": report["retry_after"], "scope": "kind"}
        request = _Request("DELETE", f"/v1/leases/{lease.ticket}", query, parse=partial(_parse_object, "id"))
        try:
            self._request(request, retry_for=math.inf)
        except Error:  # a batch handles each kind of refusal
            self._report(lease, **report)
        else:
            self._forget(lease.ticket)

    def _fail(self, lease: _Lease, report: dict[str, Any]) -> None:
        """Fail an attempt whose outcome a node has rejected."""
        lease.call.log_failure(report)
        self._report(lease, **report)

    def _complete_alone(self, lease: _Lease, output: _Content) -> None:
        """Send an output in its own request, or report why it was rejected."""
        try:
            self._upload(lease, output)
        except Error as error:
            reason = str(error)
            if error.status == 413 and not error.code:
                limit = "a proxy's limit on request bodies (HTTP 413; client_max_body_size in nginx)"
                reason = f"{len(output.body)} bytes exceed {limit}"
            elif error.status == 507 and not self._closed.is_set():
                reason = f"{_NO_ROOM}: {reason}"
            self._fail(lease, {"error": f"the output was rejected: {reason}", "final": error.status == 413})
        else:
            self._forget(lease.ticket)

    def _upload(self, lease: _Lease, output: _Content) -> None:
        """Send an output, and send it again while the nodes have no room."""
        path = f"/v1/leases/{lease.ticket}"
        headers = {"Content-Type": output.media_type}
        request = _Request("PUT", path, {}, output.body, headers, parse=partial(_parse_object, "id"))
        deadline = time.monotonic() + _MAX_OUTPUT_WAIT
        while True:
            try:
                self._request(request, retry_for=math.inf)
                return
            except Error as error:
                if error.status != 507 or time.monotonic() > deadline or self._closed.is_set():
                    raise
                self._pause_after(error, "upload an output", _RESEND_DELAY)

    def _settle(self, lease: _Lease) -> bool:
        """Claim the right to decide the attempt's outcome. Only the first caller gets it."""
        with self._lock:
            is_first = lease in self._running
            self._running.discard(lease)
            return is_first

    def _cancel(self, lease: _Lease, reason: str) -> bool:
        """Like _settle, and tell the handler to return."""
        if not self._settle(lease):
            return False
        if not reason.startswith(_TIMED_OUT) and not lease.job._is_quiet:  # the call logs a timeout as a failure
            log.warning(lease.job._log_template("cancelling attempt %d: %s"), lease.job.id, lease.job.attempt, reason)
        lease.cancelled_at = time.monotonic()
        lease.stuck_at = lease.cancelled_at + _UNWIND_TIMEOUT
        lease.call.cancel(reason)
        self._answer_start(lease, "lease_ended")
        return True

    def _answer_start(self, lease: _Lease, answer: _Start) -> None:
        with self._lock:
            done, lease.on_start = lease.on_start, None
        if done:
            done(answer)

    def _forget(self, *tickets: str) -> None:
        with self._lock:
            self._held.difference_update(tickets)
            self._streak += len(tickets)
            self._may_lease.notify()

    def _report(self, lease: _Lease, **outcome: object) -> None:
        report = _Report(lease, outcome)
        with self._lock:
            self._reports.items.append(report)
            self._may_report.notify()

    def _report_loop(self) -> None:
        while True:
            with self._lock:
                self._may_report.wait_for(lambda: self._reports.items or self._closed.is_set())
                if self._closed.is_set():
                    return
            self._report_batch()

    def _report_batch(self) -> None:
        with self._lock:
            batch = self._reports.fill(self._reports.items.popleft())
        try:
            self._send_reports(batch)
        except Error as error:
            if error.status == 413 and self._resend_smaller(batch):
                return
            self._reset_streak()
            self._pause_after(error, "report results")
            with self._lock:
                self._reports.items.extend(batch)

    def _send_reports(self, batch: list[_Report]) -> None:
        request = _batch_request("/v1/leases", {}, batch)
        if not all(report.lease.is_started for report in batch):
            unstarted = ",".join("0" if report.lease.is_started else "1" for report in batch)
            request.headers = {**request.headers, "Workmanager-Unstarted": unstarted}
        replies = self._request(request)
        finished = []
        should_pause = False
        for report, reply in zip(batch, replies):
            error = _line_error(reply)
            if error and self._report_again(report, error):
                should_pause = True
            elif "start" in report.outcome:
                self._finish_start(report.lease, error)
            else:
                finished.append(report.lease.ticket)
                job = report.lease.job
                if error:
                    self.on_rejected(report)
                if error and not (error.status == 410 and job._is_quiet):
                    log.warning(job._log_template("a report was rejected: %s"), job.id, error)
        with self._lock:
            self._forget(*finished)
            if should_pause:
                self._reset_streak()
        if should_pause:
            self._closed.wait(0.5)

    def _finish_start(self, lease: _Lease, error: Error | None) -> None:
        if error is None:
            self._answer_start(lease, "started")
        elif error.code == "already_started":
            self._answer_start(lease, "already_started")
        elif error.status in _LOST_LEASE_STATUSES:
            if self._cancel(lease, str(error)):
                self._forget(lease.ticket)
        else:
            if not self._has_warned_of_starts:
                self._has_warned_of_starts = True
                log.warning("a job may run twice, since the node does not record starts; upgrade it: %s", error)
            self._answer_start(lease, "unsupported")

    def _report_again(self, report: _Report, error: Error) -> bool:
        """Repeat or replace a report that a node has rejected. Report whether that is possible."""
        lease, outcome = report.lease, report.outcome
        if error.status in _TEMPORARY_STATUSES or error.status >= 500:
            self._transport.reachability().warn_refusal("cannot report a result, retrying", error)
            self._report(lease, **outcome)
        elif error.status in (413, 422) and ("output" in outcome or outcome.get("retry_after")):
            self._fail(lease, {"error": f"the result was rejected: {error}", "final": "output" in outcome})
        else:
            return False
        return True

    def _resend_smaller(self, batch: list[_Report]) -> bool:
        """Send a batch that was too large in smaller requests. Report whether that is possible."""
        lease, outcome = batch[0].lease, batch[0].outcome
        if len(batch) > 1:
            with self._lock:
                self._reports.halve(batch)
                self._reports.items.extendleft(reversed(batch))
        elif outcome.get("output"):  # it may fit without base64
            self._complete_alone(lease, _Content(base64.b64decode(outcome["output"]), outcome["type"]))
        elif outcome.get("stderr"):
            stderr = base64.b64decode(outcome["stderr"])
            outcome["stderr"] = _base64(stderr[len(stderr) // 2 + 1 :])
            self._report(lease, **outcome)
        else:
            return False
        return True

    def _renew_loop(self) -> None:
        while not self._closed.wait(self._renewal_interval):
            with self._lock:
                tickets = list(self._held)
                self.on_renewal(tickets)
            try:
                self._renew_all(tickets)
            except Error as error:
                self._pause_after(error, "renew leases", 0)  # a pause could outlast a short lease

    def _renew_all(self, tickets: list[str]) -> None:
        running = self._running_leases()
        progress = {lease.ticket: lease.job._latest_progress[0] for lease in running if lease.job._latest_progress}
        for ticket in self._renewals.renew_all(tickets, progress):
            for lease in self._running_leases():
                if lease.ticket == ticket:
                    self._renew_alone(lease, progress.get(ticket))

    def _renew_alone(self, lease: _Lease, done: float | None) -> None:
        """Renew one lease, with its progress. Unlike a batch, this gives the reason for a refusal."""
        try:
            self._renewals.renew_one(lease.ticket, done)
        except Error as error:
            if isinstance(error, Unavailable) or error.status not in _LOST_LEASE_STATUSES:
                self._warn_retry(error, "renew a lease")
            elif self._cancel(lease, str(error)):
                self._forget(lease.ticket)
