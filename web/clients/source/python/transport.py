"""HTTP requests to the nodes: failover, connections, TLS, reachability and the parsing of responses."""

from __future__ import annotations

import base64
import contextlib
import contextvars
import http.client
import ipaddress
import json
import math
import os
import random
import re
import ssl
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast
from urllib.parse import urlencode, urlsplit

from .encoding import _duration, _given
from .errors import Error, Unavailable, log
from .hangs import _PROBE_GRACE, _PROBE_TIMEOUT, _Abandoned, _is_timeout, _Probe, _Stall, _Watch

# Times are in seconds.
_RESPONSE_TIMEOUT = 5.0  # a node that is silent for this long, beyond a long poll, counts as frozen
_REFUSAL_INTERVAL = 60.0  # between warnings about refusals with the same code
_STALE_PROBE_PAUSE = 5.0  # after a probe has found no alternative to a stale node
_REPEAT_WINDOW = 5.0  # how long after its start a call may repeat at once, so that slow refusals do not add up

_MAX_REPEATS = 12  # of one call; see web/client/repeat.go
_LARGE_BODY = 1 << 20
_CERT_HAS_EXPIRED = 10  # OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED

_TEMPORARY_STATUSES = (408, 429, 502, 503, 504)
_NODE_STATUSES = (401, 405, 421, 500, 507)  # waiting does not help, but the other node may

_WATCH_PATH = "/v1/watch"  # a read, although its method is POST

_STALE_HEADER = "Workmanager-Stale"  # the node is behind its peer: "true" if it cannot store, or "catching-up"
_PEER_IN_SYNC_HEADER = "Workmanager-Peer-In-Sync"  # in a 503 or a 507: the peer may serve the request

# In the thread of an awaitable call, the event that is set when nothing awaits the call any more.
_cancellation: contextvars.ContextVar[threading.Event | None] = contextvars.ContextVar("cancellation", default=None)


def _sleep_unless_cancelled(seconds: float = 0) -> None:
    """Sleep, but raise Unavailable as soon as the current call is cancelled."""
    cancelled = _cancellation.get()
    if cancelled is None:
        if seconds:
            time.sleep(seconds)
    elif cancelled.wait(seconds):
        raise Unavailable("the call was cancelled")


@dataclass
class _Request:
    """A request that is safe to repeat."""

    method: str
    path: str
    query: Mapping[str, object] = field(default_factory=dict)
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    wait: float = 0
    """The length of a long poll."""
    prefers_wait: bool = False
    """Whether wait is in whole seconds, and is sent in the header Prefer."""
    on_response: Callable[[http.client.HTTPResponse], None] | None = None
    """Called before the body of a response is read."""
    on_failure: Callable[[], None] | None = None
    """Called after each failed try."""
    parse: Callable[[bytes], object] | None = None
    """Decodes a successful response, or raises ValueError if it is not a node's.

    With parse, any response of a proxy but 413 means that the node is unavailable.
    """
    tried: dict[_Node, _Failure] = field(default_factory=dict)
    """Failures that count as the first try at their nodes."""
    has_keys: bool = False
    """Whether a repeat stores nothing more, as when each job of a batch has an idempotency key."""
    may_probe: bool = True
    """False once the request was abandoned at a node. Further tries wait for their timeouts."""
    is_served: bool = False
    """Whether a node has served the worker or the feed that sends it. See _as_outage."""

    def may_abandon(self) -> bool:
        """Report whether it costs nothing if a node that seemed hung serves the request after all."""
        return self.method == "GET" or self.reads_jobs() or self.has_keys or "Idempotency-Key" in self.headers

    def reads_jobs(self) -> bool:
        return self.path == _WATCH_PATH or (self.method == "GET" and self.path.startswith(("/v1/jobs", "/v1/ended")))

    def target(self) -> str:
        parameters = _given(self.query)
        if self.wait and not self.prefers_wait:
            parameters["wait"] = _duration(self.wait)
        if not parameters:
            return self.path
        return self.path + "?" + urlencode(parameters, doseq=True, errors="surrogateescape")


@dataclass
class _Failure:
    """Why one node did not serve a request that another node might serve."""

    error: Error
    retry_after: float = 0
    is_abandoned: bool = False
    may_peer_serve: bool = False
    """Whether the node has indicated that its refusal does not hold for its peer."""


