"""Storing and reading REVOKED in a result backend, which may retry or block forever."""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import threading
import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future
from datetime import datetime, timezone
from queue import Queue
from typing import Any, TypeVar

from celery import Celery, current_app, states
from celery.backends.base import DisabledBackend
from dateutil.parser import isoparse

from . import clients, internals

log = logging.getLogger("workmanager.celery")

_TIMEOUT = 5  # seconds without progress after which the remaining tasks are skipped

_Result = TypeVar("_Result")


def defer_to_commit(function: Callable[[], None]) -> bool:
    """If a state would join a Django transaction, call function after its commit, and return True.

    Until the commit, no worker could read that state, and one that stores the same row would block.
    """
    app, connection = _sending_app(), None
    with contextlib.suppress(Exception):  # store_revoked logs it
        connection = django_connection(app.backend) if _is_django(app) else None
    if not (connection and connection.in_atomic_block):
        return False

    def run() -> None:
        try:
            function()
        except Exception as error:  # it would skip the application's other hooks
            log.warning("cannot discard revoked tasks before their time; the revocation is recorded: %r", error)

    connection.on_commit(run)
    return True


def store_revoked(task_ids: Collection[str]) -> set[str]:
    """Store REVOKED for the tasks that have not ended, and return those for which this state is committed now."""
    app = _sending_app()

    stored, failure = set(), None
    deadline = time.monotonic() + _TIMEOUT
    for task_id in task_ids:
        try:
            store = functools.partial(_store, app, task_id)
            is_stored = store() if _is_django(app) else _call(app, store)
            if is_stored:
                stored.add(task_id)
            deadline = time.monotonic() + _TIMEOUT
        except Exception as error:  # each backend has its own classes
            failure = error
            if time.monotonic() >= deadline:
                break

    if failure:
        log.warning("cannot store REVOKED in the result backend; the revocation is recorded at the nodes: %r", failure)
    return stored


def revoked_at(app: Celery, task_id: str) -> datetime | None:
    """Return when a task's state became REVOKED, if it is. Raise if the backend fails or is silent."""

    def read() -> datetime | None:
        meta = read_meta(app.backend, task_id)
        return _stored_at(app.backend, meta) if meta["status"] == states.REVOKED else None

    return _call(app, read)


def read_meta(backend: Any, task_id: str) -> Mapping[str, Any]:
    """Return a task's status and date_done in a worker. Without a backend it is PENDING."""
    if isinstance(backend, DisabledBackend):
        return {"status": states.PENDING}
    connection = django_connection(backend)

    def read() -> Any:
        if hasattr(backend, "TaskModel"):  # the backend itself might read a replica that is behind
            return backend.TaskModel.objects.db_manager(connection.alias).get_task(task_id).as_dict()
        return backend.get_task_meta(task_id)

    if connection:
        with contextlib.suppress(Exception):
            return dict(read())
        connection.close()  # the database may have closed it, and Celery reconnects only around a task
    return dict(read())


def _stored_at(backend: Any, meta: Mapping[str, Any]) -> datetime:
    """Return date_done with its zone, which a database may have dropped."""
    stored = meta.get("date_done") or datetime(1970, 1, 1, tzinfo=timezone.utc)  # a backend need not keep it
    moment: datetime = isoparse(stored) if isinstance(stored, str) else stored
    if moment.tzinfo or hasattr(backend, "TaskModel"):  # without USE_TZ, Django stores the local time
        return moment.astimezone()

    # SQLAlchemy's column has no zone. Only PostgreSQL converts the time, to its own zone, which is usually UTC.
    is_unconverted = hasattr(backend, "task_cls") and not backend.url.startswith("postgres")
    return moment.replace(tzinfo=internals.result_zone(backend) if is_unconverted else timezone.utc)


def _sending_app() -> Celery:
    apps = clients.sending_apps()
    return apps[0] if len(apps) == 1 else current_app._get_current_object()


def _is_django(app: Celery) -> bool:
    """Report whether a sender must use the backend in its own thread, to which Django's transactions belong."""
    return str(app.backend_cls or app.conf.result_backend).startswith("django")


def django_connection(backend: Any) -> Any:
    """Return the thread's connection for the writes of django-db, or of django-cache on a database. Else None."""
    cache = getattr(backend, "cache_backend", None)
    model = getattr(backend, "TaskModel", None) or getattr(cache, "cache_model_class", None)
    if model is None:
        return None

    from django.db import connections, router

    return connections[router.db_for_write(model)]


def _store(app: Celery, task_id: str) -> bool:
    if isinstance(app.backend, DisabledBackend):
        return False
    connection = django_connection(app.backend)
    if connection and not connection.get_autocommit():
        raise RuntimeError("Django's autocommit is off; revoke in transaction.atomic, or outside a transaction")

    asked_at = time.monotonic()
    state = app.backend.get_state(task_id)
    if state in states.READY_STATES:
        return bool(state == states.REVOKED)
    if time.monotonic() - asked_at > _TIMEOUT:  # the task may have ended since
        raise TimeoutError

    app.backend.mark_as_revoked(task_id, "revoked")
    return True


def _call(app: Celery, function: Callable[[], _Result]) -> _Result:
    """Call a function that uses app.backend, with a timeout. Even reading that attribute may connect."""
    if not (app.backend_cls or app.conf.result_backend):
        return function()

    future: Future[_Result] = Future()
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
