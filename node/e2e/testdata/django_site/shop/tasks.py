import asyncio
import sys
import time
from datetime import datetime
from pathlib import Path

import workmanager
from django.db.backends.signals import connection_created
from django.dispatch import receiver
from django.tasks import signals, task
from django.utils.functional import SimpleLazyObject

from .models import Note

connections = []
loops = set()
lazy = SimpleLazyObject(Path("forbidden").touch)


class OutOfStock(Exception):
    pass


@receiver(connection_created)
def record_connection(connection, **_):
    connections.append(connection)


@receiver([signals.task_enqueued, signals.task_started, signals.task_finished])
def record_signal(sender, task_result, **_):
    if task_result.kwargs.get("record"):
        Note.objects.create(key=task_result.id, text=f"{sender.__name__} {task_result.status}")
        if task_result.status != "READY":
            raise RuntimeError("a broken receiver")


def touch(path):
    Path(path).touch()


def double(number):
    return 2 * number


renamed = task(double)


@task(backend="immediate")
def foreign():
    return "ran"


@task
def echo(*args, **kwargs):
    return args, kwargs


@task
def pop(items):
    return items.pop()


@task
def fail(how, record=False):
    match how:
        case "stock":
            raise OutOfStock("no żubrówka\nleft") from KeyError("shelf")
        case "exit":
            sys.exit()
        case "permanent":
            raise workmanager.Permanent("no such user")
        case "datetime":
            return datetime.now()
        case "nan":
            return float("nan")


@task
async def afail(how, record=False):
    return fail.func(how)


@task
def await_file(path):
    while not Path(path).exists():
        time.sleep(0.02)


@task(takes_context=True)
def flaky(context):
    if context.attempt == 1:
        raise OutOfStock("first")
    if context.attempt == 2:
        raise workmanager.Retry("second", 0.1)
    result = context.task_result
    return result.id, result.status, result.worker_ids, len(result.errors), result.enqueued_at.isoformat()


@task(takes_context=True)
async def snooze(context):
    if context.attempt == 1:
        raise workmanager.Snooze(0.1)
    return context.attempt


@task
def read_note(key):
    return Note.objects.get(key=key).text


@task
async def aread_note(key):
    return (await Note.objects.aget(key=key)).text


@task
def count_open_connections():
    return sum(connection.connection is not None for connection in connections)


@task
async def count_loops():
    loops.add(asyncio.get_running_loop())
    return len(loops)


@task
async def hang():
    await asyncio.Event().wait()