def _combine(failures: list[_Failure]) -> Error:
    """Return the error of a request that failed at every node. It is Unavailable if waiting may help."""
    errors = [failure.error for failure in failures]
    busy = [error for error in errors if isinstance(error, Unavailable) and error.status]
    rejected = [error for error in errors if not isinstance(error, Unavailable)]
    cause = (busy or rejected or errors)[0]
    return type(cause)("; ".join(map(str, errors)), cause.status, cause.code)


def _as_outage(failures: list[_Failure]) -> None:
    """Make each failure of TLS Unavailable, and each 401 unless every node gave it.

    The settings of a caller that has been served are right, so the fault is a node's.
    """
    if all(failure.error.status == 401 for failure in failures):
        return

    for failure in failures:
        error = failure.error
        if not isinstance(error, Unavailable) and error.status in (0, 401):
            failure.error = Unavailable(str(error), error.status, "rejected")  # with a code, the warning repeats


def _is_unreachable(error: Error) -> bool:
    """Report whether a node gave no response of its own. A proxy's rate limit is a refusal, like a node's."""
    return isinstance(error, Unavailable) and not error.code and error.status != 429


class _Reachability:
    """What the clients of a process know about a set of nodes. It warns once for each change."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # guards the fields below; a signal handler may submit
        self.epoch = 0  # counts the changes of _is_down; a request of an earlier epoch changes nothing
        self._is_down = False
        self._url = ""  # the node that the last warning named as being in use
        self._quiet_until: dict[object, float] = {}  # by the code or status of a refusal

    def record_success(self, epoch: int, url: str) -> None:
        if self._is_down and self._change(epoch, is_down=False):
            self._url = url
            log.warning("%s is reachable again", url)

    def record_switch(self, url: str, cause: Error) -> None:
        with self._lock:
            previous, self._url = self._url, url
        if url == previous:
            return
        if _is_unreachable(cause):
            log.warning("switched to %s: %s", url, cause)
        else:
            self.warn_refusal(f"switched to {url}", cause)

    def record_failures(self, epoch: int, failures: list[_Failure]) -> None:
        """Note that a request has failed at every node."""
        refusals = [failure.error for failure in failures if not _is_unreachable(failure.error)]
        if not refusals and self._change(epoch, is_down=True):
            log.warning("no node is reachable: %s", _combine(failures))
        for error in refusals:
            if isinstance(error, Unavailable):  # the caller raises or logs any other
                self.warn_refusal("a node refuses requests for now", error)

    def warn_refusal(self, message: str, error: Error) -> None:
        """Log a refusal, unless one with the same code was logged within _REFUSAL_INTERVAL."""
        code = error.code or error.status
        now = time.monotonic()
        with self._lock:
            if now < self._quiet_until.get(code, -math.inf):
                return
            self._quiet_until[code] = now + _REFUSAL_INTERVAL
        log.warning("%s: %s", message, error)

    def _change(self, epoch: int, *, is_down: bool) -> bool:
        with self._lock:
            if epoch != self.epoch or is_down == self._is_down:
                return False
            self.epoch += 1
            self._is_down = is_down
            return True


# By process ID and URLs. A forked child must not wait for its parent's locks.
_reachabilities: dict[tuple[int, frozenset[str]], _Reachability] = {}


def _split_nodes(nodes: str | Sequence[str]) -> list[str]:
    """Return the addresses in a text or a list of texts. It follows SplitURLs in web/client/workloop/urls.go."""
    addresses: list[str] = []
    for text in map(_trim, [nodes] if isinstance(nodes, str) else nodes):
        is_url_with_user = re.fullmatch(r"(\w+://)?[^/@]*@[^@,\s]*", text)  # its password may contain a separator
        addresses += [text] if is_url_with_user else re.findall(r"[^\s,\ufeff]+", text)
    return addresses


def _check_url(address: str, default_scheme: str) -> str:
    """Return a node's URL without any user and password, which are never sent and must not be logged."""
    url = re.sub(r"^([^/]*//)[^/?#]*@", r"\1", address if "://" in address else f"{default_scheme}://{address}")
    with contextlib.suppress(ValueError):  # its message may quote a password
        parts = urlsplit(url)
        _ = parts.port  # raises if it is invalid
        if parts.scheme in ("http", "https") and parts.hostname:
            return parts.geturl().rstrip("/")
    redacted = re.sub(r"(?s)^(\w+://)?.*@", r"\1***@", address)
    raise ValueError(f"invalid node URL {redacted!r}; example: https://10.0.0.1:5000")


