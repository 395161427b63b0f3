"""Waits on a socket, and notices a hung node early. It follows web/client/hang.go.

A hung node is silent, just like a busy node or a slow link. So an operation on a socket that stalls stays
open, while a thread probes the nodes. An operation that ends within _PROBE_AFTER costs nothing more.
"""

from __future__ import annotations

import contextlib
import http.client
import os
import selectors
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

# Times are in seconds.
_PROBE_AFTER = 0.25  # of silence, beyond a long poll
_PROBE_GRACE = 0.25  # for the silent node's response, in addition to twice the other node's latency
_PROBE_TIMEOUT = 1.0  # for the other node's response
_VERDICT_POLL = 0.02  # how often a stalled operation checks its probe


@dataclass
class _Stall:
    """What a stalled operation shares with its probe."""

    is_over: bool = False  # the operation has succeeded; an interrupted one leaves the probe to finish
    is_hung: bool = False


_Probe = Callable[[_Stall], None]


class _Abandoned(http.client.HTTPException):
    """A probe has ended an operation before its timeout."""


class _Watch:
    """Runs blocking operations on a socket. Each may take timeout seconds beyond wait, the length of a long poll."""

    def __init__(self, probe: _Probe | None, timeout: float, wait: float = 0, may_abandon: bool = True) -> None:
        self._probe = probe if timeout > _PROBE_AFTER else None
        self._timeout = wait + timeout
        self._may_abandon = may_abandon
        self.socket_timeout = wait + _PROBE_AFTER if self._probe else self._timeout  # which the caller must set
        self.on_response: Callable[[http.client.HTTPResponse], None] | None = None  # which the caller must call

    def run(
        self, sock: socket.socket, operation: Callable[..., Any], *args: Any, resume: Callable[[], Any] | None = None
    ) -> Any:
        """Return operation(*args). After a stall it calls resume, which by default repeats the operation."""
        started = time.monotonic()
        try:
            return operation(*args)
        except OSError as error:
            # An early TimeoutError is a signal handler's, and the operation may have taken effect.
            if not _is_timeout(error) or not self._probe or time.monotonic() < started + _PROBE_AFTER / 2:
                raise

        stall = _Stall()
        with contextlib.suppress(RuntimeError):  # no thread can start while the interpreter exits
            threading.Thread(target=self._probe, args=(stall,), name="workmanager-probe", daemon=True).start()

        sock.settimeout(_VERDICT_POLL)
        while True:
            try:
                result = resume() if resume else operation(*args)
                break
            except OSError as error:
                if not _is_timeout(error):
                    raise
            if stall.is_hung and self._may_abandon:
                raise _Abandoned("no response, while another node responds")
            if time.monotonic() > started + self._timeout:
                raise socket.timeout("timed out")

        stall.is_over = True
        sock.settimeout(self.socket_timeout)
        return result

    def dial(self, connection: http.client.HTTPConnection) -> None:
        """Set connection.sock. Unlike socket.create_connection, it can resume after a stall."""
        addresses = socket.getaddrinfo(connection.host, connection.port, type=socket.SOCK_STREAM)
        while True:
            family, kind, protocol, _, address = addresses.pop(0)
            try:
                sock = connection.sock = socket.socket(family, kind, protocol)
                sock.settimeout(self.socket_timeout)
                self.run(sock, sock.connect, address, resume=partial(_await_connect, sock))
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return
            except OSError:
                connection.close()
                if not addresses:
                    raise

    def send(self, sock: socket.socket, data: bytes) -> None:
        """Like sendall, which cannot resume after a stall."""
        rest = memoryview(data)
        while rest:
            rest = rest[self.run(sock, sock.send, rest) :]

    def new_response(self, sock: socket.socket, *args: Any, **options: Any) -> http.client.HTTPResponse:
        """Return a response whose reads can resume after a stall. The socket's own file refuses to."""
        response = http.client.HTTPResponse(sock, *args, **options)
        response.fp.raw.readinto = partial(self.run, sock, sock.recv_into)  # type: ignore[method-assign]
        return response


def _is_timeout(error: Exception) -> bool:
    return isinstance(error, socket.timeout) or error.args == ("timed out",)  # eventlet's TLS raises an SSLError


def _await_connect(sock: socket.socket) -> None:
    """Wait for the end of a connect that has timed out, which the kernel continues."""
    with selectors.DefaultSelector() as selector:
        selector.register(sock, selectors.EVENT_WRITE)
        if not selector.select(sock.gettimeout()):
            raise socket.timeout
    if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))
