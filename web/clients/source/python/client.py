"""Client, which submits, queries and controls jobs, and starts workers."""

from __future__ import annotations

import contextlib
import contextvars
import itertools
import math
import os
import sys
import threading
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, tzinfo
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, Union, cast, overload

from .attempt import Handler
from .awaiting import _call_in_thread, _Result, _same_arguments, _wait_or_abort
from .deadlocks import _plain_wait
from .encoding import _base64, _duration, _given, _parse_delay, _timestamp, _to_seconds
from .errors import Error, _reject_empty_time, log
from .handler_process import _HandlerProcess
from .loop_worker import _LoopWorker
from .models import Action, Counts, Duration, Filter, Job, Limit, Schedule, Submission, TextUpdate, _HeadersFunction
from .nodes import _Nodes
from .options import (
    _action_filter,
    _arg_list,
    _check_text,
    _filter_params,
    _HeaderSource,
    _listed_ids,
    _new_submission,
    _reject_filter,
)
from .runners import _LoopRunner, _NewRunner, _thread_runners
from .signals import _signals
from .transport import _RESPONSE_TIMEOUT, _check_url, _Request, _split_nodes, _tls_context, _Transport, _trim
from .values import _data_to_json, _encode
from .worker import _Worker
from .worker_config import _handlers, _WorkerConfig

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

    from typing_extensions import Unpack  # type checkers have it built in


# Times are in seconds.
_ABORT_TIMEOUT = 30.0  # for a cancelled work_async; it exceeds the sum of the waits in _Worker._shut_down

_JOBS_PER_READ = 100  # that jobs_async takes from its thread at once

_DELAYED_STATES = ("retrying", "snoozed", "scheduled")
_WAITING_STATES = (*_DELAYED_STATES, "unanswered", "held")  # of queued jobs; only filters have them

# Not a Sequence, which a single ID is too.
_JobList = Union[list[str], list[Job], list[Union[Job, str]], tuple[Union[Job, str], ...], set[str], frozenset[str]]


