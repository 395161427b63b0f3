"""The load for our Python client, arq, and Celery on either broker. sides.py starts it, and describes its protocol."""

from __future__ import annotations

import asyncio
import importlib
import itertools
import json
import os
import socket
import statistics
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from workmanager import Client

KIND = "small"
SUBMITTERS = 32
ASYNC_SUBMITTERS = 64
CONCURRENCY = 50
CELERY_PROCESSES = 2
LATENCY_SOCKET = "latency.sock"  # in the measurement's directory
LATENCY_PAUSE = 0.02  # seconds in which the worker becomes idle again
LATENCY_TIMEOUT = 120  # seconds; the first task also waits for the worker's start


class Library(NamedTuple):
    submit: Callable[[object], object]
    submit_many: Callable[[list[object]], object]
    work: Callable[[], object]


def do_nothing(_: object) -> None:
    pass


def notify_sender(_: object) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.sendto(b".", LATENCY_SOCKET)


def new_client(settings: dict[str, Any]) -> Client:
    sys.path.insert(0, settings["path"])
    import workmanager

    return workmanager.Client(settings["url"])


def open_workmanager(settings: dict[str, Any]) -> Library:
    client = new_client(settings)
    return Library(
        submit=lambda data: client.submit(KIND, data),
        submit_many=lambda inputs: client.submit_many({"kind": KIND, "data": data} for data in inputs),
        work=lambda: client.work(KIND, do_nothing, concurrency=CONCURRENCY),
    )


def open_celery(settings: dict[str, Any]) -> Library:
    broker = settings["url"]
    is_node = not broker.startswith("redis")
    if is_node:
        sys.path.insert(0, settings["path"])
        os.environ["WORKMANAGER_NODE"] = settings["url"]
        broker = "workmanager.celery://"
    celery = importlib.import_module("celery")  # mypy runs without Celery
    app = celery.Celery(broker=broker)
    app.conf.update(
        task_acks_late=settings["acks_late"],
        task_ignore_result=True,
        worker_concurrency=CELERY_PROCESSES,
        worker_prefetch_multiplier=CONCURRENCY // CELERY_PROCESSES,
    )
    if is_node and settings["workload"] != "drain":
        app.control.revoke([str(uuid.uuid4()) for _ in range(settings["revocations"])])

    def sleep(_: object) -> None:
        time.sleep(settings["task_seconds"])

    handler = sleep if settings["task_seconds"] else do_nothing
    task = app.task(name=KIND)(handler)
    timed_task = app.task(name="timed")(notify_sender)
    if settings["workload"] == "latency":
        task = timed_task
    flags = ["--pool=prefork", "--without-gossip", "--without-mingle", "--without-heartbeat"]
    return Library(
        submit=task.delay,
        submit_many=lambda inputs: celery.group(task.s(data) for data in inputs).delay(),
        work=lambda: app.worker_main(["worker", *flags]),
    )


def submit_each(library: Library, inputs: list[object], threads: int) -> None:
    def submit_share(first: int) -> None:
        for data in inputs[first::threads]:
            library.submit(data)

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(submit_share, range(threads)))


async def measure_async(settings: dict[str, Any], inputs: list[object], warm_up: int) -> None:
    submit: Callable[[str, object], Awaitable[object]]
    if settings["library"] == "arq":
        arq = importlib.import_module("arq")  # mypy runs without arq
        pool = await arq.create_pool(arq.connections.RedisSettings.from_dsn(settings["url"]))
        submit = pool.enqueue_job
    else:
        submit = new_client(settings).submit_async

    async def submit_all(remaining: Iterator[object]) -> None:
        for data in remaining:
            await submit(KIND, data)

    for share in iter(inputs[:warm_up]), iter(inputs[warm_up:]):
        await asyncio.gather(*(submit_all(share) for _ in range(ASYNC_SUBMITTERS)))
        report()


def measure_latency(library: Library, inputs: list[object], warm_up: int) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(LATENCY_SOCKET)
        receiver.settimeout(LATENCY_TIMEOUT)

        def time_task(data: object) -> float:
            time.sleep(LATENCY_PAUSE)
            began = time.monotonic()
            library.submit(data)
            receiver.recv(1)
            return time.monotonic() - began

        for data in inputs[:warm_up]:
            time_task(data)
        report()
        report(ms=1000 * statistics.median(map(time_task, inputs[warm_up:])))


def report(**figures: float) -> None:
    print(json.dumps(figures), flush=True)
    sys.stdin.readline()


def read_inputs(settings: dict[str, Any]) -> list[object]:
    with open(settings["inputs"]) as lines:
        return [json.loads(line) for line in itertools.islice(lines, settings["warm_up"] + settings["jobs"])]


def main() -> None:
    settings = json.loads(Path(sys.argv[1]).read_text())
    warm_up = settings["warm_up"]
    if settings["workload"] == "async":
        asyncio.run(measure_async(settings, read_inputs(settings), warm_up))
        return

    library = open_celery(settings) if settings["library"] == "celery" else open_workmanager(settings)
    if settings["workload"] == "drain":
        library.work()
        return

    inputs = read_inputs(settings)
    if settings["workload"] == "latency":
        measure_latency(library, inputs, warm_up)
        return
    threads = 1 if settings["workload"] == "single" else SUBMITTERS
    for share in inputs[:warm_up], inputs[warm_up:]:
        if settings["workload"] == "group":
            library.submit_many(share)
        else:
            submit_each(library, share, threads)
        report()


if __name__ == "__main__":
    main()
