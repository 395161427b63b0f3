"""Tests of polite.py in jobs.md, and of fanout.py. They need the first of those files, and a node."""

from __future__ import annotations

import contextlib
import threading
import time
import unittest
import uuid
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import fanout
import polite
import workmanager

queue = workmanager.Client()


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@contextlib.contextmanager
def working(handlers: dict[str, workmanager.Handler], concurrency: int = 1) -> Iterator[None]:
    """Run a worker. The lease is so long that no renewal reports a cancellation."""
    stop = threading.Event()
    worker = threading.Thread(target=lambda: queue.work(handlers, concurrency=concurrency, stop=stop, lease=600))
    worker.start()
    try:
        yield
    finally:
        stop.set()
        worker.join()


class RecipeTest(unittest.TestCase):
    def test_service_gets_no_call_after_its_429(self) -> None:
        statuses: list[int] = []

        class Service(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                statuses.append(200 if statuses else 429)
                self.send_response(statuses[-1])
                self.send_header("Retry-After", "3600")
                self.end_headers()

        with HTTPServer(("127.0.0.1", 0), Service) as server, working({"fetch": polite.fetch}):
            threading.Thread(target=server.serve_forever, daemon=True).start()
            queue.submit_many(5 * [{"kind": "fetch", "data": f"http://127.0.0.1:{server.server_port}", "retries": 0}])
            wait_until(lambda: queue.count(kind="fetch", state="snoozed")["queued"] == 5)
            self.assertEqual(statuses, [429])
            self.assertEqual(queue.output(queue.submit("fetch", "data:,elsewhere"), timeout=120), b"elsewhere")

            polite.blocked_until[f"127.0.0.1:{server.server_port}"] -= 3600
            queue.reschedule(kind="fetch", state="snoozed")
            wait_until(lambda: queue.count(kind="fetch")["completed"] == 6)
            server.shutdown()

    def test_second_last_step_waits_for_the_retried_members(self) -> None:
        def import_part(job: workmanager.Attempt) -> None:
            if job.text() == "bad" and job.attempt == 1:
                raise workmanager.Permanent("bad part")

        group = uuid.uuid4().hex
        summaries: list[int] = []
        handlers: dict[str, workmanager.Handler] = {
            "import": import_part,
            "summary": lambda job: summaries.append(queue.count(group=group, kind="import")["completed"]),
        }
        for part in "good", "bad", "bad":
            queue.submit("import", part, group=group, parallel=True)
        first = queue.submit("summary", group=group)
        with working(handlers):
            queue.wait(first)

        fanout.retry_members(queue, group)
        self.assertEqual(queue.count(group=group, state="held")["queued"], 1)
        with working(handlers):
            wait_until(lambda: len(summaries) == 2)
        self.assertEqual(summaries, [1, 3])

    def test_aborted_fan_out_stays_empty(self) -> None:
        def add_members(job: workmanager.Attempt) -> None:
            try:
                while True:
                    queue.submit("part", group=job.group, parallel=True)
            except workmanager.Error as error:
                queue.submit("clean-up", name=error.code, label=job.group)

        group = uuid.uuid4().hex
        queue.submit_many(4 * [{"kind": "split", "group": group, "parallel": True}])
        queue.submit("summary", group=group)
        with working({"split": add_members}, concurrency=4):
            wait_until(lambda: (counts := queue.count(group=group))["leased"] == 4 and counts["queued"] > 100)
            fanout.abort(queue, group)
            wait_until(lambda: queue.count(label=group, name="parent_ended")["queued"] == 4)

        counts = queue.count(group=group)
        self.assertEqual(counts["queued"] + counts["leased"] + counts["completed"], 0)


if __name__ == "__main__":
    workmanager._LEASE_POLL = 0.05  # a stop waits for it
    unittest.main()
