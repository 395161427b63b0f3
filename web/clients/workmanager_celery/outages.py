"""Makes a worker wait for a result backend that is down, read-only or full.

If one Redis is both broker and backend, its outage stops the tasks too. Here they would run and lose their results.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import time
from typing import Any

from celery import Celery
from celery.exceptions import BackendStoreError

from . import results, settings

log = logging.getLogger("workmanager.celery")

# Times are in seconds.
_TIMEOUT = 300.0  # for storing one state
_FIRST_DELAY = 0.1
_MAX_DELAY = 5.0

_MAX_RESENT_BYTES = 1 << 20  # each try of a larger result could make a full Redis evict all other results
_READ_ONLY_STATE = "25006"  # SQL's code for a write at a replica

# The names of Redis's errors, and of the DB-API's, which SQLAlchemy and Django repeat in classes of their own.
_OUTAGE_ERRORS = frozenset(("OperationalError", "InterfaceError", "ReadOnlyError", "OutOfMemoryError"))
_FULL_ERRORS = frozenset(("OutOfMemoryError",))
_LASTING_ERRORS = frozenset(("DataError", "IntegrityError", "NotSupportedError", "ProgrammingError"))


def install(app: Celery) -> None:
    """Change the class of the application's backend, since each thread has an instance. It does not connect."""
    backend_class = settings.backend_class(app)
    if isinstance(backend_class, type):
        _wrap_methods(backend_class)


def connect_lazily(app: Celery) -> None:
    """Keep the backend of a new thread or greenlet from connecting, and failing, before it stores a state.

    Call it after the worker's start, which has created the tables.
    """
    app.conf.database_create_tables_at_setup = False


@functools.cache
def _wrap_methods(backend_class: Any) -> None:
    is_safe_to_retry, store_result = backend_class.exception_safe_to_retry, backend_class.store_result

    def is_temporary(backend: Any, error: Exception) -> bool:
        """With result_backend_always_retry, Celery would retry an oversized result for ever."""
        return not _has_class(error, _LASTING_ERRORS) and bool(is_safe_to_retry(backend, error))

    def store_with_retries(backend: Any, task_id: str, result: object, state: str, *args: Any, **kwargs: Any) -> Any:
        has_given_up = isinstance(result, BackendStoreError)  # Celery stores that as the task's failure
        deadline = time.monotonic() + (0 if has_given_up else _TIMEOUT)
        retries = 0
        while True:
            try:
                return store_result(backend, task_id, result, state, *args, **kwargs)
            except Exception as error:
                if _has_class(error, _FULL_ERRORS):
                    _refuse_if_large(backend, task_id, result, state)
                if _are_retries_off(backend.app) or not _is_outage(backend, error) or not _reconnect(backend):
                    raise
                if time.monotonic() >= deadline or retries >= backend.max_retries:
                    raise BackendStoreError(f"the result backend is down: {error}", task_id=task_id) from error
                if retries == 0:
                    log.warning("task %s: cannot store its state, retrying: %r", task_id, error)

            time.sleep(min(_FIRST_DELAY * 2**retries, _MAX_DELAY))
            retries += 1

    backend_class.exception_safe_to_retry = is_temporary
    backend_class.store_result = store_with_retries


def _refuse_if_large(backend: Any, task_id: str, result: object, state: str) -> None:
    """Raise BackendStoreError for a result that a full backend must not get again."""
    size = len(backend.encode(backend.encode_result(result, state)))
    if size >= _MAX_RESENT_BYTES:
        problem = f"the result backend has no room for a result of {size} bytes; return less, or raise its maxmemory"
        raise BackendStoreError(problem, task_id=task_id) from None  # Redis's error may quote the whole result


def _are_retries_off(app: Celery) -> bool:
    """Report whether the user has set result_backend_always_retry to False, with or without a namespace."""
    name = "result_backend_always_retry"
    return not app.conf[name] and any(key.lower().endswith(name) for key in app.conf.without_defaults())


def _is_outage(backend: Any, error: Exception) -> bool:
    """Celery's own answer misses a Django database that is down, and in older versions also Redis and SQLAlchemy."""
    is_disconnected = isinstance(error, (ConnectionError, *getattr(backend, "connection_errors", ())))
    if is_disconnected or _has_class(error, _OUTAGE_ERRORS) or _is_read_only(error):
        return True
    return bool(backend.exception_safe_to_retry(error))


def _is_read_only(error: Exception) -> bool:
    """Report whether PostgreSQL has refused a write. The class, InternalError, also covers lasting errors."""
    driver_error = error.__cause__ or error
    return any(getattr(driver_error, name, None) == _READ_ONLY_STATE for name in ("sqlstate", "pgcode"))


def _has_class(error: Exception, names: frozenset[str]) -> bool:
    return any(cls.__name__ in names for cls in type(error).__mro__)


def _reconnect(backend: Any) -> bool:
    """Close the backend's connections, since its address may now lead to another primary.

    Report False in a task's Django transaction, which cannot continue.
    """
    if pool := getattr(vars(backend).get("client"), "connection_pool", None):  # Redis
        pool.disconnect(inuse_connections=False)
    if hasattr(backend, "ResultSession"):  # SQLAlchemy
        with contextlib.suppress(Exception):  # the first session connects
            backend.ResultSession().get_bind().dispose()

    connection = results.django_connection(backend)
    if connection is None:
        return True
    if connection.in_atomic_block:
        return False

    connection.close()
    return True
