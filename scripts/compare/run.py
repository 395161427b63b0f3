#!/usr/bin/env -S python3 -B
"""Measures this checkout beside BullMQ, Celery, arq, River, DBOS and other commits, in interleaved rounds.

Each measurement starts new servers on loopback, in a temporary directory. Every server syncs
each commit, and handlers do nothing unless the part says so. Inputs are distinct JSON objects of
200 bytes. All libraries read them from one file; "workmanager bench small" generates its own, of
the same shape. With --size, a part has fewer jobs if their inputs would exceed 120 MB (times
--scale), and each further size is also compared with the first.

A drain ends when the server has every completion. Redis runs with "appendfsync always", and
PostgreSQL with its defaults. Celery has two prefork processes, a prefetch of 50 and acks_late,
and stores no results. In the celery- parts, our side is the same Celery application with a node
as its broker, whose store holds 300 revocations (times --scale).
River has a FetchCooldown of 1 ms. The parts with awaited calls leave out a commit that lacks those.

In js-submit-pair, Redis has a replica that also syncs each write, and a submit ends when "WAIT 1"
has confirmed it. BullMQ's workers do not wait for a replica, so only submits are compared.

In js-fan-out, one process submits, runs the jobs and reads their results, which equal the inputs.
BullMQ's side waits with waitUntilFinished. py-fan-out does the same on one event loop, with 64
concurrent submits. arq polls every 0.01 s instead of every 0.5 s, and for one result at a time,
since concurrent polls would starve its worker.

In py-follow, one process runs 300 jobs that each emit 10 chunks a second, and follows their texts.
Its figures count the chunks as jobs, and "ms" is a chunk's median time from emit to its reader.

In js-steps, js-children and js-loop, one process starts and runs the jobs, and the figures count
each step or child as a job. Each returns an input. DBOS calls the parent workflow directly, and its
children pass through a queue. It polls the queue and a child's result every 5 ms, not every second.

A cell is the median of the rounds, with their minimum and maximum. A ratio is taken within each
round. CPU time is user plus system time, with child processes and both nodes or both Redis servers.

It needs Linux, Go, Node.js, Redis and PostgreSQL. It installs the libraries of scripts/compare/tools
into ~/.cache/workmanager-tools, with npm, and pip or micromamba.
"""

from __future__ import annotations

import argparse
import fnmatch
import glob
import os
import random
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from processes import Failure, Scratch
from sides import CLIENT_CPU, HERE, PEERS, SERVER_CPU, Build, Figures, Part, Tools, measure_workmanager

ROOT = HERE.parents[1]
CHECKOUT = "checkout"  # the name of the side that the working tree builds
MIN_SIZE = 100
MAX_SIZE = 1_000_000
MAX_PART_BYTES = 120e6  # of all inputs of a part; Node.js reads them into one string
MAX_SCALE = 20  # as in "bench small"
TIME_LIMIT = 600  # seconds for one measurement, up to --scale 1
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

Side = Callable[[Scratch, Tools, Part], Figures]
Results = dict[str, list[Figures]]  # of one part: each side's rounds


def on_pair(part: Part) -> Part:
    name = part.name
    return replace(part, name=f"{name}-pair", summary=f"{name} on a pair", nodes=2, baseline=name, peers=())


