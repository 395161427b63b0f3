"""What the tests of workmanager_celery share. A test module is also the application that its workers import."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import workmanager
from celery import Celery, signals

# The directory of the results, the records and the workers' logs. Child processes inherit it.
DIRECTORY = Path(os.environ.setdefault("SITE_DIRECTORY", os.getcwd()))
_RECORDS = DIRECTORY / "records.jsonl"
_RESULTS = DIRECTORY / "results.sqlite3"


def make_app(name: str, **conf: Any) -> Celery:
    """Return an application. By default it uses our broker, and keeps its results in SQLite."""
    if not _RESULTS.exists():
        _create_result_tables()
    app = Celery(name)
    app.conf.update({"broker_url": "workmanager.celery://", "result_backend": f"db+sqlite:///{_RESULTS}?timeout=60"})
    app.conf.update(conf)
    return app


def _create_result_tables() -> None:
    """Create the tables now, since the processes of a pool would race to do it."""
    import sqlalchemy
    from celery.backends.database.session import ResultModelBase

    engine = sqlalchemy.create_engine(f"sqlite:///{_RESULTS}")
    with engine.connect() as connection:
        connection.exec_driver_sql("PRAGMA journal_mode=WAL")
    ResultModelBase.metadata.create_all(engine)
    engine.dispose()


def record(event: str, task_id: str, **fields: Any) -> None:
    """Append a record with the members event, task_id and fields. Any process may call it."""
    line = json.dumps({"event": event, "task_id": task_id, **fields}) + "\n"
    with _RECORDS.open("ab", buffering=0) as file:
        file.write(line.encode())


def records(task_id: str) -> list[dict[str, Any]]:
    """Return a task's records, oldest first."""
    if not _RECORDS.exists():
        return []
    lines = _RECORDS.read_text().split("\n")[:-1]  # the last may be incomplete
    return [entry for entry in map(json.loads, lines) if entry["task_id"] == task_id]


def wait_for(predicate: Callable[[], Any], timeout: float = 60) -> Any:
    """Return the first true value of predicate."""
    deadline = time.monotonic() + timeout
    while not (value := predicate()):
        if time.monotonic() > deadline:
            raise AssertionError(f"still {value!r} after {timeout} s")
        time.sleep(0.1)
    return value


def jobs_of(task_id: str) -> list[workmanager.Job]:
    """Return the jobs of a task and of its retries, oldest first."""
    with workmanager.Client(os.environ["WORKMANAGER_NODE"]) as client:
        found = list(client.jobs(search=task_id + " "))
    return [job for job in found if job["kind"].startswith("celery.") and job["name"].startswith(task_id + " ")]


class Worker(subprocess.Popen[bytes]):
    """A worker's process, which leads a process group."""

    def __init__(self, command: Sequence[str], env: Mapping[str, str]) -> None:
        directory = Path(tempfile.mkdtemp(prefix="worker-", dir=DIRECTORY))
        self._log = directory / "log"
        self._ready = directory / "ready"
        with self._log.open("ab") as log:
            super().__init__(
                ["setpriv", "--pdeathsig", "KILL", *command],
                env={**os.environ, **env, "SITE_READY_FILE": str(self._ready)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def log(self) -> str:
        """Return stdout and stderr so far."""
        return self._log.read_text(errors="replace")

    def is_ready(self) -> bool:
        if self._ready.exists():
            return True
        if self.poll() is not None:
            raise AssertionError(f"the worker exited with code {self.returncode} at its start:\n{self.log()}")
        return False


@signals.worker_ready.connect
def _announce_readiness(**_: Any) -> None:
    if path := os.environ.get("SITE_READY_FILE"):
        Path(path).touch()


@contextlib.contextmanager
def worker(
    module: str, *args: str, env: Mapping[str, str] | None = None, prefix: Sequence[str] = ()
) -> Iterator[Worker]:
    """Run `celery -A module worker args` and wait until it is ready.

    Leaving the block stops the worker with SIGTERM. An exception kills it instead, and prints its log.
    It also dies with the calling thread.
    """
    process = Worker([*prefix, sys.executable, "-m", "celery", "-A", module, "worker", *args], env or {})
    try:
        wait_for(process.is_ready, 120)
        yield process
        process.terminate()
        process.wait(120)
    except BaseException:
        print(f"log of {process.args}:\n{process.log()[-8000:]}", file=sys.stderr)
        raise
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
