"""One measurement of one part on one side: a build of workmanager, or a peer.

A load is a process that uses a client library: load.mjs, load.py or river/main.go. It prints a
line of JSON after its warm-up, and another after the measured work, with any figures of its own.
After each line it waits for a line on stdin, so that the clocks are read here for every side alike.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal, NamedTuple

from processes import Command, Process, Scratch, free_port
from servers import Node, Postgres, Redis, create_keys

HERE = Path(__file__).resolve().parent

Figures = dict[str, float]  # by the heading of their column
CLIENT_CPU = "client CPU µs/job"
SERVER_CPU = "server CPU µs/job"
DEFAULT_SIZE = 200

_AWAITED_CALLS = {"async": "submit_async", "fan-out": "output_async", "follow": "follow_async"}  # by workload


@dataclass(frozen=True)
class Part:
    """A workload with its setting."""

    name: str
    language: Literal["js", "py", "go"]  # of our load; "go" is the part of "workmanager bench small" with this name
    workload: str
    jobs: int
    summary: str
    warm_up: int = 0  # jobs before the measured ones
    size: int = DEFAULT_SIZE  # bytes of each input
    peers: tuple[str, ...] = ()
    nodes: int = 1
    transport: Literal["plain", "tls"] = "plain"
    keys: Literal["library", "caller"] = "library"  # who chooses the key of a job
    our_library: Literal["workmanager", "celery"] = "workmanager"  # what our side's load calls
    acks_late: bool = True  # Celery's setting
    revocations: int = 0  # that a node stores before Celery's first task
    task_seconds: float = 0  # for which each Celery task sleeps
    round_trip: float = 0  # seconds that a relay adds to each request of a draining worker
    baseline: str = ""  # a part that this one is compared with, side by side

    def scaled(self, scale: float) -> Part:
        jobs = max(int(self.jobs * scale), 1)
        return replace(self, jobs=jobs, warm_up=int(self.warm_up * scale), revocations=int(self.revocations * scale))


@dataclass(frozen=True)
class Build:
    """A binary of workmanager, with the directory of its clients."""

    binary: Path
    clients: Path

    def supports(self, part: Part) -> bool:
        call = _AWAITED_CALLS.get(part.workload, "") if part.language == "py" else ""
        return call in (self.clients / "workmanager.py").read_text()


@dataclass
class Tools:
    """What the selected parts need. Other fields keep their defaults."""

    inputs: Path  # has a file for each size, with one JSON input per line
    scale: float
    python: str
    arq_python: str = ""  # arq needs an older redis-py than Celery has; our side of its part runs here too
    node: str = ""
    bullmq: str = ""  # the parent of node_modules
    dbos: str = ""  # likewise
    redis: str = ""
    postgres: Path = Path()  # the directory of its programs
    river: Path = Path()


class _Reading(NamedTuple):
    """The clocks at one moment, in seconds."""

    wall: float
    client_cpu: float
    server_cpu: float

    @classmethod
    def take(cls, wall: float, client: Process, servers: Sequence[Process]) -> _Reading:
        server_cpu = sum(sum(server.tree().values()) for server in servers)
        return cls(wall, sum(client.tree().values()), server_cpu)

    def since(self, start: _Reading, jobs: int) -> Figures:
        return {
            "jobs/s": jobs / (self.wall - start.wall),
            CLIENT_CPU: 1e6 * (self.client_cpu - start.client_cpu) / jobs,
            SERVER_CPU: 1e6 * (self.server_cpu - start.server_cpu) / jobs,
        }


def _run_load(scratch: Scratch, part: Part, command: Command, servers: Sequence[Process]) -> Figures:
    """Measure a load, which stays connected afterwards."""
    load = scratch.start(command, stdout=subprocess.PIPE)
    load.read_line()
    start = _Reading.take(0, load, servers)
    began = time.monotonic()
    load.write_line()
    own: Figures = json.loads(load.read_line())
    figures = _Reading.take(time.monotonic() - began, load, servers).since(start, part.jobs)
    if part.workload == "latency":
        return own
    if part.workload == "single":
        return {"ms": 1000 / figures.pop("jobs/s"), **figures}
    return {**figures, **own}


def _time_drain(part: Part, worker: Process, servers: Sequence[Process], count_completed: Callable[[], int]) -> Figures:
    """Measure from the last poll within the warm-up until the server has every completion."""
    total = part.warm_up + part.jobs
    first = 0
    start = _Reading.take(time.monotonic(), worker, servers)
    while (completed := count_completed()) < total:
        now = time.monotonic()
        worker.check_running()
        if completed <= part.warm_up:
            first = completed
            start = _Reading.take(now, worker, servers)
            time.sleep(0.02)
        else:
            # A poll costs the server CPU time, so polls are frequent only near the end.
            remaining = (total - completed) * (now - start.wall) / (completed - first)
            time.sleep(max(remaining / 3, 0.002))
    return _Reading.take(time.monotonic(), worker, servers).since(start, total - first)


def _start_relay(scratch: Scratch, tools: Tools, url: str, delay: float) -> str:
    """Start a relay to the server at url, and return the relay's URL. Its CPU time is not counted."""
    prefix, _, target_port = url.rpartition(":")
    port = free_port()
    scratch.start([tools.python, "-B", HERE / "relay.py", port, target_port, delay], stdout=subprocess.PIPE).read_line()
    return f"{prefix}:{port}"