def list_parts() -> Iterator[Part]:
    js = partial(Part, language="js", jobs=10_000, warm_up=5000, peers=("BullMQ",))
    submit = js("js-submit", workload="submit", summary="32 concurrent submits")
    drain = js("js-drain", workload="drain", summary="drain at concurrency 50")
    keys = replace(submit, name="js-submit-keys", keys="caller", warm_up=100_000)  # random keys slow a large store
    yield submit
    yield replace(submit, name="js-submit-pair", nodes=2, summary="js-submit on a pair; Redis waits for a replica")
    yield js("js-single", workload="single", jobs=2000, warm_up=2000, summary="one submit at a time, mean")
    batch = js("js-batch", workload="batch", jobs=50_000, summary="submitMany or addBulk of 500, four at a time")
    yield batch
    yield on_pair(batch)
    latency = js("js-latency", workload="latency", jobs=200, warm_up=100, summary="from submit to start, median")
    yield latency
    yield on_pair(latency)
    yield drain
    yield js("js-fan-out", workload="fan-out", warm_up=2000, summary="submit, run, and await every result at once")
    yield replace(submit, name="js-submit-tls", transport="tls", summary="js-submit with TLS, and a token or password")
    yield replace(drain, name="js-drain-tls", transport="tls", summary="js-drain with TLS, and a token or password")
    yield replace(keys, summary="js-submit with the caller's random key or jobId")
    yield replace(keys, name="js-submit-tls-keys", transport="tls", summary="js-submit-tls with such keys")

    durable = partial(js, peers=("DBOS",))
    yield durable("js-steps", workload="steps", jobs=5000, warm_up=2000, summary="ten steps per parent, 50 at a time")
    yield durable("js-children", workload="children", jobs=1000, warm_up=500, summary="the children of one run call")
    yield durable("js-loop", workload="loop", jobs=200, warm_up=50, summary="sequential run calls with one child each")

    py = partial(Part, language="py", jobs=5000, warm_up=1000, peers=("Celery",))
    yield py("py-submit", workload="submit", summary="submits from 32 threads")
    yield py("py-async", workload="async", peers=("arq",), summary="64 concurrent awaited submits")
    yield py("py-fan-out", workload="fan-out", peers=("arq",), summary="submit, run, and await every result at once")
    yield py(
        "py-follow", workload="follow", jobs=30_000, warm_up=3000, peers=(), summary="chunks of 300 followed texts"
    )
    yield py("py-single", workload="single", jobs=2000, warm_up=500, summary="one submit at a time, mean")
    yield py("py-drain", workload="drain", summary="drain with 50 threads; Celery has two processes")
    yield py("py-handlers", workload="handlers", summary="drain with two handler processes")

    celery = partial(py, workload="drain", jobs=2000, warm_up=200, our_library="celery", revocations=300)
    early = partial(celery, acks_late=False)
    for part in [
        celery("celery-late", summary="Celery drains a node, and Redis, with acks_late"),
        early("celery-early", summary="celery-late without acks_late"),
        early("celery-rtt", round_trip=0.001, summary="celery-early with 1 ms added to the worker's round trips"),
        early("celery-10ms", task_seconds=0.01, jobs=500, warm_up=50, summary="celery-early with tasks of 10 ms"),
        celery("celery-delay", workload="single", jobs=1000, summary="one delay() at a time, mean"),
        celery("celery-group", workload="group", jobs=1500, summary="sending one group, written as a generator"),
        celery("celery-latency", workload="latency", jobs=100, warm_up=20, summary="from delay() to the task, median"),
    ]:
        yield part
        yield on_pair(part)

    # The sizes are those of "bench small", which has no warm-up. Only BullMQ gets one, for its JIT compiler.
    for part in [
        Part("submit", "go", "submit", 20_000, "single submits from 32 producers", peers=("River",)),
        Part("batch", "go", "batch", 50_000, "batches of 500", warm_up=10_000, peers=("BullMQ", "River")),
        Part("serve", "go", "serve", 20_000, "drain at concurrency 50", peers=("River",)),
        Part("plain", "go", "plain", 20_000, "drain with the two plain calls"),
        Part("bulk", "go", "bulk", 20_000, "drain with the batch routes"),
        Part("latency", "go", "latency", 200, "from submit to start, median", warm_up=100, peers=("BullMQ", "River")),
        Part("waiting", "go", "waiting", 200_000, "memory and disk", peers=("BullMQ", "River")),
    ]:
        yield part
        yield replace(on_pair(part), warm_up=0)
    yield Part("ungrouped", "go", "ungrouped", 100_000, "drain without groups")
    yield Part("groups", "go", "groups", 100_000, "drain in groups of ten", baseline="ungrouped")


def with_sizes(part: Part, sizes: list[int]) -> Iterator[Part]:
    """Yield the part once for each size of inputs."""
    for size in sizes:
        fitting = part.scaled(min(MAX_PART_BYTES / size / (part.warm_up + part.jobs), 1))
        baseline = f"{part.name}@{sizes[0]}" if size != sizes[0] else f"{part.baseline}@{size}"
        yield replace(fitting, name=f"{part.name}@{size}", size=size, baseline=baseline)


