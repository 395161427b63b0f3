"""Tests of purge, count and a handler's submits, for Client and FakeClient. They need a node at WORKMANAGER_NODE."""

from __future__ import annotations

import asyncio
import contextvars
import multiprocessing.pool
import threading
import unittest
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import workmanager


def outcome(call: Callable[[], object]) -> str:
    try:
        call()
    except workmanager.Error as error:
        return f"{error.status} {error.code}"
    return "ok"


def submit_with_new_client() -> str:
    with workmanager.Client() as queue:
        return outcome(lambda: queue.submit("child"))


class ClientTest(unittest.TestCase):
    def new_client(self) -> workmanager.Client:
        return workmanager.Client()

    def setUp(self) -> None:
        self.kind, self.label = uuid.uuid4().hex, uuid.uuid4().hex
        self.queue = self.new_client()
        self.addCleanup(self.queue.close)

    def run_attempt(self, handler: workmanager.Handler) -> None:
        """Run one attempt. The lease is so long that no renewal reports a cancellation."""

        def handle(job: workmanager.Attempt) -> Any:
            stop.set()
            return handler(job)

        stop = threading.Event()
        self.queue.work(self.kind, handle, stop=stop, lease=600)

    def test_count_and_purge_take_the_filters_of_cancel(self) -> None:
        queue, label, idle = self.queue, self.label, self.kind + "-idle"
        failed = queue.submit(self.kind, label=label, name="ann.jpg", key=label, retries=0)
        self.run_attempt(lambda job: Path(job.name).read_bytes())
        queue.cancel(queue.submit(idle, label=label))
        queue.submit(idle, label=label)
        queue.submit(idle, label=label, delay="1h")
        other = queue.submit(idle)

        none = {"queued": 0, "leased": 0, "completed": 0, "failed": 0, "cancelled": 0}
        self.assertEqual(queue.count(label=label), {**none, "queued": 2, "failed": 1, "cancelled": 1})
        self.assertEqual(queue.count(label=label, state="failed"), {**none, "failed": 1})
        self.assertEqual(queue.count(label=label, state="scheduled"), {**none, "queued": 1})
        self.assertEqual(queue.count(label=label, error="ann.jpg"), {**none, "failed": 1})
        self.assertGreaterEqual(queue.count()["queued"], 3)

        self.assertRaises(TypeError, queue.purge)
        self.assertRaises(ValueError, queue.purge, label="")
        self.assertEqual(queue.purge(label=label, dry_run=True)["would_change"], 4)
        self.assertEqual([queue.purge(label=label)["changed"] for _ in range(2)], [4, 0])
        self.assertEqual(queue.count(label=label), none)

        self.assertEqual((queue.get(failed)["state"], queue.get(failed)["purged"]), ("failed", True))
        self.assertNotIn("ann.jpg", str([queue.get(failed), *queue.ended(self.kind, follow=False)]))
        self.assertEqual(outcome(lambda: queue.submit(self.kind, key=label)), "409 conflict")
        self.assertEqual(outcome(lambda: queue.retry(failed)), "409 not_failed")
        self.assertRaisesRegex(workmanager.JobFailed, "failed: its error was purged", queue.output, failed)

        self.assertEqual(queue.get(other)["state"], "queued")
        self.assertEqual(queue.purge([other])["changed"], 1)
        self.assertTrue(queue.purge(queue.submit(idle))["purged"])

    def test_submits_of_a_handler_depend_on_its_job(self) -> None:
        def submit_all(job: workmanager.Attempt) -> None:
            action(job.id)
            member: dict[str, Any] = {"group": job.group, "parallel": True}
            for _ in range(6):  # beyond the ten follow-ups
                got.add((outcome(lambda: queue.submit(kind, **member)), outcome(lambda: queue.submit(kind))))
            got.add((outcome(lambda: queue.submit_many(2 * [{"kind": kind, **member}])), want[1]))
            contexts.append(contextvars.copy_context())

        async def submit_in_thread(job: workmanager.Attempt) -> None:
            await asyncio.to_thread(submit_all, job)

        queue, kind, refused = self.queue, self.kind + "-next", "410 parent_ended"
        contexts: list[contextvars.Context] = []
        cases: list[tuple[Callable[[str], object], tuple[str, str]]] = [
            (queue.get, ("ok", "ok")),
            (queue.cancel, (refused, "ok")),
            (queue.purge, (refused, refused)),
        ]
        for case in cases:
            action, want = case
            got: set[tuple[str, str]] = set()
            queue.submit(self.kind, group=self.label, parallel=True)
            self.run_attempt(submit_all)
            self.assertEqual(got, {want})

        action, want = cases[0]
        job = queue.submit(self.kind, group=self.label, parallel=True)
        self.run_attempt(submit_in_thread)
        queue.purge(job)
        for context in contexts:  # the handlers have returned
            context.run(queue.submit, kind, group=self.label, parallel=True)


class FakeTest(ClientTest):
    def new_client(self) -> workmanager.Client:
        return workmanager.FakeClient()


class NodeTest(unittest.TestCase):
    def test_refusal_hits_no_other_job_of_a_gathered_batch(self) -> None:
        with workmanager.Client() as queue:
            live, purged = queue.submit("parent")["id"], queue.purge(queue.submit("parent"))["id"]
            calls = []
            for parent in live, purged, "", live:
                with mock.patch.object(workmanager, "_current_parent", return_value=parent):
                    calls.append(workmanager._BulkCall(0, workmanager.Submission("child", None, {})))
            replies = queue._transport.request(workmanager._submit_request(calls))
        self.assertEqual([reply.get("error", {}).get("status") for reply in replies], [None, 410, None, None])

    def test_pool_that_a_handler_has_forked_outlives_its_job(self) -> None:
        def start_pool(job: workmanager.Attempt) -> None:
            stop.set()
            pools.append(multiprocessing.get_context("fork").Pool(1))

        kind, stop = uuid.uuid4().hex, threading.Event()
        pools: list[multiprocessing.pool.Pool] = []
        with workmanager.Client() as queue:
            job = queue.submit(kind)
            queue.work(kind, start_pool, stop=stop)
            queue.purge(job)

        with pools[0] as pool:
            self.assertEqual(pool.apply(submit_with_new_client), "ok")

    def test_count_is_exact_beyond_what_a_node_counts(self) -> None:
        with workmanager.Client() as queue:
            group = uuid.uuid4().hex
            queue.submit_many(10_001 * [{"kind": "member", "group": group, "parallel": True}])
            self.assertEqual(queue.count(group=group)["queued"], 10_001)


if __name__ == "__main__":
    workmanager._LEASE_POLL = 0.05  # a stop waits for it
    unittest.main()
