"""The tasks of test_enqueue.py."""

import functools

from .framework import task

request = {}  # the headers of the current request


def read_headers():
    return request


def dry_run(function):
    @functools.wraps(function)
    def wrapper():
        return "dry run"

    return wrapper


@task(takes_context=True)
def identify(context, *args, **kwargs):
    return context.task_result.id


@task
def refund():
    return "refunded"


dry_refund = task(dry_run(refund.func))


def charge():
    return "charged"


real_charge = task(charge)
dry_charge = task(dry_run(charge))


def ship():
    return "shipped"


dry_ship = task(dry_run(ship))


def notify():
    return "notified"


first_notify = task(dry_run(notify))
second_notify = task(dry_run(notify))