def describe(part: Part) -> str:
    size = f"{part.jobs:,} jobs"
    if part.warm_up:
        size += f", {'for BullMQ ' if part.language == 'go' else ''}after a warm-up of {part.warm_up:,}"
    return f"{part.summary} ({size})"


def parse_arguments() -> tuple[argparse.Namespace, list[Part]]:
    """Return the flags, and the selected parts at their scale."""
    parts = list(list_parts())
    listing = "".join(f"\n  {part.name:<21}{describe(part)}" for part in parts)
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f'parts; those without js-, py- or celery- are parts of "workmanager bench small":{listing}',
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help="a name, or a pattern such as 'js-*' (default: all)")
    add("--rounds", type=int, default=9, metavar="N", help="measure each side N times (default: 9)")
    add("--scale", type=float, default=1, metavar="FACTOR", help="multiply the numbers of jobs by FACTOR")
    add("--size", type=int, action="append", default=[], metavar="BYTES", help="use inputs of BYTES; repeatable")
    add("--commit", action="append", default=[], help="also measure this commit's binary and clients; repeatable")
    add("--no-peers", action="store_true", help="leave out BullMQ, Celery on Redis, arq, River and DBOS")
    add("--binary", type=Path, metavar="FILE", help="use FILE instead of building the checkout")
    add("--dir", type=Path, default=tempfile.gettempdir(), help="create the files in DIR, on the disk to be measured")
    args = parser.parse_args()
    if args.rounds < 1:
        parser.error(f"--rounds must be at least 1: {args.rounds} given")
    if not 0 < args.scale <= MAX_SCALE:
        parser.error(f"--scale must be above 0 and at most {MAX_SCALE}: {args.scale:g} given")
    if not all(MIN_SIZE <= size <= MAX_SIZE for size in args.size):
        parser.error(f"--size must be from {MIN_SIZE} to {MAX_SIZE}: {args.size} given")
    names = set()
    for pattern in args.parts or ["*"]:
        matches = fnmatch.filter([part.name for part in parts], pattern)
        if not matches:
            parser.error(f"unknown part {pattern!r}; --help lists the parts")
        names.update(matches)
    if args.no_peers:
        parts = [replace(part, peers=()) for part in parts]
    parts = [part for part in parts if part.name in names]
    if args.size:
        if any(part.language == "go" for part in parts):
            parser.error("--size applies only to the parts with js-, py- or celery-; name those")
        parts = [sized for part in parts for sized in with_sizes(part, args.size)]
    return args, [part.scaled(args.scale) for part in parts]


def find_program(name: str, debian: str, conda: str, more_path: str = "") -> str:
    path = shutil.which(name) or shutil.which(name, path=more_path)
    if not path:
        raise Failure(f"{name} is not on PATH; install Debian's package {debian}, or conda-forge's {conda}")
    return path


def find_postgres() -> Path:
    debian = os.pathsep.join(sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True))
    return Path(find_program("initdb", "postgresql", "postgresql", debian)).resolve().parent


def install(scratch: Scratch, variable: str) -> str:
    """Install an entry of the file tools, unless the variable names an installation, and return its path."""
    print(f"preparing {variable}", file=sys.stderr)
    env = {**scratch.env, "WORKMANAGER_TOOLS": str(HERE / "tools")}
    for line in scratch.run([ROOT / ".ci/install", variable], env=env).splitlines():
        name, _, value = line.partition("=")
        env[name] = value
    return env[variable]


def build_go(scratch: Scratch, source: Path, name: str) -> Path:
    print(f"building {name}", file=sys.stderr)
    binary = scratch.dir / "bin" / name
    command = [find_program("go", "golang", "go"), "build", "-trimpath", "-buildvcs=false", "-o", binary, "."]
    scratch.run(command, cwd=source, env={**scratch.env, "CGO_ENABLED": "0"})
    return binary


def build_commit(scratch: Scratch, commit: str) -> Build:
    name = scratch.run(["git", "rev-parse", "--short", "--verify", f"{commit}^{{commit}}"], cwd=ROOT)
    source = scratch.dir / name
    scratch.run(["git", "archive", f"--prefix={name}/", "-o", f"{source}.tar", name], cwd=ROOT)
    scratch.run(["tar", "-xf", f"{source}.tar"])
    return Build(build_go(scratch, source, name), source / "web/clients")


