"""Storing REVOKED in a result backend, which may retry or block forever."""

from __future__ import annotations

import functools
import logging
import os
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future
from queue import Queue
from typing import Any

from celery import Celery, current_app, states
from celery.backends.base import DisabledBackend

from . import clients

log = logging.getLogger("workmanager.celery")

_TIMEOUT = 5  # seconds without progress after which the remaining tasks are skipped


def store_revoked(task_ids: Collection[str]) -> set[str]:
    """Store REVOKED for the tasks that have not ended, and return those that have this state now."""
    apps = clients.sending_apps()
    app = apps[0] if len(apps) == 1 else current_app._get_current_object()

    stored, failure = set(), None
    deadline = time.monotonic() + _TIMEOUT
    for task_id in task_ids:
        try:
            if _call(app, functools.partial(_store, app, task_id)):
                stored.add(task_id)
            deadline = time.monotonic() + _TIMEOUT
        except Exception as error:  # each backend has its own classes
            failure = error
            if time.monotonic() >= deadline:
                break

    if failure:
        log.warning("cannot store REVOKED in the result backend; the revocation is recorded at the nodes: %r", failure)
    return stored


def _store(app: Celery, task_id: str) -> bool:
    if isinstance(app.backend, DisabledBackend):
        return False

    asked_at = time.monotonic()
    state = app.backend.get_state(task_id)
    if state in states.READY_STATES:
        return bool(state == states.REVOKED)
    if time.monotonic() - asked_at > _TIMEOUT:  # the task may have ended since
        raise TimeoutError

    app.backend.mark_as_revoked(task_id, "revoked")
    return True


def _call(app: Celery, function: Callable[[], Any]) -> Any:
    """Call a function that uses app.backend, with a timeout. Even reading that attribute may connect."""
    backend = app.backend_cls or app.conf.result_backend
    if not backend or str(backend).startswith("django"):  # Django's connections and transactions belong to a thread
        return function()

    future: Future[Any] = Future()
    calls = _start_thread(os.getpid())
    calls.put((future, function))
    try:
        return future.result(_TIMEOUT)
    finally:
        future.cancel()
        if future.running():  # it may never return, so later calls get a new thread and connection
            _start_thread.cache_clear()
            calls.put(None)


@functools.cache
def _start_thread(_pid: int) -> Queue[Any]:
    """Return the queue of the process's thread for backend calls. Each further thread would open a connection."""
    calls: Queue[Any] = Queue()

    def run() -> None:
        for future, function in iter(calls.get, None):
            try:
                if future.set_running_or_notify_cancel():
                    future.set_result(function())
            except Exception as error:
                future.set_exception(error)

    threading.Thread(target=run, name="workmanager-results", daemon=True).start()  # an executor's would block the exit
    return calls