class _Transport:
    """Sends requests to whichever node is available. Threads and forked processes may share it."""

    def __init__(self, urls: list[str], tls: ssl.SSLContext | None, token: str, retry_for: float) -> None:
        self._nodes = [_Node(url, tls) for url in urls]
        self._token = token
        self.retry_for = retry_for
        self._next_stale_probe = -math.inf
        self.urls = frozenset(urls)
        self.preferred = self._nodes[0]  # the node that is tried first

        for node in self._nodes:
            if token and not node.is_private():
                raise ValueError(f"{node.url}: a token is sent without TLS only to loopback; use https")

    def close(self) -> None:
        for node in self._nodes:
            node.close()

    def request(self, request: _Request, *, timeout: float = _RESPONSE_TIMEOUT, retry_for: float | None = None) -> Any:
        """Send a request to each node in turn until one accepts it."""
        if len(request.body) >= _LARGE_BODY:
            timeout *= 3  # the node copies the body to its peer before it responds
        deadline = time.monotonic() + (self.retry_for if retry_for is None else retry_for)
        backoff = 0.1
        may_repeat = len(self._nodes) == 1 and len(request.body) < _LARGE_BODY
        repeats_left = _MAX_REPEATS if may_repeat else 0
        repeat_deadline = time.monotonic() + _REPEAT_WINDOW
        reachability = self.reachability()
        while True:
            epoch = reachability.epoch
            failures: list[_Failure] = []
            first = self._nodes.index(self.preferred)
            nodes = [*self._nodes[first:], *self._nodes[:first]]
            while nodes:
                node = nodes.pop(0)
                result = request.tried.pop(node, None) or self.send(node, request, timeout)
                if isinstance(result, _Failure):
                    if request.on_failure:
                        request.on_failure()
                    if result.may_peer_serve and repeats_left and time.monotonic() < repeat_deadline:
                        repeats_left -= 1
                        nodes.append(node)  # behind a proxy, the next try may reach the peer
                        continue
                    failures.append(result)
                    if result.is_abandoned:  # the node may only be slow, and the others may refuse
                        request.may_probe = False
                        nodes.append(node)
                    continue
                reachability.record_success(epoch, node.url)
                if not failures:
                    return self._read_again(node, request, timeout, result) if node.is_stale else result
                # A stale node is better only than one that does not respond.
                if node is not self.preferred and (not node.is_stale or not failures[0].error.status):
                    reachability.record_switch(node.url, failures[0].error)
                    self.preferred = node
                return result
            if request.is_served:
                _as_outage(failures)
            reachability.record_failures(epoch, failures)
            error = _combine(failures)
            delay = max(backoff * random.uniform(0.5, 1), *(failure.retry_after for failure in failures))
            if not isinstance(error, Unavailable) or time.monotonic() + delay > deadline:
                raise error
            _sleep_unless_cancelled(delay)
            backoff = min(backoff * 2, 5)
            timeout = min(timeout * 2, 60)  # the nodes may be slow rather than frozen

    def send(self, node: _Node, request: _Request, timeout: float) -> Any:
        """Try a request once, at one node."""
        _sleep_unless_cancelled()
        probe = partial(self._probe_nodes, node) if request.may_probe and len(self._nodes) > 1 else None
        try:
            result = node.request(request, self.authorization(), timeout, probe)
        except Error:
            self._leave_if_stale(node)
            raise

        self._leave_if_stale(node)
        return result

    def _leave_if_stale(self, node: _Node) -> None:
        """Switch from a stale node to one that responds and is not stale."""
        if not node.is_stale or node is not self.preferred or time.monotonic() < self._next_stale_probe:
            return

        for other in self._nodes:
            if other is not node and other.is_healthy(_PROBE_TIMEOUT) and not other.is_stale:
                if node.cannot_store:  # a catch-up is routine
                    cause = Unavailable(f"{node.url}: cannot store, and is behind")
                    self.reachability().record_switch(other.url, cause)
                self.preferred = other
                return
        self._next_stale_probe = time.monotonic() + _STALE_PROBE_PAUSE

    def _read_again(self, node: _Node, request: _Request, timeout: float, stale_result: Any) -> Any:
        """Repeat a read of jobs at the node that has replaced a stale one, since the caller may not ask again."""
        if node is self.preferred or not request.reads_jobs():
            return stale_result

        request.wait = 0
        try:
            result = self.send(self.preferred, request, timeout)
        except Error:
            return stale_result
        return stale_result if isinstance(result, _Failure) else result

    def _probe_nodes(self, node: _Node, stall: _Stall) -> None:
        """Switch to another node if that responds, while the node of a stalled request does not."""
        for other in self._nodes:
            started = time.monotonic()
            if other is not node and other.is_healthy(_PROBE_TIMEOUT):
                break
        else:
            return

        grace = _PROBE_GRACE + 2 * (time.monotonic() - started)
        if not node.is_silent(grace) or stall.is_over:
            return

        if self.preferred is node and not other.is_stale:
            self.reachability().record_switch(other.url, Unavailable(f"{node.url}: no response"))
            self.preferred = other
        stall.is_hung = True

    def reachability(self) -> _Reachability:
        key = os.getpid(), self.urls
        return _reachabilities.get(key) or _reachabilities.setdefault(key, _Reachability())

    def authorization(self) -> dict[str, str]:
        token = self._token
        if token.startswith("@"):
            token = _trim(_read_text(token[1:]))
        if re.search(r"[^ -~]", token):  # the error of http.client would show the token
            raise ValueError("invalid token: it must be one line of printable ASCII")
        return {"Authorization": "Bearer " + token} if token else {}


