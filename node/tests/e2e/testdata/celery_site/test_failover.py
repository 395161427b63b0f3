"""Sends tasks to a pair. The caller kills the first node after the line "sending", and then creates the file killed."""

from __future__ import annotations

import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

import support
import workmanager

client = workmanager.Client()
app = support.make_app("test_failover", task_ignore_result=True)


def send(count: int) -> list[str]:
    return [app.send_task("nothing").id for _ in range(count)]


def send_until_after_the_kill(_: int) -> list[str]:
    sent = []
    while len(sent) < 5000 and not (support.DIRECTORY / "killed").exists():
        sent += send(1)
    support.wait_for((support.DIRECTORY / "killed").exists, 120)
    return sent + send(20)


class Failover(unittest.TestCase):
    def test_every_task_has_one_job(self) -> None:
        sent = send(20)
        with ThreadPoolExecutor(4) as threads:
            batches = threads.map(send_until_after_the_kill, range(4))
            support.wait_for(lambda: len(list(client.jobs(limit=100))) == 100)
            print("sending", file=sys.stderr, flush=True)
            sent += [task_id for batch in batches for task_id in batch]
        stored = [job["name"].split()[0] for job in client.jobs(kind="celery.celery")]
        self.assertEqual(sorted(stored), sorted(sent))
