"""The servers under measurement. Each listens on loopback, and ends with its Scratch."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import pwd
import secrets
import shutil
import signal
import socket
import ssl
from pathlib import Path
from typing import Any

from processes import Failure, Scratch, free_port

HOST = "127.0.0.1"


def create_keys(scratch: Scratch, binary: Path) -> Path:
    keys = scratch.dir / "keys"
    scratch.run([binary, "init", "--out", keys, "--node", f"a={HOST}"])
    return keys


def _tls_context(keys: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(keys / "ca.crt")
    return context


class Node:
    """A workmanager node. With keys it uses TLS, and callers have the token of client.env."""

    def __init__(self, scratch: Scratch, binary: Path, name: str, keys: Path | None, peer: Node | None) -> None:
        port = free_port()
        self.gossip: str = f"{HOST}:{free_port()}"
        command = [binary, "node", "--workers", "0", "--name", name, "--data-dir", name]
        command += ["--listen", f"{HOST}:{port}", "--gossip", self.gossip]
        if peer:
            command += ["--join", peer.gossip]
        self.access = {"url": f"http://{HOST}:{port}"}
        self._headers = {}
        self._connection = http.client.HTTPConnection(HOST, port)
        if keys:
            command += ["--keys", keys / name, "--rate", "0"]  # one token sends the whole load
            token = (keys / "client.env").read_text().partition("WORKMANAGER_TOKEN=")[2].split()[0]
            self.access = {"url": f"https://{HOST}:{port}", "secret": token, "ca": str(keys / "ca.crt")}
            self._headers = {"Authorization": f"Bearer {token}"}
            self._connection = http.client.HTTPSConnection(HOST, port, context=_tls_context(keys))
        self.process = scratch.start(command, signal.SIGKILL)
        scratch.callback(self._connection.close)
        self.process.wait_until(lambda: bool(self.status()))

    def status(self) -> Any:
        try:
            self._connection.request("GET", "/v1/status", headers=self._headers)
            response = self._connection.getresponse()
            body = response.read()
        except ConnectionError:
            self._connection.close()  # the next request reconnects
            raise
        if response.status != 200:
            raise Failure(f"GET /v1/status: {response.status} {body[:300]!r}")
        return json.loads(body)

    def wait_for_peer(self) -> None:
        self.process.wait_until(lambda: self.status()["peer"].get("session") == "sync")


class Redis:
    """A Redis server that syncs each write. With keys it uses TLS, the node's certificate and a password."""

    def __init__(self, scratch: Scratch, program: str, keys: Path | None, name: str = "redis") -> None:
        self.data = scratch.dir / name
        self.data.mkdir()
        self._scratch = scratch
        self._keys = keys
        self._port = free_port()
        self.access = {"url": f"redis://{HOST}:{self._port}"}
        settings = [f"bind {HOST}", f"dir {name}", "appendonly yes", "appendfsync always", 'save ""']
        if keys:
            password = secrets.token_hex()
            self.access = {"url": f"rediss://{HOST}:{self._port}", "secret": password, "ca": str(keys / "ca.crt")}
            settings += ["port 0", f"tls-port {self._port}", "tls-auth-clients no", f"requirepass {password}"]
            settings += [f'tls-cert-file "{keys}/a/node.crt"', f'tls-key-file "{keys}/a/node.key"']
        else:
            settings += [f"port {self._port}"]
        (scratch.dir / f"{name}.conf").write_text("\n".join(settings))
        self.process = scratch.start([program, f"{name}.conf"], signal.SIGINT)
        self.process.wait_until(self._connect)

    def _connect(self) -> bool:
        connection = socket.create_connection((HOST, self._port))
        if self._keys:
            connection = _tls_context(self._keys).wrap_socket(connection, server_hostname=HOST)
        self._connection = self._scratch.enter_context(connection)
        self._replies = self._scratch.enter_context(connection.makefile(encoding="latin1", newline=""))
        if self._keys:
            self.call(f"AUTH {self.access['secret']}")
        return self.call("PING") == "PONG"

    def add_replica(self, replica: Redis) -> None:
        """Make another server a replica of this one, and wait until it syncs each write. Neither may use TLS."""
        self.call("CONFIG SET repl-diskless-sync-delay 0")
        replica.call(f"REPLICAOF {HOST} {self._port}")

        # After its first copy, a replica syncs nothing until it has rewritten its log.
        ready = {"master_link_status:up", "aof_enabled:1", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"}
        replica.process.wait_until(lambda: ready <= set(replica.call("INFO").split()))
        self.call("INCR probe")
        self.process.wait_until(lambda: self.call("WAIT 1 100") == "1")

    def call(self, command: str) -> str:
        """Send an inline command whose reply is a string or a number."""
        self._connection.sendall(f"{command}\r\n".encode())
        reply = self._replies.readline().strip()
        if reply.startswith("$"):
            return self._replies.read(int(reply[1:]) + len("\r\n")).strip()
        if not reply.startswith(("+", ":")):
            raise Failure(f"Redis: {command.split()[0]}: {reply or 'connection closed'}")
        return reply[1:]


class Postgres:
    """A new PostgreSQL cluster with the default settings. It refuses to run as root, and then runs as nobody."""

    def __init__(self, scratch: Scratch, programs: Path) -> None:
        self._scratch = scratch
        self._programs = programs
        home = scratch.dir / "postgres"
        home.mkdir()
        password = secrets.token_hex()
        (home / "password").write_text(password)
        options: dict[str, Any] = {"cwd": home}
        if os.geteuid() == 0:
            options.update(user="nobody", group=pwd.getpwnam("nobody").pw_gid, extra_groups=[])
            shutil.chown(home, "nobody")
            shutil.chown(home / "password", "nobody")
        flags = ["--username=river", "--pwfile=password", "--auth=scram-sha-256", "--encoding=UTF8", "--no-locale"]
        scratch.run([programs / "initdb", "-D", "data", *flags], **options)
        port = free_port()
        command = [programs / "postgres", "-D", "data", "-h", HOST, "-p", port, "-k", ""]
        self.process = scratch.start(command, signal.SIGINT, **options)
        scratch.env["PGPASSWORD"] = password
        self.url = f"postgres://river@{HOST}:{port}/postgres?sslmode=disable"
        self.process.wait_until(self._is_ready)

    def _is_ready(self) -> bool:
        with contextlib.suppress(Failure):
            return self.query("SELECT 1") == "1"
        return False

    def query(self, sql: str) -> str:
        return self._scratch.run([self._programs / "psql", "-XAtc", sql, self.url])