def write_inputs(file: Path, count: int, size: int) -> None:
    source = random.Random(1)
    with file.open("w") as lines:
        for serial in range(count):
            start = f'{{"n":"{serial:012d}","pad":"{source.randbytes(size // 2).hex()}'
            lines.write(start[: size - 2] + '"}\n')


def prepare_tools(scratch: Scratch, parts: list[Part], scale: float) -> Tools:
    """Find or install what the parts need, and print the versions."""
    tools = Tools(scratch.dir / "inputs", scale, sys.executable)
    languages = {part.language for part in parts}
    peers = {peer for part in parts for peer in part.peers}
    versions = [f"{os.cpu_count()} CPUs"]
    if "js" in languages or "BullMQ" in peers:
        tools.node = find_program("node", "nodejs", "nodejs")
        versions.append("Node.js " + scratch.run([tools.node, "--version"]))
    if peers & {"BullMQ", "Celery", "arq"}:
        tools.redis = find_program("redis-server", "redis-server", "redis-server")
        versions.append(scratch.run([tools.redis, "--version"]).partition(" sha=")[0])
    if peers & {"River", "DBOS"}:
        tools.postgres = find_postgres()
        versions.append(scratch.run([tools.postgres / "postgres", "--version"]))
    if "River" in peers:
        tools.river = build_go(scratch, HERE / "river", "river")
        river = ["go", "list", "-m", "-f", "River {{.Version}}", "github.com/riverqueue/river"]
        versions.append(scratch.run(river, cwd=HERE / "river"))
    if "BullMQ" in peers:
        tools.bullmq = install(scratch, "WORKMANAGER_COMPARE_BULLMQ")
        version = "require('./node_modules/bullmq/package.json').version"
        versions.append("BullMQ " + scratch.run([tools.node, "-p", version], cwd=tools.bullmq))
    if "DBOS" in peers:
        tools.dbos = install(scratch, "WORKMANAGER_COMPARE_DBOS")
        version = "require('./node_modules/@dbos-inc/dbos-sdk/package.json').version"
        versions.append("DBOS " + scratch.run([tools.node, "-p", version], cwd=tools.dbos))
    if "Celery" in peers or any(part.our_library == "celery" for part in parts):
        tools.python = install(scratch, "WORKMANAGER_COMPARE_CELERY")  # our client runs in the same interpreter
        versions.append("Celery " + scratch.run([tools.python, "-c", "import celery; print(celery.__version__)"]))
    if "arq" in peers:
        tools.arq_python = install(scratch, "WORKMANAGER_COMPARE_ARQ")
        version = "import arq, platform; print(f'arq {arq.VERSION} on Python {platform.python_version()}')"
        versions.append(scratch.run([tools.arq_python, "-c", version]))
    if "py" in languages:
        versions.append(scratch.run([tools.python, "--version"]))
    print(", ".join(versions), flush=True)
    tools.inputs.mkdir()
    for size in {part.size for part in parts}:
        count = max(part.warm_up + part.jobs for part in parts if part.size == size)
        write_inputs(tools.inputs / str(size), count, size)
    return tools


def measure(side: Side, parent: Path, tools: Tools, part: Part) -> Figures:
    env = {name: value for name, value in os.environ.items() if not name.startswith(("WORKMANAGER_", "CELERY_", "PG"))}
    env.update(WORKMANAGER_LOG_LEVEL="warn", AWS_EC2_METADATA_DISABLED="true")
    with Scratch(parent, env) as scratch:
        scratch.env.update(dict.fromkeys(["HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME"], str(scratch.dir)))
        signal.alarm(int(TIME_LIMIT * max(tools.scale, 1)))
        try:
            figures = side(scratch, tools, part)
        finally:
            signal.alarm(0)
    if CLIENT_CPU not in figures:
        return figures
    headline = next(iter(figures))  # a rate or a time, beside which the total goes
    return {headline: figures[headline], "total CPU µs/job": figures[CLIENT_CPU] + figures[SERVER_CPU], **figures}


def format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def summarize(rounds: list[Figures], heading: str, format_value: Callable[[float], str]) -> str:
    values = [figures[heading] for figures in rounds if heading in figures]
    if not values:
        return "-"
    return f"{format_value(statistics.median(values))} ({format_value(min(values))}-{format_value(max(values))})"