class _Node:
    """A node's address and its idle connections."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        self.url = url
        parts = urlsplit(url)
        self.is_frozen = False  # a gathered submit has failed slowly, and no submit has succeeded since
        self._stale_header = ""  # of the last response
        self._host = cast(str, parts.hostname)
        self._port = parts.port or (443 if parts.scheme == "https" else 80)
        self._prefix = parts.path.rstrip("/")
        self._tls = tls if parts.scheme == "https" else None
        self._idle: list[http.client.HTTPConnection] = []  # append and pop are atomic
        self._pid = os.getpid()

    @property
    def is_stale(self) -> bool:
        return bool(self._stale_header)

    @property
    def cannot_store(self) -> bool:
        return self._stale_header == "true"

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

    def is_healthy(self, timeout: float) -> bool:
        with contextlib.suppress(OSError, http.client.HTTPException):
            return self._get_health(timeout) < 500
        return False

    def is_silent(self, timeout: float) -> bool:
        """Report whether a probe times out. A node that refuses it may be stopping, and still finishes its requests."""
        try:
            self._get_health(timeout)
        except (OSError, http.client.HTTPException) as error:
            return _is_timeout(error)
        return False

    def _get_health(self, timeout: float) -> int:
        watch = _Watch(None, timeout)
        response, _ = self._exchange("GET", "/healthz", b"", {}, watch, watch)
        self._stale_header = response.getheader(_STALE_HEADER, "")
        return response.status

    def request(self, request: _Request, authorization: dict[str, str], timeout: float, probe: _Probe | None) -> Any:
        """Return the body of a successful response, or a _Failure. Raise Error if the request is at fault."""
        headers = {**request.headers, **authorization, "Content-Length": str(len(request.body))}
        if request.prefers_wait and request.wait:
            headers["Prefer"] = f"wait={request.wait:.0f}"
        watch = _Watch(probe, timeout, request.wait, request.may_abandon())
        watch.on_response = request.on_response
        watches = _Watch(probe, _RESPONSE_TIMEOUT), watch
        try:
            response, content = self._exchange(request.method, request.target(), request.body, headers, *watches)
        except ssl.SSLCertVerificationError as error:
            hint = "check the address and WORKMANAGER_CA"
            if error.verify_code == _CERT_HAS_EXPIRED:
                hint = "repeat workmanager init with --renew, and copy the new certificate to the node"
            return _Failure(Error(f"{self.url}: {error.verify_message}; {hint}"))
        except (OSError, http.client.HTTPException) as error:
            return _Failure(Unavailable(f"{self.url}: {error}"), is_abandoned=isinstance(error, _Abandoned))
        self._stale_header = response.getheader(_STALE_HEADER, "")
        if response.getheader("Connection") == "close":
            self.close()  # through a TCP balancer, only a new connection can leave a full or stale node
        if warning := response.getheader("Workmanager-Warning"):
            log.warning("%s", warning)
        if response.status // 100 == 2:
            if request.path.startswith(("/v1/kinds/", "/v1/jobs/batch")):
                self.is_frozen = False
            if request.parse is None:
                return content
            if response.status == 204 and request.path.startswith("/v1/work/"):  # no job is due
                return None
            with contextlib.suppress(ValueError):
                return request.parse(content)
        detail, code = _parse_problem(response.status, content)
        is_proxy = _is_proxy_response(response.status, code)
        may_peer_serve = _may_peer_serve(response)
        if response.status in _TEMPORARY_STATUSES or (is_proxy and request.parse is not None):
            seconds = response.getheader("Retry-After", "")
            retry_after = int(seconds) if seconds.isdecimal() else 0
            refusal = Unavailable(f"{self.url}: {detail}", response.status, code)
            return _Failure(refusal, retry_after, may_peer_serve=may_peer_serve)
        if code in ("no_route", "method"):
            detail += " (the node may need an upgrade)"
        if response.status in _NODE_STATUSES or code == "no_route" or is_proxy:
            return _Failure(Error(f"{self.url}: {detail}", response.status, code), may_peer_serve=may_peer_serve)
        raise Error(detail, response.status, code)

    def _exchange(
        self, method: str, path: str, body: bytes, headers: dict[str, str], connect_watch: _Watch, watch: _Watch
    ) -> tuple[http.client.HTTPResponse, bytes]:
        while True:
            connection = self._connection()
            is_reused = connection.sock is not None
            try:
                if not is_reused:
                    _connect(connection, self._tls, connect_watch)
                if connection.sock.gettimeout() != watch.socket_timeout:  # setting it is a system call
                    connection.sock.settimeout(watch.socket_timeout)
                if len(body) >= _LARGE_BODY:
                    with contextlib.closing(connection):
                        return _upload(connection, method, self._prefix + path, body, headers, watch)
                with contextlib.suppress(ConnectionError, ssl.SSLEOFError):  # the response may have the reason
                    watch.send(connection.sock, _format_request(connection, method, self._prefix + path, body, headers))
                connection.response_class = watch.new_response  # type: ignore[assignment]
                response = connection.getresponse()
                del connection.response_class  # a cycle would keep a dropped client's connections open
                if watch.on_response:
                    watch.on_response(response)
                content = response.read()
            except BaseException as error:
                connection.close()
                if is_reused and isinstance(error, (ConnectionError, ssl.SSLError)):
                    continue  # the node had closed the idle connection
                if is_reused and isinstance(error, OSError) and _is_timeout(error):
                    self.close()  # a NAT may have forgotten the other idle connections too
                raise
            self._idle.append(connection)
            return response, content

    def _connection(self) -> http.client.HTTPConnection:
        if self._pid != os.getpid():  # a forked child must not share its parent's connections
            self.close()
            self._pid = os.getpid()
        with contextlib.suppress(IndexError):
            return self._idle.pop()
        if self._tls:
            return http.client.HTTPSConnection(self._host, self._port, context=self._tls)
        return http.client.HTTPConnection(self._host, self._port)


def _is_proxy_response(status: int, code: str) -> bool:
    """Report whether a refusal is not a node's. A proxy's 413 counts as one, since no repeat would pass."""
    return not code and status not in (0, 413)


def _may_peer_serve(response: http.client.HTTPResponse) -> bool:
    """Report whether a response is a refusal that does not hold for the node's peer."""
    if response.status == 503 and response.getheader(_STALE_HEADER) == "true":
        return True
    return response.status in (503, 507) and response.getheader(_PEER_IN_SYNC_HEADER) == "true"


