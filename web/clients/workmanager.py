"""A client and a worker for workmanager. It needs Python 3.9 or later and only the standard library.

    queue = workmanager.Client()
    job = queue.submit("greet", {"name": "Ann"})
    print(queue.output(job))

    # in another process
    queue.work("greet", lambda job: "Hello, " + job.json()["name"], concurrency=4)

Every node serves this file at /clients/workmanager.py, and its manual at /docs/clients.
Warnings go to the logger "workmanager".
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import inspect
import io
import ipaddress
import json
import logging
import math
import os
import random
import re
import signal
import socket
import ssl
import threading
import time
import traceback
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from queue import SimpleQueue
from typing import Any, Literal, TypedDict, Union, cast
from urllib.parse import quote, urlencode, urlsplit

__all__ = ["Attempt", "Client", "Error", "Job", "JobFailed", "Permanent", "Retry", "Snooze", "Unavailable"]

log = logging.getLogger("workmanager")

Duration = Union[float, str, timedelta]
"""Seconds, a timedelta, or a string such as "10m"."""

# Times are in seconds.
_RESPONSE_TIMEOUT = 5.0  # a node that is silent for this long, beyond a long poll, counts as frozen
_POLL = 5.0  # the long poll for a job's end or the feed
_LEASE_POLL = 2.0  # a worker's long poll, which a stop has to wait for
_MAX_RENEWAL_INTERVAL = 3.0  # bounds how late a handler learns that its job was cancelled
_UNWIND_TIMEOUT = 1.0  # for cancelled handlers to return, before their jobs are released
_FINAL_REPORT_TIMEOUT = 15.0
_SLOW_WAIT = 30.0  # wait() warns if no worker has taken a due job by then

_MAX_LEASES = 256  # per request
_MAX_RENEWALS = 1000
_MAX_OUTPUT_WAIT = 600.0  # how long an output is sent again to nodes that have no room
_RESEND_DELAY = 2.0
_MAX_REPORTS = 128
_MAX_INLINE_OUTPUT = 64 << 10
_LARGE_BODY = 1 << 20

_TEMPORARY_STATUSES = (408, 429, 502, 503, 504)
_NODE_STATUSES = (401, 405, 421, 500, 507)  # waiting does not help, but the other node may


class _JobFields(TypedDict):
    id: str
    state: Literal["queued", "leased", "completed", "failed", "cancelled"]
    kind: str
    attempts: int
    priority: int
    created_at: str
    durability: Literal["both", "local"]


class Job(_JobFields, total=False):
    """A job as the API returns it. /docs/api lists further fields."""

    name: str
    labels: list[str]
    error: str
    run_at: str
    delayed: Literal["scheduled", "retry", "snoozed"]
    finished_at: str
    output_bytes: int
    output_type: str


class Error(Exception):
    """A request failed. status and code are the API's, or 0 and "" if no node responded."""

    def __init__(self, message: str, status: int = 0, code: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class Unavailable(Error):
    """Every node was down or busy. The request may have taken effect."""


class JobFailed(Error):
    """The job has no output, because it failed or was cancelled."""

    def __init__(self, job: Job) -> None:
        reason = f"failed: {job.get('error', '')}" if job["state"] == "failed" else "was cancelled"
        super().__init__(f"job {job['id']} {reason}", code=job["state"])
        self.job = job


class Snooze(Exception):
    """Raise it in a handler to run the job again after a delay, without using a retry. The default is 60 s."""

    def __init__(self, delay: Duration | None = None) -> None:
        super().__init__(delay)
        self.delay = 60 if delay is None else delay


class Retry(Exception):
    """Raise it in a handler to fail the attempt and choose the delay before the next."""

    def __init__(self, message: str, after: Duration) -> None:
        super().__init__(message)
        self.after = after


class Permanent(Exception):
    """Raise it in a handler to fail the job without further attempts."""


@dataclass(eq=False)
class Attempt:
    """One execution of a job, as its handler sees it."""

    id: str
    """The job's ID, the same in every attempt. Use it to make side effects idempotent."""
    name: str
    attempt: int
    """The number of this attempt, from 1. Snoozes count."""
    args: list[str]
    timeout: float | None
    input: bytes = field(default=b"", repr=False)
    cancelled: threading.Event = field(default_factory=threading.Event, repr=False)
    """Set when the handler should return. Its result is then discarded."""

    def text(self) -> str:
        """Return the input as UTF-8 text."""
        return self.input.decode()

    def json(self) -> Any:
        """Return the input as a JSON value."""
        return json.loads(self.input)


class Client:
    """A connection to a node or a pair. Threads may share it.

    nodes, token and ca default to WORKMANAGER_NODE, WORKMANAGER_TOKEN and WORKMANAGER_CA, as in
    client.env. A token "@FILE" is read from that file for each request. While no node is
    available, a call retries for retry_for seconds and then raises Unavailable.
    """

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        retry_for: float = 30,
    ) -> None:
        nodes = nodes or os.environ.get("WORKMANAGER_NODE") or "http://127.0.0.1:5000"
        urls = nodes.replace(",", " ").split() if isinstance(nodes, str) else nodes
        if not urls:
            raise ValueError(f"no node in {nodes!r}; example: https://10.0.0.1:5000")
        tls = _tls_context(ca) if any(url.lower().startswith("https:") for url in urls) else None
        self._nodes = [_Node(url, tls) for url in urls]
        self._preferred = 0
        self._token = os.environ.get("WORKMANAGER_TOKEN", "") if token is None else token
        self._retry_for = retry_for
        for node in self._nodes:
            if self._token and not node.is_private():
                raise ValueError(f"{node.url}: a token is sent without TLS only to loopback; use https")

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close idle connections."""
        for node in self._nodes:
            node.close()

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
        ack: Literal["both", "local"] | None = None,
    ) -> Job:
        """Submit a job whose input is data: bytes, text, or any other value as JSON.

        Submitting again with the same key returns the same job. run_at needs a time zone.
        """
        if isinstance(args, str):
            raise TypeError(f"args must be a list of strings, such as [{args!r}]")
        query = {
            "name": name,
            "label": label,
            "arg": list(args),
            "priority": priority,
            "retries": retries,
            "timeout": _duration(timeout),
            "delay": _duration(delay),
            "run_at": run_at.isoformat() if isinstance(run_at, datetime) else run_at,
            "max_backoff": _duration(max_backoff),
            "ack": ack,
        }
        body, media_type = _encode(data)
        headers = {"Content-Type": media_type, "Idempotency-Key": key or uuid.uuid4().hex}
        return cast(Job, self._json("POST", f"/v1/kinds/{_segment(kind)}/jobs", query, body, headers))

    def get(self, job: Job | str) -> Job:
        """Return the current state of a job, given the job or its ID."""
        return cast(Job, self._json("GET", _job_path(job)))

    def wait(self, job: Job | str, timeout: float | None = None) -> Job:
        """Return the job once it has completed, failed or been cancelled, or raise TimeoutError."""
        started = time.monotonic()
        deadline = math.inf if timeout is None else started + timeout
        warn_at = started + _SLOW_WAIT
        while True:
            left = max(deadline - time.monotonic(), 0)
            retry_for = min(left, self._retry_for)
            current: Job = self._json("GET", _job_path(job), wait=min(left, _POLL), retry_for=retry_for)
            if current["state"] not in ("queued", "leased"):
                return current
            if time.monotonic() >= deadline:
                raise TimeoutError(f"job {current['id']} is still {current['state']} after {timeout} s")
            if time.monotonic() >= warn_at and current["state"] == "queued" and "delayed" not in current:
                log.warning("no worker has taken the job yet; see: workmanager job explain %s", current["id"])
                warn_at = math.inf

    def output(self, job: Job | str, timeout: float | None = None) -> bytes:
        """Wait for a job and return its output, or raise JobFailed."""
        ended = self.wait(job, timeout)
        if ended["state"] != "completed":
            raise JobFailed(ended)
        return self._request("GET", _job_path(job) + "/output")

    def cancel(self, job: Job | str) -> Job:
        """Cancel a job and return it. A job that has ended does not change."""
        return cast(Job, self._json("DELETE", _job_path(job)))

    def ended(
        self, kind: str | None = None, *, after: str | None = None, follow: bool = True
    ) -> Iterator[tuple[Job, str]]:
        """Yield (job, cursor) for each job that completes, fails or is cancelled.

        Store the cursor once the job is handled, and pass it as after to resume. Jobs may repeat,
        but none is skipped. With follow, the iterator never ends and outlasts any outage.
        """
        cursor = after or ""
        while True:
            page = self._json(
                "GET",
                "/v1/ended",
                {"kind": kind, "after": cursor or None},
                wait=_POLL if follow else 0,
                retry_for=math.inf if follow else None,
            )
            if page.get("restarted"):
                log.warning("the feed restarted at its oldest job: the cursor is unknown or too old")
            for job in page["jobs"]:
                # A cursor covers a whole page, so it is safe to store only after the page's last job.
                yield job, page["cursor"] if job is page["jobs"][-1] else cursor
            cursor = page["cursor"]
            if not follow and not page["more"]:
                return

    def work(
        self,
        kind: str,
        handler: Callable[[Attempt], object],
        *,
        concurrency: int = 1,
        shutdown_timeout: float = 25,
        lease: float = 30,
        name: str | None = None,
        stop: threading.Event | None = None,
    ) -> None:
        """Call handler for each job of a kind, in concurrency threads, until told to stop.

        The handler's result is the job's output, encoded like the data of submit. An exception
        fails the attempt; see also Snooze, Retry and Permanent.

        SIGTERM, SIGINT or stop ends the leasing. Running handlers get shutdown_timeout seconds, or
        until a second signal; then they are cancelled and their jobs released. Signals are handled
        only if work runs in the main thread. If the process dies, other workers get its jobs within
        lease seconds.

        The worker outlasts any outage, but raises Error if the nodes reject it.
        """
        if concurrency < 1:
            raise ValueError(f"concurrency must be at least 1, not {concurrency}")
        name = name or re.sub(r"[^!-~]", "_", f"{socket.gethostname()[:80]}-{os.getpid()}")
        _Worker(self, kind, handler, concurrency, lease, name).run(stop or threading.Event(), shutdown_timeout)

    def _json(self, *args: Any, **options: Any) -> Any:
        """Like _request, but decode the response. An empty response is None."""
        body = self._request(*args, **options)
        try:
            return json.loads(body) if body else None
        except ValueError:
            raise Error(f"the response is not JSON; check the node's URL: {body[:100]!r}") from None

    def _request(
        self,
        method: str,
        path: str,
        query: Mapping[str, object] | None = None,
        body: bytes = b"",
        headers: Mapping[str, str] | None = None,
        *,
        wait: float = 0,
        timeout: float = _RESPONSE_TIMEOUT,
        retry_for: float | None = None,
    ) -> bytes:
        """Send a request, which must be safe to repeat, to each node in turn until one accepts it."""
        parameters = {name: value for name, value in (query or {}).items() if value is not None}
        if wait:
            parameters["wait"] = _duration(wait)
        if encoded := urlencode(parameters, doseq=True, errors="surrogateescape"):
            path += "?" + encoded
        if len(body) >= _LARGE_BODY:
            timeout *= 3  # the node copies the body to its peer before it responds
        deadline = time.monotonic() + (self._retry_for if retry_for is None else retry_for)
        backoff = 0.1
        while True:
            failures: list[_Failure] = []
            first = self._preferred
            for step in range(len(self._nodes)):
                index = (first + step) % len(self._nodes)
                result = self._nodes[index].request(method, path, body, self._authorize(headers), wait + timeout)
                if isinstance(result, _Failure):
                    failures.append(result)
                    continue
                if failures:
                    log.warning("switched to %s: %s", self._nodes[index].url, failures[0].error)
                    self._preferred = index
                return result
            error = _combine(failures)
            delay = max(backoff * random.uniform(0.5, 1), *(failure.retry_after for failure in failures))
            if not isinstance(error, Unavailable) or time.monotonic() + delay > deadline:
                raise error
            log.warning("retrying in %.1f s: %s", delay, error)
            time.sleep(delay)
            backoff = min(backoff * 2, 5)
            timeout = min(timeout * 2, 60)  # the nodes may be slow rather than frozen

    def _authorize(self, headers: Mapping[str, str] | None) -> dict[str, str]:
        token = self._token
        if token.startswith("@"):
            with open(token[1:], encoding="utf-8") as file:
                token = file.read()
        authorization = {"Authorization": "Bearer " + token.strip()} if token else {}
        return {**(headers or {}), **authorization}


@dataclass
class _Failure:
    """Why one node did not serve a request that another node might serve."""

    error: Error
    retry_after: float = 0


def _combine(failures: list[_Failure]) -> Error:
    """Return the error of a request that failed at every node. It is Unavailable if waiting may help."""
    errors = [failure.error for failure in failures]
    busy = [error for error in errors if isinstance(error, Unavailable) and error.status]
    rejected = [error for error in errors if not isinstance(error, Unavailable)]
    cause = (busy or rejected or errors)[0]
    return type(cause)("; ".join(map(str, errors)), cause.status, cause.code)


class _Node:
    """A node's address and its idle connections."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        self.url = url if "://" in url else "http://" + url
        parts = urlsplit(self.url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"invalid node URL {url!r}; example: https://10.0.0.1:5000")
        self._host = parts.hostname
        self._port = parts.port or (443 if parts.scheme == "https" else 80)
        self._prefix = parts.path.rstrip("/")
        self._tls = tls if parts.scheme == "https" else None
        self._idle: list[http.client.HTTPConnection] = []  # append and pop are atomic
        self._pid = os.getpid()

    def is_private(self) -> bool:
        """Report whether other machines cannot read the traffic."""
        if self._tls or self._host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self._host).is_loopback
        except ValueError:
            return False

    def close(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()

    def request(self, method: str, path: str, body: bytes, headers: dict[str, str], timeout: float) -> bytes | _Failure:
        """Return the body of a successful response, or a failure. Raise Error if the request is at fault."""
        try:
            response, content = self._exchange(method, path, body, headers, timeout)
        except ssl.SSLCertVerificationError as error:
            return _Failure(Error(f"{self.url}: {error.verify_message}; check the address and WORKMANAGER_CA"))
        except (OSError, http.client.HTTPException) as error:
            return _Failure(Unavailable(f"{self.url}: {error}"))
        if warning := response.getheader("Workmanager-Warning"):
            log.warning("%s", warning)
        if response.status // 100 == 2:
            return content
        try:
            problem = json.loads(content)
            detail, code = problem["detail"], problem["code"]
        except (ValueError, KeyError, TypeError):  # from a proxy
            detail, code = f"HTTP {response.status} {content[:200].decode(errors='replace').strip()}", ""
        if response.status in _TEMPORARY_STATUSES:
            seconds = response.getheader("Retry-After", "")
            retry_after = int(seconds) if seconds.isdecimal() else 0
            return _Failure(Unavailable(f"{self.url}: {detail}", response.status, code), retry_after)
        if code == "no_route":
            detail += " (the node may need an upgrade)"
        if response.status in _NODE_STATUSES or code == "no_route":
            return _Failure(Error(f"{self.url}: {detail}", response.status, code))
        raise Error(detail, response.status, code)

    def _exchange(
        self, method: str, path: str, body: bytes, headers: dict[str, str], timeout: float
    ) -> tuple[http.client.HTTPResponse, bytes]:
        headers = {**headers, "Content-Length": str(len(body))}
        while True:
            connection = self._connection()
            is_reused = connection.sock is not None
            try:
                if not is_reused:
                    connection.connect()
                connection.sock.settimeout(timeout)
                if len(body) >= _LARGE_BODY:
                    with contextlib.closing(connection):
                        return _upload(connection, method, self._prefix + path, body, headers)
                connection.request(method, self._prefix + path, body, headers)
                response = connection.getresponse()
                content = response.read()
            except BaseException as error:
                connection.close()
                if is_reused and isinstance(error, (ConnectionError, ssl.SSLError)):
                    continue  # the node had closed the idle connection
                raise
            self._idle.append(connection)
            return response, content

    def _connection(self) -> http.client.HTTPConnection:
        if self._pid != os.getpid():  # a forked child must not share its parent's connections
            self._pid = os.getpid()
            self.close()
        with contextlib.suppress(IndexError):
            return self._idle.pop()
        if self._tls:
            return http.client.HTTPSConnection(self._host, self._port, timeout=_RESPONSE_TIMEOUT, context=self._tls)
        return http.client.HTTPConnection(self._host, self._port, timeout=_RESPONSE_TIMEOUT)


def _upload(
    connection: http.client.HTTPConnection, method: str, path: str, body: bytes, headers: dict[str, str]
) -> tuple[http.client.HTTPResponse, bytes]:
    """Send a large body only once the node accepts it. Otherwise a broken pipe would hide the node's reason."""
    connection.request(method, path, None, {**headers, "Expect": "100-continue"})
    with http.client.HTTPResponse(connection.sock, method=method) as response:
        if response.fp.peek().startswith(b"HTTP/1.1 100"):
            with contextlib.suppress(ConnectionError, ssl.SSLError):  # the response may have the reason
                connection.send(io.BytesIO(body))  # as a stream, so that the timeout applies to each block
        response.begin()
        return response, response.read()


@dataclass(eq=False)
class _Lease:
    ticket: str
    job: Attempt
    input_bytes: int
    deadline: float  # of the job's timeout, on the monotonic clock


class _Worker:
    """The state of Client.work: a thread per slot, and one each to lease, renew and report."""

    def __init__(
        self, client: Client, kind: str, handler: Callable[[Attempt], object], concurrency: int, lease: float, name: str
    ) -> None:
        self._client = client
        self._kind = kind
        self._handler = handler
        self._concurrency = concurrency
        self._lease_seconds = lease
        self._name = name
        self._signals = 0
        self._error: Exception | None = None  # why the worker cannot continue
        self._stopping = threading.Event()
        self._closed = threading.Event()
        self._ready: SimpleQueue[_Lease | None] = SimpleQueue()
        self._changed = threading.Condition()  # guards the fields below
        self._busy_slots = 0
        self._running: set[_Lease] = set()  # the outcome is still open
        self._held: set[str] = set()  # tickets to renew, until the node has the outcome
        self._reports: list[dict[str, Any]] = []

    def run(self, stop: threading.Event, shutdown_timeout: float) -> None:
        with self._counting_signals():
            try:
                for loop in [self._renew_loop, self._report_loop] + [self._slot_loop] * self._concurrency:
                    self._start(loop)
                leasing = self._start(self._lease_loop)
                self._supervise(lambda: bool(self._signals or self._error or stop.is_set()), math.inf)
                self._shut_down(leasing, shutdown_timeout)
            finally:
                self._stopping.set()
                self._closed.set()
                with self._changed:
                    self._changed.notify_all()
                for _ in range(self._concurrency):
                    self._ready.put(None)
        if self._error:
            raise self._error
        if self._held:
            raise Unavailable(f"stopped without reporting {len(self._held)} jobs; they will run again")

    @contextlib.contextmanager
    def _counting_signals(self) -> Iterator[None]:
        def count(*_: object) -> None:
            self._signals += 1  # a signal handler must not take locks

        is_main = threading.current_thread() is threading.main_thread()
        previous = {number: signal.signal(number, count) for number in (signal.SIGINT, signal.SIGTERM) if is_main}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler or signal.SIG_DFL)

    def _start(self, loop: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            try:
                loop()
            except Exception as error:
                self._error = self._error or error

        # A daemon, because a handler that ignores cancellation must not keep the process alive.
        thread = threading.Thread(target=run, name="workmanager" + loop.__name__, daemon=True)
        thread.start()
        return thread

    def _supervise(self, is_done: Callable[[], bool], timeout: float) -> None:
        """Enforce the jobs' timeouts until is_done() or for timeout seconds."""
        deadline = time.monotonic() + timeout
        while not is_done() and time.monotonic() < deadline:
            time.sleep(0.05)
            with self._changed:
                overdue = [lease for lease in self._running if lease.deadline <= time.monotonic()]
            for lease in overdue:
                reason = f"timed out after {lease.job.timeout:g} s"
                if self._cancel(lease, reason):
                    self._report(lease, error=reason)

    def _shut_down(self, leasing: threading.Thread, timeout: float) -> None:
        self._stopping.set()
        with self._changed:
            self._changed.notify_all()
            if self._running:
                log.warning("stopping: waiting up to %g s for %d running jobs", timeout, len(self._running))
        self._supervise(lambda: not self._running or self._signals > 1, timeout)
        with self._changed:
            running = list(self._running)
        unfinished = [lease for lease in running if self._cancel(lease, "the worker is stopping")]
        self._supervise(lambda: self._busy_slots == 0, _UNWIND_TIMEOUT)
        for lease in unfinished:
            self._report(lease, back=True)
        self._supervise(lambda: not leasing.is_alive(), _LEASE_POLL + 1)
        self._supervise(lambda: not self._held, 1 if self._error else _FINAL_REPORT_TIMEOUT)

    def _pause_after(self, error: Error, action: str, delay: float = 1) -> None:
        """Log an error and pause, or raise the error if retrying cannot help."""
        if not isinstance(error, Unavailable) and error.status < 500:
            raise error
        log.warning("cannot %s, retrying: %s", action, error)
        self._closed.wait(delay)

    def _lease_loop(self) -> None:
        path = "/v1/work/" + _segment(self._kind)
        query = {"worker": self._name, "lease": self._lease_seconds, "enforce_timeout": "true"}
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._busy_slots < self._concurrency or self._stopping.is_set())
                count = min(self._concurrency - self._busy_slots, _MAX_LEASES)
            if self._stopping.is_set():
                return
            try:
                batch = self._client._json("POST", path, {**query, "jobs": count}, wait=_LEASE_POLL, retry_for=5)
            except Error as error:
                self._pause_after(error, "lease jobs")
                continue
            for leased in batch["jobs"] if batch else []:
                self._accept(leased)

    def _accept(self, leased: dict[str, Any]) -> None:
        job = Attempt(
            id=leased["id"],
            name=leased.get("name", ""),
            attempt=leased["attempt"],
            args=[_decode_arg(arg) for arg in leased["action"].get("args", [])],
            timeout=leased["needs"].get("timeout"),
            input=base64.b64decode(leased.get("input", "")),
        )
        lease = _Lease(leased["lease"], job, leased["input_bytes"], time.monotonic() + (job.timeout or math.inf))
        with self._changed:
            self._held.add(lease.ticket)
            if self._stopping.is_set():
                self._report(lease, back=True)
                return
            self._busy_slots += 1
            self._running.add(lease)
        self._ready.put(lease)

    def _slot_loop(self) -> None:
        while lease := self._ready.get():
            if self._load_input(lease):
                self._execute(lease)
            with self._changed:
                self._busy_slots -= 1
                self._changed.notify_all()

    def _load_input(self, lease: _Lease) -> bool:
        """Download an input that was too large to come with the lease. Report whether the job can start."""
        if len(lease.job.input) != lease.input_bytes:
            try:
                lease.job.input = self._client._request("GET", f"/v1/leases/{lease.ticket}/input")
            except Error as error:
                if self._cancel(lease, f"cannot download the input: {error}"):
                    self._report(lease, back=True, retry_after="5s")
        return not lease.job.cancelled.is_set()

    def _execute(self, lease: _Lease) -> None:
        try:
            result = self._handler(lease.job)
            if inspect.iscoroutine(result):
                import asyncio  # slow to import, and rarely needed

                result = asyncio.run(result)
            output, media_type = _encode(result)
        except BaseException as error:  # including sys.exit, which would silently end the thread
            if self._settle(lease):
                self._report(lease, **_failure_report(lease.job, error))
            return
        if not self._settle(lease):
            return
        if len(output) <= _MAX_INLINE_OUTPUT:
            self._report(lease, output=_base64(output), type=media_type)
            return
        try:
            self._upload(lease, output, media_type)
        except Error as error:
            log.warning("job %s: the output was rejected: %s", lease.job.id, error)
            self._report(lease, error=f"the output was rejected: {error}")
        else:
            self._forget(lease.ticket)

    def _upload(self, lease: _Lease, output: bytes, media_type: str) -> None:
        """Send a large output, and send it again while the nodes have no room."""
        headers = {"Content-Type": media_type}
        deadline = time.monotonic() + _MAX_OUTPUT_WAIT
        while True:
            try:
                self._client._request("PUT", f"/v1/leases/{lease.ticket}", None, output, headers, retry_for=math.inf)
                return
            except Error as error:
                if error.status != 507 or time.monotonic() > deadline or self._closed.is_set():
                    raise
                self._pause_after(error, "upload an output", _RESEND_DELAY)

    def _settle(self, lease: _Lease) -> bool:
        """Claim the right to decide the attempt's outcome. Only the first caller gets it."""
        with self._changed:
            is_first = lease in self._running
            self._running.discard(lease)
            return is_first

    def _cancel(self, lease: _Lease, reason: str) -> bool:
        """Like _settle, and tell the handler to return."""
        if not self._settle(lease):
            return False
        log.warning("job %s: cancelling attempt %d: %s", lease.job.id, lease.job.attempt, reason)
        lease.job.cancelled.set()
        return True

    def _forget(self, ticket: str) -> None:
        with self._changed:
            self._held.discard(ticket)

    def _report(self, lease: _Lease, **outcome: object) -> None:
        with self._changed:
            self._reports.append({"lease": lease.ticket, **outcome})
            self._changed.notify_all()

    def _report_loop(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._reports or self._closed.is_set())
                batch = self._reports[:_MAX_REPORTS]
            if self._closed.is_set():
                return
            body = "\n".join(map(json.dumps, batch)).encode()
            try:
                lines = self._client._request(
                    "POST", "/v1/leases", None, body, {"Content-Type": "application/x-ndjson"}
                )
            except Error as error:
                self._pause_after(error, "report results")
                continue
            again = []
            for line in map(json.loads, lines.splitlines()):
                report = batch[line["line"] - 1]
                if retry := _next_report(report, line.get("error")):
                    again.append(retry)
                else:
                    self._forget(report["lease"])
            with self._changed:
                self._reports = self._reports[len(batch) :] + again
            if again:
                self._closed.wait(0.5)

    def _renew_loop(self) -> None:
        interval = min(self._lease_seconds / 3, _MAX_RENEWAL_INTERVAL)
        while not self._closed.wait(interval):
            with self._changed:
                tickets = list(self._held)
            try:
                for start in range(0, len(tickets), _MAX_RENEWALS):
                    body = json.dumps({"leases": tickets[start : start + _MAX_RENEWALS]}).encode()
                    for ticket in self._renew("/v1/renewals", body)["refused"]:
                        self._check_refusal(ticket)
            except Error as error:
                self._pause_after(error, "renew leases", 0)  # a pause could outlast a short lease

    def _renew(self, path: str, body: bytes = b"") -> Any:
        # A frozen node must leave time to renew at the other.
        timeout = min(self._lease_seconds / 4, _RESPONSE_TIMEOUT)
        query, headers = {"lease": self._lease_seconds}, {"Content-Type": "application/json"}
        return self._client._json("POST", path, query, body, headers, timeout=timeout, retry_for=0)

    def _check_refusal(self, ticket: str) -> None:
        """Renew a refused lease on its own, which gives the reason or succeeds at the other node."""
        with self._changed:
            lease = next((lease for lease in self._running if lease.ticket == ticket), None)
        if lease is None:
            return
        try:
            self._renew(f"/v1/leases/{ticket}")
        except Error as error:
            if error.status not in (403, 404, 410):
                log.warning("job %s: cannot renew the lease: %s", lease.job.id, error)
            elif self._cancel(lease, str(error)):
                self._forget(ticket)


