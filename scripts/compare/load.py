"""The load for our Python client, and for Celery on either broker. sides.py starts it, and describes its protocol."""

from __future__ import annotations

import importlib
import itertools
import json
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

KIND = "small"
SUBMITTERS = 32
CONCURRENCY = 50
CELERY_PROCESSES = 2


class Library(NamedTuple):
    submit: Callable[[object], object]
    work: Callable[[], object]


def do_nothing(_: object) -> None:
    pass


def open_workmanager(settings: dict[str, Any]) -> Library:
    sys.path.insert(0, settings["path"])
    import workmanager

    client = workmanager.Client(settings["url"])
    return Library(
        submit=lambda data: client.submit(KIND, data),
        work=lambda: client.work(KIND, do_nothing, concurrency=CONCURRENCY),
    )


def open_celery(settings: dict[str, Any]) -> Library:
    broker = settings["url"]
    if not broker.startswith("redis"):
        sys.path.insert(0, settings["path"])
        os.environ["WORKMANAGER_NODE"] = settings["url"]
        broker = "workmanager.celery://"
    app = importlib.import_module("celery").Celery(broker=broker)  # mypy runs without Celery
    app.conf.update(
        task_acks_late=settings["acks_late"],
        task_ignore_result=True,
        worker_concurrency=CELERY_PROCESSES,
        worker_prefetch_multiplier=CONCURRENCY // CELERY_PROCESSES,
    )
    task = app.task(name=KIND)(do_nothing)
    flags = ["--pool=prefork", "--without-gossip", "--without-mingle", "--without-heartbeat"]
    return Library(submit=task.delay, work=lambda: app.worker_main(["worker", *flags]))


def submit_each(library: Library, inputs: list[object], threads: int) -> None:
    def submit_share(first: int) -> None:
        for data in inputs[first::threads]:
            library.submit(data)

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(submit_share, range(threads)))


def report() -> None:
    print("{}", flush=True)
    sys.stdin.readline()


def main() -> None:
    settings = json.loads(Path(sys.argv[1]).read_text())
    library = open_celery(settings) if settings["library"] == "celery" else open_workmanager(settings)
    if settings["workload"] == "drain":
        library.work()
        return
    warm_up = settings["warm_up"]
    with open(settings["inputs"]) as lines:
        inputs = [json.loads(line) for line in itertools.islice(lines, warm_up + settings["jobs"])]
    threads = 1 if settings["workload"] == "single" else SUBMITTERS
    submit_each(library, inputs[:warm_up], threads)
    report()
    submit_each(library, inputs[warm_up:], threads)
    report()


if __name__ == "__main__":
    main()