def _connect(connection: http.client.HTTPConnection, tls: ssl.SSLContext | None, watch: _Watch) -> None:
    watch.dial(connection)
    if not tls:
        return

    connection.sock = tls.wrap_socket(connection.sock, server_hostname=connection.host, do_handshake_on_connect=False)
    try:
        watch.run(connection.sock, connection.sock.do_handshake)
    except ssl.SSLError as error:
        # Which of the two depends on the version of OpenSSL.
        if getattr(error, "reason", "") in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
            hint = "use http://, or start the node with --keys"
            raise ConnectionError(f"the server does not use TLS; {hint}") from error
        raise


def _format_request(
    connection: http.client.HTTPConnection, method: str, path: str, body: bytes, headers: dict[str, str]
) -> bytes:
    """Return a request for one write. http.client writes the body separately, which wakes the node twice."""
    parts: list[bytes] = []
    connection.send = parts.append  # type: ignore[assignment, method-assign]
    try:
        connection.request(method, path, body, headers)
    finally:
        del connection.send
    return b"".join(parts)


def _upload(
    connection: http.client.HTTPConnection, method: str, path: str, body: bytes, headers: dict[str, str], watch: _Watch
) -> tuple[http.client.HTTPResponse, bytes]:
    """Send a large body only once the node accepts it. Otherwise a broken pipe would hide the node's reason."""
    watch.send(connection.sock, _format_request(connection, method, path, b"", {**headers, "Expect": "100-continue"}))
    with watch.new_response(connection.sock, method=method) as response:
        if response.fp.peek().startswith(b"HTTP/1.1 100"):
            with contextlib.suppress(ConnectionError, ssl.SSLError):  # the response may have the reason
                watch.send(connection.sock, body)
        response.begin()
        return response, response.read()


