"""The clients through which a process reaches the nodes."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import Any

import workmanager
from celery import current_app
from kombu.exceptions import OperationalError

from . import internals

URL = "workmanager.celery://"

# A web request should fail soon. A task should outlast a restart of the nodes, or its chain would break.
_RETRY_FOR = 3
_RETRY_FOR_IN_TASK = 60

# By process ID and retry_for. A forked child must not use a TLS context that a thread of its parent had locked.
_clients: dict[tuple[int, int], workmanager.Client] = {}


def current() -> workmanager.Client:
    """Return the client for the caller. The environment configures it."""
    return retrying_for(_RETRY_FOR if current_app.current_worker_task is None else _RETRY_FOR_IN_TASK)


def retrying_for(retry_for: int) -> workmanager.Client:
    """Return the client that retries a request for so many seconds."""
    key = os.getpid(), retry_for
    return _clients.get(key) or _clients.setdefault(key, workmanager.Client(retry_for=retry_for))


@contextlib.contextmanager
def translate_errors() -> Iterator[None]:
    """Raise a client's errors as OperationalError, which applications expect of a broker and kombu never retries."""
    try:
        yield
    except (workmanager.Error, OSError, ValueError) as error:
        raise OperationalError(f"workmanager: {error}") from error


def sending_apps() -> list[Any]:
    """Return the applications that send to workmanager. current_app would be the wrong one in most threads."""
    return [app for app in internals.connected_apps() if app.conf.broker_write_url == URL]
