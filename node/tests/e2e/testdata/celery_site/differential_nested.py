"""The cases of differential.py in which the sender waits for nested canvases. They need results in Redis."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

from celery import Signature, chord, group
from support import make_app, worker

app = make_app("differential_nested", task_default_queue="nested")


@app.task(name="echo", shared=False)
def echo(value: object) -> object:
    return value


def fan_in(number: int) -> Signature:
    return chord([echo.si(number), echo.si(-number)], echo.s())


def send() -> None:
    """Print the result of each canvas. A lost subscription is a race, so they are repeated."""
    canvases = {
        "group of chords": lambda: group(fan_in(n) for n in range(20)),
        # With a chord inside these chains, Celery 5.6 hangs on Redis too.
        "group of chains": lambda: group(echo.si(n) | echo.s() for n in range(3)),
        "group of groups": lambda: group(group(fan_in(n), echo.si(n)) for n in range(3)),
        "chord of chords": lambda: chord((fan_in(n) for n in range(3)), echo.s()),
    }
    print(json.dumps({name: [canvas().delay().get(120) for _ in range(3)] for name, canvas in canvases.items()}))


def run() -> dict[str, Any]:
    """Return the results that each kind of sender gets."""
    results = {}
    with worker("differential_nested", "--pool=solo", "--without-mingle"):
        for sender, prelude in {"threads": "", "gevent": "from gevent import monkey; monkey.patch_all()"}.items():
            code = f"{prelude}\nimport differential_nested\ndifferential_nested.send()"
            output = subprocess.check_output([sys.executable, "-c", code])
            results[f"nested canvases with {sender}"] = json.loads(output)
    return results