def _decode_json(content: bytes) -> Any:
    """Decode a response. An empty response is None."""
    try:
        return json.loads(content) if content else None
    except ValueError:
        raise Error(f"the response is not JSON; check the node's URL: {content[:100]!r}") from None


def _parse_object(member: str, content: bytes) -> dict[str, Any]:
    """Decode a JSON object that has the given member, or raise ValueError."""
    value = json.loads(content.decode())
    if not isinstance(value, dict) or member not in value:
        raise ValueError(f"no member {member}")
    return value


def _parse_problem(status: int, content: bytes) -> tuple[str, str]:
    """Return the detail and the code of an error response. A proxy's response has no code."""
    with contextlib.suppress(ValueError):
        problem = _parse_object("code", content)
        if isinstance(problem["code"], str) and isinstance(problem.get("detail"), str):
            return problem["detail"], problem["code"]
    return f"HTTP {status} {content[:200].decode(errors='replace').strip()}", ""


def _tls_context(path: str | os.PathLike[str], copy: str | None) -> ssl.SSLContext:
    """Return a context that trusts the CA in a file, else its copy in base64, else the system's."""
    if copy and not (path and os.access(path, os.R_OK)):
        return ssl.create_default_context(cadata=base64.b64decode(copy))
    try:
        text = _read_text(path) if path else ""
        certificates = re.findall(r"(?a)-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----", text)
        if certificates and "BEGIN TRUSTED CERTIFICATE" not in text:  # cadata takes only plain blocks
            return ssl.create_default_context(cadata="\n".join(certificates))
        return ssl.create_default_context(cafile=path or None)  # OpenSSL reads another form, or gives the reason
    except OSError as error:
        raise ValueError(f"cannot load the CA certificate {path}: {error}") from error


def _read_text(path: str | os.PathLike[str]) -> str:
    """Return a file's text with any byte order mark, which UTF-16 needs and UTF-8 does not."""
    with open(path, "rb") as file:
        data = file.read()
    encoding = "utf-8"
    if data[:2] == b"\xff\xfe":
        encoding = "utf-16-le"
    elif data[:2] == b"\xfe\xff":
        encoding = "utf-16-be"
    return data.decode(encoding, "replace")


def _trim(text: str) -> str:
    """Remove a byte order mark, the surrounding whitespace, and the quotes that Docker's --env-file keeps."""
    text = text.strip().removeprefix("\ufeff").strip()
    return re.sub(r"""(?s)^(["'])(.*)\1$""", r"\2", text)
