"""Sends while the first node is silent or slow. That node is a relay to the real one, which is also the second."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import signal
import socket
import ssl
import threading
import unittest
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

import support
import workmanager

NODE = urlsplit(os.environ["WORKMANAGER_NODE"])
FORK = multiprocessing.get_context("fork")
PATIENCE = 60  # seconds

app = support.make_app("test_silent", result_backend=None)


class Relay:
    """Forwards connections to the node. It is silent unless flowing is set."""

    def __init__(self, stack: contextlib.ExitStack, *, drops_syns: bool = False) -> None:
        self._stack = stack
        self._listener = stack.enter_context(socket.create_server((NODE.hostname, 0), backlog=0 if drops_syns else 64))
        address = self._listener.getsockname()
        self.nodes = f"{NODE.scheme}://{NODE.hostname}:{address[1]},{NODE.geturl()}"
        self.flowing = threading.Event()
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        if drops_syns:
            stack.enter_context(socket.create_connection(address))  # it fills the backlog

    def start(self) -> None:
        self.flowing.set()
        if not self._acceptor.is_alive():
            self._acceptor.start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near = self._stack.enter_context(self._listener.accept()[0])
                far = self._stack.enter_context(socket.create_connection((NODE.hostname, NODE.port)))
                for ends in (near, far), (far, near):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.flowing.wait()
                target.sendall(data)


@contextlib.contextmanager
def without_timeouts() -> Iterator[None]:
    """Let only a probe get a client past a silent node, however busy the machine is."""
    request = workmanager._Node.request

    def wait_long(node: Any, sent: Any, authorization: Any, _timeout: float, *rest: Any) -> Any:
        return request(node, sent, authorization, 10 * PATIENCE, *rest)

    with (
        mock.patch.object(workmanager._Node, "request", wait_long),
        mock.patch.object(workmanager, "_RESPONSE_TIMEOUT", 10 * PATIENCE),
        mock.patch.object(workmanager, "_PROBE_TIMEOUT", PATIENCE, create=True),
    ):
        yield


def call_with_alarm(send: Callable[[], object]) -> None:
    def interrupt(*_: object) -> None:
        raise SystemExit("the send still waits for the silent node")

    signal.signal(signal.SIGALRM, interrupt)
    signal.alarm(PATIENCE)
    try:
        with without_timeouts():
            send()
    finally:
        signal.alarm(0)


class Silent(unittest.TestCase):
    def setUp(self) -> None:
        self.kind = uuid.uuid4().hex

    @contextlib.contextmanager
    def connected(self, state: str) -> Iterator[tuple[Relay, workmanager.Client]]:
        """Yield a silent relay, and a client whose first node it is."""
        with self.subTest(state), contextlib.ExitStack() as stack:
            relay = Relay(stack, drops_syns=state == "drops SYNs")
            client = stack.enter_context(workmanager.Client(relay.nodes))
            if state == "reused":
                relay.start()
                with mock.patch.object(workmanager, "_PROBE_AFTER", 60, create=True):
                    client.schedules()
                relay.flowing.clear()
            yield relay, client

    def test_probe_ends_well_within_a_second(self) -> None:
        self.assertLessEqual(workmanager._PROBE_AFTER + workmanager._PROBE_GRACE, 0.6)

    def test_task_of_a_new_process_reaches_the_second_node(self) -> None:
        send = partial(app.send_task, "nothing", queue=self.kind)
        for state in "drops SYNs", "accepts":
            with self.connected(state) as (relay, _), mock.patch.dict(os.environ, WORKMANAGER_NODE=relay.nodes):
                child = FORK.Process(target=call_with_alarm, args=(send,))
                child.start()
                child.join()
                self.assertEqual(child.exitcode, 0)

    def test_submit_reaches_the_second_node(self) -> None:
        for state, size in ("drops SYNs", 1), ("accepts", 1), ("reused", 1), ("reused", 1 << 20):
            with self.connected(state) as (_, client):
                call_with_alarm(partial(client.submit, self.kind, bytes(size)))

    def test_slow_node_keeps_its_request(self) -> None:
        for state, size in ("drops SYNs", 1), ("accepts", 1), ("reused", 1), ("reused", (1 << 20) - 1):
            with self.connected(state) as (relay, client), ThreadPoolExecutor() as pool:
                transport = client._transport
                first = transport.preferred
                with (
                    mock.patch.object(workmanager, "_RESPONSE_TIMEOUT", 60),
                    mock.patch.object(workmanager, "_PROBE_GRACE", 60),
                    mock.patch.object(transport, "_probe_nodes", wraps=transport._probe_nodes) as probe,
                ):
                    data = os.urandom(size)
                    submitted = pool.submit(client.submit, self.kind, data)
                    support.wait_for(lambda probe=probe: probe.called)
                    relay.start()
                    job = submitted.result()

                self.assertIs(transport.preferred, first)
                self.assertEqual(client._request("GET", f"/v1/jobs/{job['id']}/input"), data)

    def test_job_without_a_key_is_not_sent_twice(self) -> None:
        with self.connected("reused") as (relay, client), ThreadPoolExecutor() as pool:
            first, second = client._transport._nodes
            with (
                mock.patch.object(workmanager, "_RESPONSE_TIMEOUT", 60),
                mock.patch.object(workmanager, "_PROBE_TIMEOUT", 60),
                mock.patch.object(second, "request", wraps=second.request) as request,
            ):
                submitted = pool.submit(client.submit, self.kind, group="a", unique=True)
                support.wait_for(lambda: client._transport.preferred is not first)
                relay.start()
                submitted.result()

            request.assert_not_called()

    def test_slow_node_is_tried_again_if_the_other_refuses(self) -> None:
        for state in "drops SYNs", "reused":
            with self.connected(state) as (relay, client):

                def refuse(*_: object, relay: Relay = relay) -> object:
                    relay.start()
                    return workmanager._Failure(workmanager.Error("the disk is full", 507))

                with (
                    mock.patch.object(workmanager, "_RESPONSE_TIMEOUT", 60),
                    mock.patch.object(workmanager, "_PROBE_TIMEOUT", 60),
                    mock.patch.object(client._transport._nodes[1], "request", side_effect=refuse) as request,
                ):
                    job = client.submit(self.kind)

                request.assert_called_once()
                self.assertEqual(job["kind"], self.kind)

    def test_read_resumes_after_a_tls_timeout_of_eventlet(self) -> None:
        timeout = ssl.SSLError("timed out")
        read = mock.Mock(side_effect=[timeout, timeout, 7])
        watch = workmanager._Watch(lambda _: None, 60)
        with socket.socket() as sock, mock.patch.object(workmanager, "_PROBE_AFTER", 0):
            self.assertEqual(watch.run(sock, read), 7)