def _failure_report(job: Attempt, error: BaseException) -> dict[str, object]:
    """Return the report for an exception of a handler."""
    if isinstance(error, Snooze):
        return {"back": True, "retry_after": _duration(error.delay)}
    is_deliberate = isinstance(error, (Retry, Permanent))
    message = (str(error) if is_deliberate else f"{type(error).__name__}: {error}").strip() or type(error).__name__
    log.warning(
        "job %s: attempt %d failed: %s", job.id, job.attempt, message, exc_info=None if is_deliberate else error
    )
    trace = "".join(traceback.format_exception(type(error), error, error.__traceback__))
    return {
        "error": message[:1000],
        "final": isinstance(error, Permanent),
        "retry_after": _duration(error.after) if isinstance(error, Retry) else None,
        "stderr": _base64(trace.encode(errors="replace")[-_MAX_INLINE_OUTPUT:]),
    }


def _next_report(report: dict[str, Any], problem: dict[str, Any] | None) -> dict[str, Any] | None:
    """Return what to send after the node's response to a report, or None if the lease is finished."""
    if problem is None:
        return None
    log.warning("a report was rejected: %s", problem["detail"])
    if problem["status"] in _TEMPORARY_STATUSES or problem["status"] >= 500:
        return report
    if problem["status"] in (413, 422) and ("output" in report or report.get("retry_after")):
        return {"lease": report["lease"], "error": "the result was rejected: " + problem["detail"]}
    return None