def divide(dividends: list[Figures], divisors: list[Figures]) -> list[Figures]:
    return [{name: a[name] / b[name] for name in a if b.get(name)} for a, b in zip(dividends, divisors)]


def print_table(part: Part, results: dict[str, Results]) -> None:
    """Print a row for each side, and then the ratios: builds over peers and baseline, the checkout over commits."""
    sides = results[part.name]
    ratios: Results = {}
    for build in (name for name in sides if name not in PEERS):
        for other in sides:
            if other in PEERS or build == CHECKOUT != other:
                ratios[f"{build} / {other}"] = divide(sides[build], sides[other])
        if part.baseline in results:
            ratios[f"{build} / its {part.baseline}"] = divide(sides[build], results[part.baseline][build])
    headings = list({heading: None for rounds in sides.values() for figures in rounds for heading in figures})
    rows = [["", *headings]]
    for name, rounds in sides.items():
        rows.append([name, *(summarize(rounds, heading, format_number) for heading in headings)])
    for name, rounds in ratios.items():
        rows.append([name, *(summarize(rounds, heading, "{:.2f}".format) for heading in headings)])
    widths = [max(map(len, column)) for column in zip(*rows)]
    print(f"\n{part.name}: {describe(part)}")
    for row in rows:
        print("  " + "   ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip())


def compare(scratch: Scratch, args: argparse.Namespace, parts: list[Part]) -> None:
    """Run the rounds and print the tables. A side that fails at a part is left out of that part from then on."""
    tools = prepare_tools(scratch, parts, args.scale)
    binary = args.binary.resolve() if args.binary else build_go(scratch, ROOT, CHECKOUT)
    builds = {CHECKOUT: Build(binary, ROOT / "web/clients")}
    builds.update({commit: build_commit(scratch, commit) for commit in args.commit})
    sides: dict[str, Side] = {name: partial(measure_workmanager, build) for name, build in builds.items()}
    sides.update({name: partial(measure_peer, builds[CHECKOUT]) for name, measure_peer in PEERS.items()})

    results: dict[str, Results] = {}
    for part in parts:
        commits = [commit for commit in args.commit if builds[commit].supports(part)]
        results[part.name] = {name: [] for name in [CHECKOUT, *commits, *part.peers]}

    failed = []
    began = time.monotonic()
    try:
        for number in range(args.rounds):
            for part in parts:
                names = list(results[part.name])
                first = number % len(names)  # the sides take turns to go first
                for name in names[first:] + names[:first]:
                    label = f"{part.name}, {name}"
                    if label in failed:
                        continue
                    try:
                        figures = measure(sides[name], scratch.dir, tools, part)
                    except (Failure, OSError) as error:
                        failed.append(label)
                        outcome = f"failed: {error}"
                    else:
                        results[part.name][name].append(figures)
                        outcome = ", ".join(f"{format_number(value)} {unit}" for unit, value in figures.items())
                    print(f"{time.monotonic() - began:5.0f} s, round {number + 1}, {label}: {outcome}", file=sys.stderr)
    finally:  # after Ctrl-C, print the rounds so far
        for part in parts:
            if any(results[part.name].values()):
                print_table(part, results)
    if failed:
        raise Failure("these measurements failed, see above: " + "; ".join(failed))


def on_stop_signal(number: int, _: object) -> None:
    for other in STOP_SIGNALS:
        signal.signal(other, signal.SIG_IGN)  # a second Ctrl-C must not interrupt the cleanup
    sys.exit(128 + number)


def on_alarm(*_: object) -> None:
    raise Failure("the measurement exceeded its time limit; try a smaller --scale")


def main() -> None:
    args, parts = parse_arguments()
    if sys.platform != "linux":
        sys.exit("compare: CPU time is read from /proc, which needs Linux")
    os.umask(0o077)
    for number in STOP_SIGNALS:
        signal.signal(number, on_stop_signal)
    signal.signal(signal.SIGALRM, on_alarm)
    try:
        with Scratch(args.dir.resolve(), os.environ) as scratch:
            compare(scratch, args, parts)
    except (Failure, OSError) as error:
        sys.exit(f"compare: {error}")


if __name__ == "__main__":
    main()
