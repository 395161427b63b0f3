"""Serves the handler of bonus.py, from applications.md, and interrupts it after its first batch.

Usage: client_bonus.py deploy|kill|freeze
"""

from __future__ import annotations

import importlib
import os
import signal
import sqlite3
import sys
from typing import Any
from unittest import mock

import workmanager

BATCH = 100


class Interrupter:
    """Watches the handler's statements, so that the interruption comes at a known row."""

    def __init__(self, how: str) -> None:
        self.how = how
        self.rows = 0
        self.has_frozen = False

    def handle(self, job: workmanager.Attempt) -> None:
        real_connect = sqlite3.connect

        def connect(path: str, **options: Any) -> sqlite3.Connection:
            db: sqlite3.Connection = real_connect(path, **options)
            db.set_trace_callback(lambda statement: self.before(statement, job))
            return db

        with mock.patch("sqlite3.connect", connect):
            importlib.import_module("bonus").add_bonus(job)

        if self.has_frozen:
            print("the old attempt has returned", file=sys.stderr, flush=True)

    def before(self, statement: str, job: workmanager.Attempt) -> None:
        if statement.startswith("UPDATE accounts"):
            self.rows += 1
            if self.rows == BATCH + BATCH // 2:
                self.interrupt_batch(job)

        # The handler has read the cursor, and holds no lock yet.
        if self.how == "freeze" and statement.startswith("BEGIN") and self.rows == BATCH and not self.has_frozen:
            self.has_frozen = True
            print("freezing", file=sys.stderr, flush=True)
            signal.raise_signal(signal.SIGSTOP)

    def interrupt_batch(self, job: workmanager.Attempt) -> None:
        if self.how == "deploy":
            os.kill(os.getpid(), signal.SIGTERM)
            job.cancelled.wait()
        elif self.how == "kill":
            signal.raise_signal(signal.SIGKILL)


if __name__ == "__main__":
    how = sys.argv[1]
    lease = 600 if how == "deploy" else 2  # a deploy must release the job
    workmanager.Client().work("bonus", Interrupter(how).handle, lease=lease, shutdown_timeout=0.1)
