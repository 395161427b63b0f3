"""Tasks that enqueue their next step, for service_follow_ups_test.go."""

import contextlib
import itertools

import workmanager
from django.db import transaction

from .framework import task


@task
def second(padding):
    pass


@task
def first(padding):
    with transaction.atomic():
        second.using(backend="on_commit").enqueue(padding)


@task
async def afirst(padding):
    await second.aenqueue(padding)


def fill(padding_bytes):
    """Enqueue first steps until the nodes refuse one."""
    with contextlib.suppress(workmanager.Unavailable):
        for step in itertools.cycle([first, afirst]):
            step.using(backend="impatient").enqueue("x" * padding_bytes)