@dataclass
class _Library:
    """A JavaScript or Python library, with its running servers."""

    name: str
    path: str  # where the load finds the library
    access: dict[str, str]  # url, and with TLS also secret and ca
    servers: Sequence[Process]
    count_completed: Callable[[], int]
    supervisor: Command = ()  # starts the worker as handler processes

    def measure(self, scratch: Scratch, tools: Tools, part: Part) -> Figures:
        if part.workload == "latency" and self.name == "celery":  # its worker cannot run inside the load
            scratch.start(self._command(scratch, tools, replace(part, workload="drain")))
        if part.workload not in ("drain", "handlers"):
            return _run_load(scratch, part, self._command(scratch, tools, part), self.servers)
        fill = replace(part, workload="submit")
        _run_load(scratch, fill, self._command(scratch, tools, fill), self.servers)
        if part.round_trip:
            self.access = {**self.access, "url": _start_relay(scratch, tools, self.access["url"], part.round_trip)}
        worker = scratch.start([*self.supervisor, *self._command(scratch, tools, replace(part, workload="drain"))])
        return _time_drain(part, worker, self.servers, self.count_completed)

    def _command(self, scratch: Scratch, tools: Tools, part: Part) -> Command:
        inputs = tools.inputs / str(part.size)
        settings = {"library": self.name, "path": self.path, "inputs": str(inputs), **self.access, **vars(part)}
        file = scratch.dir / f"{part.workload}.json"
        file.write_text(json.dumps(settings))
        if part.language == "py":
            python = tools.arq_python if "arq" in part.peers else tools.python
            return [python, "-B", HERE / "load.py", file]
        return [tools.node, HERE / "load.mjs", file]


def measure_workmanager(build: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    if part.language == "go":
        return _run_bench(build, scratch, tools, part)
    keys = create_keys(scratch, build.binary) if part.transport == "tls" else None
    nodes = [Node(scratch, build.binary, "a", keys, None)]
    if part.nodes == 2:
        nodes.append(Node(scratch, build.binary, "b", keys, nodes[0]))
        for node in nodes:
            node.wait_for_peer()

    def count_completed() -> int:
        return int(nodes[0].status()["all_kinds"]["jobs"]["completed"])

    access = nodes[0].access
    library = _Library(part.our_library, str(build.clients), access, [node.process for node in nodes], count_completed)
    if part.workload == "handlers":
        library.supervisor = [build.binary, "worker", "--node", access["url"], "--handlers", "-j", "2", "--"]
    return library.measure(scratch, tools, part)


# The figures of "bench small": its name for each, our heading, and the factor between their units.
_BENCH_FIGURES = [
    ("throughput", "jobs/s", 1),
    ("submit to start, p50", "ms", 1),
    ("server memory", "server MB", 1),
    ("disk", "disk bytes/job", 1),
    ("client CPU", CLIENT_CPU, 1000),
    ("server CPU", SERVER_CPU, 1000),
    ("durable on both", "% both", 1),
]


def _run_bench(build: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    flags = ["--only", part.name, "--scale", tools.scale, "--dir", scratch.dir, "-o", "json"]
    report = json.loads(scratch.run([build.binary, "bench", "small", *flags]))
    values = {figure["name"].partition(": ")[2]: figure["value"] for figure in report["figures"]}
    return {heading: factor * values[name] for name, heading, factor in _BENCH_FIGURES if name in values}


def measure_bullmq(build: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    keys = create_keys(scratch, build.binary) if part.transport == "tls" else None
    redis = Redis(scratch, tools.redis, keys)
    servers = [redis.process]
    if part.nodes == 2:
        replica = Redis(scratch, tools.redis, keys, "replica")
        redis.add_replica(replica)
        servers.append(replica.process)

    def count_completed() -> int:
        return int(redis.call("ZCARD bull:small:completed"))

    library = _Library("bullmq", tools.bullmq, redis.access, servers, count_completed)
    figures = library.measure(scratch, tools, part)
    if part.workload != "waiting":
        return figures
    memory = redis.process.resident_bytes()
    redis.process.stop()
    disk = sum(file.stat().st_size for file in redis.data.rglob("*") if file.is_file())
    return {"server MB": memory / 1e6, "disk bytes/job": disk / part.jobs}


def measure_celery(_: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    redis = Redis(scratch, tools.redis, None)

    def count_completed() -> int:
        unfinished = redis.call("""EVAL "return redis.call('LLEN', 'celery') + redis.call('HLEN', 'unacked')" 0""")
        return part.warm_up + part.jobs - int(unfinished)

    return _Library("celery", "", redis.access, [redis.process], count_completed).measure(scratch, tools, part)


def measure_arq(_: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    redis = Redis(scratch, tools.redis, None)
    library = _Library("arq", "", redis.access, [redis.process], count_completed=lambda: 0)  # it never drains
    return library.measure(scratch, tools, part)


def measure_river(_: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    postgres = Postgres(scratch, tools.postgres)
    command = [tools.river, part.workload, part.jobs, postgres.url, tools.inputs / str(part.size)]
    figures = _run_load(scratch, part, command, [postgres.process])
    if part.workload != "waiting":
        return figures
    memory = postgres.process.proportional_bytes()
    disk = int(postgres.query("SELECT pg_total_relation_size('river_job')"))
    return {"server MB": memory / 1e6, "disk bytes/job": disk / part.jobs}


def measure_dbos(_: Build, scratch: Scratch, tools: Tools, part: Part) -> Figures:
    postgres = Postgres(scratch, tools.postgres)
    library = _Library("dbos", tools.dbos, {"url": postgres.url}, [postgres.process], count_completed=lambda: 0)
    return library.measure(scratch, tools, part)


PEERS = {
    "BullMQ": measure_bullmq,
    "Celery": measure_celery,
    "arq": measure_arq,
    "River": measure_river,
    "DBOS": measure_dbos,
}
