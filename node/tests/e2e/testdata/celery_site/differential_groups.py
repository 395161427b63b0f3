"""The cases of differential.py in which a node is killed while a group is being sent."""

from __future__ import annotations

import collections
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from celery import Signature, chord
from support import make_app, record, records, wait_for, worker

SIZE = 100

app = make_app("differential_groups", task_default_queue="groups")
_names: list[str] = []


@app.task(name="member", shared=False)
def member(name: str, index: int) -> int:
    record("run", f"members {name}", index=index)
    return index


@app.task(name="body", shared=False)
def body(results: list[int], name: str) -> None:
    record("run", f"body {name}", results=results)


def send_during(fault: str, inject: Callable[[str], None]) -> None:
    """Send a chord, and call inject meanwhile. A polling result backend reads the whole generator first."""

    def members() -> Iterator[Signature]:
        yield from (member.s(fault, index) for index in range(20))
        with ThreadPoolExecutor(1) as thread:
            injected = thread.submit(inject, fault)
            for index in range(20, SIZE - 20):
                time.sleep(0 if injected.done() else 0.005)  # spreads the requests over the fault
                yield member.s(fault, index)
            injected.result()
        yield from (member.s(fault, index) for index in range(SIZE - 20, SIZE))

    chord(members(), body.s(fault), app=app).delay()
    _names.append(fault)


def run() -> dict[str, Any]:
    """Run the chords that were sent, and return what happened to each."""
    with worker("differential_groups", "--pool=solo", "--without-mingle"):
        wait_for(lambda: all(records(f"body {name}") for name in _names), 180)
    return {
        f"chord sent during {name}": {
            "runs": collections.Counter(entry["index"] for entry in records(f"members {name}")),
            "body": [entry["results"] for entry in records(f"body {name}")],
        }
        for name in _names
    }
