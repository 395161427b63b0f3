"""Revoking when the sender, the revoker and the worker have different tokens, which are in SITE_TOKEN_*."""

from __future__ import annotations

import itertools
import os
import unittest
from datetime import datetime, timezone
from typing import Any
from unittest import mock

import support
import workmanager
from celery import chord, uuid
from workmanager_celery import clients, results

ZONES = "UTC", "Asia/Tokyo", "America/New_York"

app = support.make_app("test_tokens")
client = workmanager.Client()


@app.task
def nothing(*_: Any) -> None:
    pass


def revoke_as(name: str, *task_ids: str) -> None:
    revoker = workmanager.Client(token=os.environ[f"SITE_TOKEN_{name}"])
    with revoker, mock.patch.object(clients, "retrying_for", return_value=revoker):
        app.control.revoke(list(task_ids))


def job_of(task_id: str) -> workmanager.Job:
    return support.jobs_of(task_id)[0]


class TokensTest(unittest.TestCase):
    def test_operator_cancels_the_jobs_of_a_client(self) -> None:
        tasks = [nothing.apply_async(queue="unread", countdown=delay) for delay in (None, 86400)]
        revoke_as("OPERATOR", *(task.id for task in tasks))
        self.assertEqual([(job_of(task.id)["state"], task.state) for task in tasks], [("cancelled", "REVOKED")] * 2)

    def test_owner_leaves_the_job_to_a_worker(self) -> None:
        task = nothing.apply_async(queue="unread", countdown=86400)
        task.revoke()
        self.assertEqual((job_of(task.id)["state"], job_of(task.id).get("delayed")), ("queued", None))

    def test_delayed_task_obeys_another_clients_revocation_unless_that_is_older(self) -> None:
        reused_id = uuid()
        revoke_as("SERVICE", reused_id)
        reused = nothing.apply_async(queue="other", countdown=0.01, task_id=reused_id)
        due, early = (nothing.apply_async(queue="other", countdown=delay) for delay in (0.01, 86400))
        revoke_as("SERVICE", due.id, early.id)
        self.assertEqual((job_of(early.id)["delayed"], early.state), ("scheduled", "REVOKED"))
        client.reschedule(job_of(early.id))

        with support.worker("test_tokens", "-c", "1", "-Q", "other"):
            outcomes = [(client.wait(job_of(task.id), 60)["state"], task.state) for task in (due, early, reused)]
        self.assertEqual(outcomes, [("cancelled", "REVOKED")] * 2 + [("completed", "SUCCESS")])

    def test_time_of_a_revocation_is_read_in_any_zone(self) -> None:
        for backend, zone in itertools.product((app.conf.result_backend, "cache+memory://"), ZONES):
            with self.subTest(backend=backend, zone=zone):
                other, task_id = support.make_app("other", result_backend=backend, timezone=zone), uuid()
                self.addCleanup(app.set_current)

                before = datetime.now(timezone.utc)
                other.backend.mark_as_revoked(task_id)
                self.assertTrue(before <= results.revoked_at(other, task_id) <= datetime.now(timezone.utc))

    def test_serving_worker_discards_revoked_and_expired_tasks(self) -> None:
        member = nothing.si().set(task_id=uuid(), countdown=86400)
        body = chord([member, nothing.si()])(nothing.s())
        app.control.revoke(member.id)
        expired = nothing.apply_async(expires=0.001)
        rescheduled = nothing.apply_async(countdown=86400)
        client.reschedule(job_of(rescheduled.id))

        with support.worker("test_tokens", "-c", "2", env={"WORKMANAGER_TOKEN": os.environ["SITE_TOKEN_SERVICE"]}):
            for task_id, state in (member.id, "REVOKED"), (expired.id, "REVOKED"), (rescheduled.id, "SUCCESS"):
                self.assertEqual(client.wait(job_of(task_id), 60)["state"], "completed")
                self.assertEqual(app.AsyncResult(task_id).state, state)
            support.wait_for(body.failed)