def _tls_context(ca: str | os.PathLike[str] | None) -> ssl.SSLContext:
    path = ca or os.environ.get("WORKMANAGER_CA")
    copy = None if ca else os.environ.get("WORKMANAGER_CA_DATA")
    if copy and not (path and os.access(path, os.R_OK)):
        return ssl.create_default_context(cadata=base64.b64decode(copy))
    try:
        return ssl.create_default_context(cafile=path or None)
    except OSError as error:
        raise ValueError(f"cannot load the CA certificate {path}: {error}") from error


def _encode(value: object) -> tuple[bytes, str]:
    """Return an input or output as bytes, with its media type."""
    if value is None:
        return b"", "application/octet-stream"
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value), "application/octet-stream"
    if isinstance(value, str):
        return value.encode(), "text/plain; charset=utf-8"
    return json.dumps(value, separators=(",", ":"), allow_nan=False).encode(), "application/json"


def _duration(value: Duration | None) -> str | None:
    if value is None:
        return None
    if isinstance(value, timedelta):
        value = value.total_seconds()
    return f"{value:.3f}s" if isinstance(value, (int, float)) else str(value)


def _decode_arg(arg: str | dict[str, str]) -> str:
    return arg if isinstance(arg, str) else os.fsdecode(base64.b64decode(arg["base64"]))


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _segment(value: str) -> str:
    if not value:
        raise ValueError("a kind or job ID must not be empty")
    return quote(value, safe="")


def _job_path(job: Job | str) -> str:
    return "/v1/jobs/" + _segment(job if isinstance(job, str) else job["id"])
