"""Tests of the recipes in scheduling.md. They need its steps.py, and a node with keys.

WORKMANAGER_TOKEN is the submitter's. OPERATOR_TOKEN and SERVES_TOKEN, which serves build, have other names.
"""

import os
import threading
import unittest
import uuid
from pathlib import Path

import steps
import workmanager

TOKENS = {name: os.environ[name + "_TOKEN"] for name in ("WORKMANAGER", "OPERATOR", "SERVES")}
DRAFT = Path("draft.txt")
submitter = workmanager.Client()


def run_attempt(handler, token=None):
    """Run one attempt of a build job. The lease is so long that no renewal reports a cancellation."""
    stop = threading.Event()

    def handle(job):
        stop.set()
        return handler(job)

    with workmanager.Client(token=token) as steps.queue:
        steps.queue.work("build", handle, stop=stop, lease=600)


def next_steps():
    return list(submitter.jobs(kind="publish", state="queued"))


class StepsTest(unittest.TestCase):
    def submit(self):
        submitter.cancel(next_steps())
        DRAFT.write_text("first")
        return submitter.submit("build", str(DRAFT), retries=0)

    def test_step_cancelled_before_its_end_submits_nothing(self):
        def cancel_and_build(job):
            submitter.cancel(job.id)
            steps.build(job)

        job = self.submit()
        run_attempt(cancel_and_build)
        self.assertEqual(next_steps(), [])
        self.assertEqual(submitter.get(job)["state"], "cancelled")

    def test_rerun_with_another_result_completes_and_keeps_the_next_step(self):
        def build_and_fail(job):
            steps.build(job)
            raise OSError("failed after the submit")

        job = self.submit()
        run_attempt(build_and_fail)
        (first,) = next_steps()

        DRAFT.write_text("second")
        submitter.retry(job)
        run_attempt(steps.build)
        self.assertEqual(submitter.get(job)["state"], "completed")
        self.assertEqual([step["id"] for step in next_steps()], [first["id"]])

    def test_submitter_sees_the_next_step_only_if_the_worker_has_its_name(self):
        for name, token in TOKENS.items():
            with self.subTest(name):
                job = self.submit()
                run_attempt(steps.build, token)
                self.assertEqual(submitter.get(job)["state"], "failed" if name == "SERVES" else "completed")
                self.assertEqual(len(next_steps()), name == "WORKMANAGER")


class FanOutTest(unittest.TestCase):
    def test_last_step_waits_for_an_added_member_only_if_the_worker_has_the_submitters_name(self):
        def add_member_and_fail(job):
            steps.queue.submit("import", group=job.group, parallel=True)
            raise workmanager.Permanent("bad part")

        for name, token in TOKENS.items():
            with self.subTest(name), workmanager.Client(token=token) as worker:
                group = uuid.uuid4().hex
                submitter.submit("build", group=group, parallel=True, label=group, retries=0)
                submitter.submit("summary", group=group)
                run_attempt(add_member_and_fail, token)
                self.assertEqual(len(list(submitter.jobs(group=group, state="held"))), name == "WORKMANAGER")
                self.assertEqual(len(list(worker.jobs(label=group, state="failed"))), name != "SERVES")


if __name__ == "__main__":
    workmanager._LEASE_POLL = 0.05  # a stop waits for it
    unittest.main()