class Client:
    """A connection to a node or a pair. Threads, event loops and forked processes may share it.

    nodes, token and ca default to WORKMANAGER_NODE, WORKMANAGER_TOKEN and WORKMANAGER_CA, as in
    client.env. A node without a scheme uses https if there is a CA. A token "@FILE" is read from
    that file for each request. While no node is available, a call retries for retry_for seconds
    and then raises Unavailable.

    Each submit calls headers in the caller's context, and adds the result to the job's headers.
    If that fails, the job is submitted without them.
    """

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        retry_for: Duration = 30,
        headers: _HeadersFunction | None = None,
    ) -> None:
        nodes = nodes or os.environ.get("WORKMANAGER_NODE") or "http://127.0.0.1:5000"
        addresses = _split_nodes(nodes)
        if not addresses:
            raise ValueError(f"no node in {nodes!r}; example: https://10.0.0.1:5000")
        ca_file = _trim(os.fspath(ca or os.environ.get("WORKMANAGER_CA") or ""))
        urls = [_check_url(address, "https" if ca_file else "http") for address in addresses]
        tls = None
        if any(url.startswith("https:") for url in urls):
            tls = _tls_context(ca_file, None if ca else os.environ.get("WORKMANAGER_CA_DATA"))
        token = _trim(os.environ.get("WORKMANAGER_TOKEN", "") if token is None else token or "")

        self._retry_for = _to_seconds(retry_for, "retry_for")
        self._transport = _Transport(urls, tls, token, self._retry_for)
        self._nodes = _Nodes(self._transport)
        self._urls = self._transport.urls  # for workmanager_django
        self._header_source = _HeaderSource(headers)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close idle connections."""
        self._nodes.close()

    def submit(
        self,
        kind: str,
        data: object = None,
        *,
        key: str | None = None,
        name: str | None = None,
        label: str | None = None,
        args: Sequence[str] = (),
        priority: int | None = None,
        retries: int | None = None,
        timeout: Duration | None = None,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        max_backoff: Duration | None = None,
        group: str | None = None,
        unique: bool = False,
        parallel: bool = False,
        ack: Literal["both", "local"] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Job:
        """Submit a job whose input is data: bytes, text, or any other value as JSON.

        Submitting again with the same key returns the same job. run_at needs a time zone.
        The calls of concurrent threads share requests, and have no order.

        The jobs of a group run one at a time, in order. A unique job, which takes no key, replaces
        those of its group and kind that wait. A parallel job waits for nothing, and the other jobs
        of its group wait for it.

        headers, at most 2 KiB in all, are seen only by the handler. They override the client's by name.
        """
        options = {
            "key": key,
            "name": name,
            "label": label,
            "args": args,
            "priority": priority,
            "retries": retries,
            "timeout": timeout,
            "delay": delay,
            "run_at": run_at,
            "max_backoff": max_backoff,
            "group": group,
            "unique": unique,
            "parallel": parallel,
            "ack": ack,
            "headers": self._header_source.collect(headers),
        }
        return self._nodes.submit(_new_submission(kind, data, **options))

    def submit_many(
        self, jobs: Iterable[Mapping[str, Any]], *, ack: Literal["both", "local"] | None = None
    ) -> list[Job]:
        """Submit jobs in order, in few requests, and return them in that order.

        Each job has the arguments of submit except ack, as in {"kind": "mail", "data": user, "retries": 5}.
        All are encoded before the first is sent.

        After a refusal or an outage, it sends no further request and raises SubmitFailed. The later jobs
        of the same request may be stored, but none that its group orders after a job that is not.
        """
        return self._nodes.submit_many(self._listed_submission(job, ack) for job in jobs)

    def get(self, job: Job | str) -> Job:
        """Return the current state of a job, given the job or its ID."""
        return self._nodes.get(job)

    def wait(self, job: Job | str, timeout: Duration | None = None) -> Job:
        """Return the job once it has completed, failed or been cancelled, or raise TimeoutError."""
        with _plain_wait():
            return self._nodes.wait(job, _wait_timeout(timeout))

    def output(self, job: Job | str, timeout: Duration | None = None) -> bytes:
        """Wait for a job and return its output, or raise JobFailed."""
        with _plain_wait():
            return self._nodes.output(job, _wait_timeout(timeout))

    @_same_arguments(submit)
    async def submit_async(self, kind: str, data: object = None, *, ack: str | None = None, **options: Any) -> Job:
        """Like submit. Concurrent calls share requests, and have no order, even in a group.

        A cancelled call makes no further try, but its job may exist, as after Unavailable.
        """
        return await self._nodes.submit_async(self._listed_submission({"kind": kind, "data": data, **options}, ack))

    async def submit_many_async(
        self, jobs: Iterable[Mapping[str, Any]], *, ack: Literal["both", "local"] | None = None
    ) -> list[Job]:
        """Like submit_many. It reads jobs in a thread. After a cancellation, any of them may exist."""
        return await self._call_in_pool(self.submit_many, jobs, ack=ack)

    async def get_async(self, job: Job | str) -> Job:
        """Like get."""
        return await self._call_in_pool(self.get, job)

    async def wait_async(self, job: Job | str, timeout: Duration | None = None) -> Job:
        """Like wait. Cancelling the call does not cancel the job.

        Concurrent waits share a few requests. One may return 0.1 s late for each 1,000 of them.
        """
        with _plain_wait():
            return await self._nodes.wait_async(job, _wait_timeout(timeout))

    async def output_async(self, job: Job | str, timeout: Duration | None = None) -> bytes:
        """Like output. It waits as wait_async does."""
        with _plain_wait():
            return await self._nodes.output_async(job, _wait_timeout(timeout))

    def follow(self, job: Job | str, timeout: Duration | None = None) -> Iterator[TextUpdate]:
        """Yield the text that a job's handler emits, from its start, until the job has ended or TimeoutError.

        The text is a preview, so call output afterwards.
        """
        yield from self._nodes.follow(job, _wait_timeout(timeout))

    async def follow_async(self, job: Job | str, timeout: Duration | None = None) -> AsyncIterator[TextUpdate]:
        """Like follow. Concurrent calls share a few requests with the waits."""
        async for update in self._nodes.follow_async(job, _wait_timeout(timeout)):
            yield update

    def answer(self, job: Job | str, name: str, value: object = True) -> None:
        """Give a job the JSON value for its wait_for with that name, even before it waits.

        The first answer stays. A different one, or one after the timeout, raises Error with the code "conflict".
        """
        self._nodes.put_answer(job, name, _encode_answer(value))

    async def answer_async(self, job: Job | str, name: str, value: object = True) -> None:
        """Like answer."""
        await self._call_in_pool(self._nodes.put_answer, job, name, _encode_answer(value))

    def jobs(self, *, limit: int | None = None, **where: Unpack[Filter]) -> Iterator[Job]:
        """Yield the jobs that match a filter, or all jobs, oldest first."""
        return itertools.islice(self._nodes.matching_jobs(_filter_params(where)), limit)

    def count(self, **where: Unpack[Filter]) -> Counts:
        """Return how many of the jobs that match a filter, or of all jobs, are in each state."""
        params = _filter_params(where)
        totals = self._nodes.totals(params)
        if totals is None:
            totals = Counter(job["state"] for job in self._nodes.matching_jobs(params))
        return cast(Counts, {state: totals.get(state, 0) for state in Counts.__annotations__})

    @overload
    def cancel(self, job: Job | str) -> Job: ...
    @overload
    def cancel(self, job: _JobList, *, dry_run: bool = False) -> Action: ...
    @overload
    def cancel(self, *, dry_run: bool = False, **where: Unpack[Filter]) -> Action: ...
    def cancel(
        self, job: Job | str | _JobList | None = None, *, dry_run: bool = False, **where: Unpack[Filter]
    ) -> Job | Action:
        """Cancel a job and return it, or cancel the jobs of a list or a filter. An ended job does not change."""
        return self._apply_action("cancel", job, where, dry_run, {})

    @overload
    def purge(self, job: Job | str) -> Job: ...
    @overload
    def purge(self, job: _JobList, *, dry_run: bool = False) -> Action: ...
    @overload
    def purge(self, *, dry_run: bool = False, **where: Unpack[Filter]) -> Action: ...
    def purge(
        self, job: Job | str | _JobList | None = None, *, dry_run: bool = False, **where: Unpack[Filter]
    ) -> Job | Action:
        """Like cancel, but also erase the names, inputs, outputs and errors of the jobs, including ended ones.

        It misses the jobs that handlers submit meanwhile, so repeat it until it changes nothing.
        """
        return self._apply_action("purge", job, where, dry_run, {})

    @overload
    def retry(self, job: Job | str, *, redo: str | None = None) -> Job: ...
    @overload
    def retry(self, job: _JobList, *, redo: str | None = None, dry_run: bool = False) -> Action: ...
    @overload
    def retry(self, *, redo: str | None = None, dry_run: bool = False, **where: Unpack[Filter]) -> Action: ...
    def retry(
        self,
        job: Job | str | _JobList | None = None,
        *,
        redo: str | None = None,
        dry_run: bool = False,
        **where: Unpack[Filter],
    ) -> Job | Action:
        """Queue a failed job again and return it, or retry the failed jobs of a list or a filter.

        redo names a failed step or run to repeat, even if the handler has acted on its failure. * matches any text.
        A job that has none raises Error with the code "conflict", and is skipped in a list or a filter.
        """
        if redo == "":
            raise ValueError('redo is empty; give the name of a failed step, or a pattern such as "page *"')
        return self._apply_action("retry", job, where, dry_run, _given({"redo": redo}))

    @overload
    def reschedule(
        self, job: Job | str, *, delay: Duration | None = None, run_at: datetime | str | None = None
    ) -> Job: ...
    @overload
    def reschedule(
        self,
        job: _JobList,
        *,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        dry_run: bool = False,
    ) -> Action: ...
    @overload
    def reschedule(
        self,
        *,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        dry_run: bool = False,
        **where: Unpack[Filter],
    ) -> Action: ...
    def reschedule(
        self,
        job: Job | str | _JobList | None = None,
        *,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        dry_run: bool = False,
        **where: Unpack[Filter],
    ) -> Job | Action:
        """Move the start of a scheduled, snoozed or retrying job, by default to now, and return the job.

        A list or a filter may replace the job. A filter must have one of these three states.
        A job that has waits_for is refused.
        """
        start = _given({"delay": _duration(delay), "run_at": _timestamp(run_at)})
        _reject_empty_time(start)
        return self._apply_action("reschedule", job, where, dry_run, start)

    def set_schedule(
        self,
        name: str,
        cron: str,
        kind: str,
        data: object = None,
        *,
        zone: str | tzinfo = "UTC",
        catch_up: Duration | None = None,
        overlap: bool = False,
        label: str | None = None,
        args: Sequence[str] = (),
        priority: int | None = None,
        retries: int | None = None,
        timeout: Duration | None = None,
        max_backoff: Duration | None = None,
        owner: str | None = None,
    ) -> Schedule:
        """Create or replace a schedule, which submits a job at the times of a cron expression.

        Setting an unchanged schedule does nothing. A missed slot still runs within catch_up, 24 hours by
        default. A job waits for that of the previous slot, unless overlap is true. owner is for operators.
        """
        _check_text("label", label)
        spec = {
            "cron": cron,
            "zone": str(zone),
            "catch_up": _duration(catch_up),
            "overlap": bool(overlap),
            "kind": kind,
            "data": _base64(_encode(data).body),
            "label": label,
            "args": _arg_list(args),
            "priority": priority,
            "retries": retries,
            "timeout": None if timeout is None else _parse_delay(timeout, "timeout"),
            "max_backoff": _duration(max_backoff),
        }
        return self._nodes.put_schedule(name, _given(spec), owner)

    def schedules(self) -> list[Schedule]:
        """Return the schedules, with their last outcomes and next times."""
        return self._nodes.schedules()

    def run_schedule(self, name: str, *, owner: str | None = None) -> Job:
        """Submit a schedule's job now. It waits for the schedule's open jobs, unless the schedule has overlap."""
        return self._nodes.run_schedule(name, owner)

    def remove_schedule(self, name: str, *, owner: str | None = None) -> None:
        """Remove a schedule. The jobs that it has submitted stay."""
        self._nodes.remove_schedule(name, owner)

    def set_limit(
        self,
        kind: str,
        *,
        concurrency: int | None = None,
        per_label: int | None = None,
        rate: str | None = None,
        fair: bool | None = None,
    ) -> Limit:
        """Change a kind's limits, and return those in effect. It requires an operator's token.

        concurrency bounds the running jobs, per_label those of each label, and rate the starts, as in "100/1m".
        An option that is not given keeps its value. 0 removes a limit, and "" the rate.
        """
        changes = _given({"concurrency": concurrency, "per_label": per_label, "rate": rate, "fair": fair})
        limit = self._nodes.change_limit(kind, changes)
        return cast(Limit, {name: limit[name] for name in Limit.__annotations__ if limit.get(name)})

    def ended(
        self, kind: str | None = None, *, after: str | None = None, follow: bool = True
    ) -> Iterator[tuple[Job, str]]:
        """Yield (job, cursor) for each job that completes, fails or is cancelled.

        Store the cursor once the job is handled, and pass it as after to resume. Jobs may repeat,
        but none is skipped. With follow, the iterator never ends and outlasts any outage.
        """
        yield from self._nodes.ended(kind, after, follow)

    async def jobs_async(self, *, limit: int | None = None, **where: Unpack[Filter]) -> AsyncIterator[Job]:
        """Like jobs."""
        jobs = self.jobs(limit=limit, **where)
        while some := await self._nodes.run_async(lambda: list(itertools.islice(jobs, _JOBS_PER_READ))):
            for job in some:
                yield job

    async def count_async(self, **where: Unpack[Filter]) -> Counts:
        """Like count."""
        return await self._call_in_pool(self.count, **where)

    @overload
    async def cancel_async(self, job: Job | str) -> Job: ...
    @overload
    async def cancel_async(self, job: _JobList, *, dry_run: bool = False) -> Action: ...
    @overload
    async def cancel_async(self, *, dry_run: bool = False, **where: Unpack[Filter]) -> Action: ...
    async def cancel_async(
        self, job: Job | str | _JobList | None = None, *, dry_run: bool = False, **where: Unpack[Filter]
    ) -> Job | Action:
        """Like cancel."""
        return await self._call_in_pool(self.cancel, job, dry_run=dry_run, **where)

    @overload
    async def purge_async(self, job: Job | str) -> Job: ...
    @overload
    async def purge_async(self, job: _JobList, *, dry_run: bool = False) -> Action: ...
    @overload
    async def purge_async(self, *, dry_run: bool = False, **where: Unpack[Filter]) -> Action: ...
    async def purge_async(
        self, job: Job | str | _JobList | None = None, *, dry_run: bool = False, **where: Unpack[Filter]
    ) -> Job | Action:
        """Like purge."""
        return await self._call_in_pool(self.purge, job, dry_run=dry_run, **where)

    @overload
    async def retry_async(self, job: Job | str, *, redo: str | None = None) -> Job: ...
    @overload
    async def retry_async(self, job: _JobList, *, redo: str | None = None, dry_run: bool = False) -> Action: ...
    @overload
    async def retry_async(
        self, *, redo: str | None = None, dry_run: bool = False, **where: Unpack[Filter]
    ) -> Action: ...
    async def retry_async(
        self,
        job: Job | str | _JobList | None = None,
        *,
        redo: str | None = None,
        dry_run: bool = False,
        **where: Unpack[Filter],
    ) -> Job | Action:
        """Like retry."""
        return await self._call_in_pool(self.retry, job, redo=redo, dry_run=dry_run, **where)

    @overload
    async def reschedule_async(
        self, job: Job | str, *, delay: Duration | None = None, run_at: datetime | str | None = None
    ) -> Job: ...
    @overload
    async def reschedule_async(
        self,
        job: _JobList,
        *,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        dry_run: bool = False,
    ) -> Action: ...
    @overload
    async def reschedule_async(
        self,
        *,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        dry_run: bool = False,
        **where: Unpack[Filter],
    ) -> Action: ...
    async def reschedule_async(
        self,
        job: Job | str | _JobList | None = None,
        *,
        delay: Duration | None = None,
        run_at: datetime | str | None = None,
        dry_run: bool = False,
        **where: Unpack[Filter],
    ) -> Job | Action:
        """Like reschedule."""
        return await self._call_in_pool(self.reschedule, job, delay=delay, run_at=run_at, dry_run=dry_run, **where)

    @_same_arguments(set_schedule)
    async def set_schedule_async(self, *args: Any, **options: Any) -> Schedule:
        """Like set_schedule."""
        return await self._call_in_pool(self.set_schedule, *args, **options)

    async def schedules_async(self) -> list[Schedule]:
        """Like schedules."""
        return await self._call_in_pool(self.schedules)

    async def run_schedule_async(self, name: str, *, owner: str | None = None) -> Job:
        """Like run_schedule."""
        return await self._call_in_pool(self.run_schedule, name, owner=owner)

    async def remove_schedule_async(self, name: str, *, owner: str | None = None) -> None:
        """Like remove_schedule."""
        await self._call_in_pool(self.remove_schedule, name, owner=owner)

    @_same_arguments(set_limit)
    async def set_limit_async(self, *args: Any, **options: Any) -> Limit:
        """Like set_limit."""
        return await self._call_in_pool(self.set_limit, *args, **options)

    async def ended_async(
        self, kind: str | None = None, *, after: str | None = None, follow: bool = True
    ) -> AsyncIterator[tuple[Job, str]]:
        """Like ended."""
        async for entry in self._nodes.ended_async(kind, after, follow):
            yield entry

    def work(
        self,
        kind: str | Mapping[str, Handler],
        handler: Handler | None = None,
        *,
        concurrency: int = 1,
        shutdown_timeout: Duration = 25,
        lease: Duration = 30,
        name: str | None = None,
        stop: threading.Event | None = None,
        signals: bool = True,
    ) -> None:
        """Call handler for each job of a kind, in concurrency threads, until told to stop.

        With work({"mail": send, "report": build}), several kinds share the slots. Higher priority
        goes first, and at equal priority the kinds take turns.

        The handler's result is the job's output, encoded like the data of submit. An exception
        fails the attempt; see also Snooze, Retry and Permanent. Async handlers share one event loop,
        which they should not block. Their tasks are cancelled when Attempt.cancelled is set.

        Each attempt runs in its own copy of the context variables. Its failure or timeout is logged in
        that copy: as a warning if the job will be retried, and otherwise as an error.

        SIGTERM, SIGINT or stop ends the leasing. Running handlers get shutdown_timeout seconds, or
        until a signal that comes a second or more later; then they are cancelled and their jobs released.
        So are the jobs that a signal makes fail, as when it ends a handler's child. Signals are handled
        only if signals is true and work runs in the main thread. If the process dies, other workers
        get its jobs within lease seconds.

        The worker outlasts any outage. It raises Error if all nodes reject it, or if the handlers in
        all its slots have outlived their timeouts by 60 s, or their cancellations by an hour.

        Call work under if __name__ == "__main__". A process pool may import the script again, and
        during that import work raises Error.

        Under "workmanager worker --handlers", that worker holds the leases and handles the signals. Then
        shutdown_timeout, lease and name have no effect, and a process may call work only once.
        """
        timeouts = _worker_timeouts(shutdown_timeout, lease)
        config = _WorkerConfig(_handlers(kind, handler), concurrency, *timeouts, name, stop, signals, self._nodes)
        self._work_with(config)

    async def work_async(
        self,
        kind: str | Mapping[str, Handler],
        handler: Handler | None = None,
        *,
        concurrency: int = 1,
        shutdown_timeout: Duration = 25,
        lease: Duration = 30,
        name: str | None = None,
        stop: asyncio.Event | threading.Event | None = None,
        signals: bool = True,
    ) -> None:
        """Like work, but run all handlers on the caller's event loop, which they should not block.

        Cancelling the call cancels the running handlers and releases their jobs. That takes at most 30 s,
        and further cancellations do not interrupt it.
        """
        timeouts = _worker_timeouts(shutdown_timeout, lease)
        config = _WorkerConfig(_handlers(kind, handler), concurrency, *timeouts, name, stop, signals, self._nodes)
        await self._work_async_with(config)

    async def _call_in_pool(self, method: Callable[..., _Result], /, *args: object, **options: object) -> _Result:
        return await self._nodes.run_async(partial(method, *args, **options))

    def _listed_submission(self, job: Mapping[str, Any], ack: str | None) -> Submission:
        """Return the submission for one job of submit_many."""
        if not isinstance(job, Mapping) or "kind" not in job:
            raise TypeError('each job must be a mapping with a kind; example: [{"kind": "mail", "data": user}]')
        if "ack" in job:
            raise TypeError("ack is an option of submit_many, not of one job")
        for name in job:
            if name not in _SUBMIT_ARGUMENTS:
                raise TypeError(f"unknown option {name!r}")
        arguments = {**job, "ack": ack, "headers": self._header_source.collect(job.get("headers"))}
        return _new_submission(**arguments)

    def _apply_action(
        self, do: str, target: Job | str | _JobList | None, where: Filter, dry_run: bool, options: dict[str, str]
    ) -> Job | Action:
        """Apply an action to the jobs that match a filter, to a list of jobs, or to one job."""
        if target is None:
            return self._nodes.change_matching(do, _action_filter(where), dry_run, options)

        if isinstance(target, (list, tuple, set, frozenset)):
            _reject_filter(where, dry_run=False)
            if not target:
                return Action(matched=0, changed=0, skipped=0, why="", would_change=0 if dry_run else None)
            return self._nodes.change_matching(do, _listed_ids(target), dry_run, options)

        _reject_filter(where, dry_run)
        if do == "reschedule":
            return self._nodes.reschedule(target, options)
        if do == "retry":
            return self._nodes.retry(target, options)
        return self._nodes.purge(target) if do == "purge" else self._nodes.cancel(target)

    def _work_with(self, config: _WorkerConfig) -> None:
        with _thread_runners(config.concurrency) as new_runner:
            worker = self._new_worker(config, new_runner)
            with _signals.deliver_to(worker.signals) if config.signals else contextlib.nullcontext():
                worker.run()

    async def _work_async_with(self, config: _WorkerConfig) -> None:
        import asyncio

        new_runner = partial(_LoopRunner, asyncio.get_running_loop(), contextvars.copy_context())
        worker = self._new_worker(config, new_runner, _LoopWorker)
        with _signals.deliver_to(worker.signals) if config.signals else contextlib.nullcontext():
            finished = asyncio.wrap_future(_call_in_thread(worker.run))
            cancellation = await _wait_or_abort(finished, partial(setattr, worker, "is_aborted", True), _ABORT_TIMEOUT)
        if not cancellation:
            return finished.result()

        try:
            finished.result()
        except asyncio.InvalidStateError:
            log.warning("the worker has not stopped within %g s; its jobs will run again", _ABORT_TIMEOUT)
        except Error as error:
            log.warning("%s", error)
        raise cancellation

    def _new_worker(
        self, config: _WorkerConfig, new_runner: _NewRunner, worker_class: type[_Worker] = _Worker
    ) -> _Worker | _HandlerProcess:
        if _is_multiprocessing_import():
            raise Error(
                "cannot start a worker while multiprocessing imports this script for a child process; "
                'call work or work_async under if __name__ == "__main__":'
            )
        if connection := _HandlerProcess.take_socket():
            return _HandlerProcess(connection, config, new_runner)
        return worker_class(self._transport, config, new_runner)

    # These serve workmanager_celery and workmanager_django.

    def _request(self, method: str, path: str) -> bytes:
        return self._nodes.request(method, path)

    def _try_nodes(
        self, request: _Request, *, timeout: float = _RESPONSE_TIMEOUT, retry_for: float | None = None
    ) -> Any:
        return self._transport.request(request, timeout=timeout, retry_for=retry_for)

    def _authorization(self) -> dict[str, str]:
        return self._transport.authorization()


_SUBMIT_ARGUMENTS = frozenset(("kind", "data", *(Client.submit.__kwdefaults__ or ())))


def _encode_answer(value: object) -> bytes:
    text = _data_to_json(value)
    if text == "null":
        raise ValueError("an answer cannot be None, which wait_for returns at its timeout")
    return text.encode()


def _wait_timeout(timeout: Duration | None) -> float:
    """Return the timeout of a wait or a follow in seconds. None means no limit."""
    return math.inf if timeout is None else _to_seconds(timeout, "timeout")


def _worker_timeouts(shutdown_timeout: object, lease: object) -> tuple[float, float]:
    """Return both in seconds. None means no limit for the first, and the default for the second."""
    return (
        math.inf if shutdown_timeout is None else _to_seconds(shutdown_timeout, "shutdown_timeout"),
        30 if lease is None else _to_seconds(lease, "lease"),
    )


def _is_multiprocessing_import() -> bool:
    """Report whether a spawned child or a fork server is still importing its parent's script."""
    if "multiprocessing" not in sys.modules:  # it is slow to import
        return False
    import multiprocessing

    # Process.start checks the same private flag, which is cleared before the child's target runs.
    return getattr(multiprocessing.current_process(), "_inheriting", False)
