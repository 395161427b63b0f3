"""Every use of a private name of workmanager.py. Importing this module checks that the client has them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import workmanager

__version__ = "0.8.0"

# The client's __version__ cannot replace this check: old copies lack it, and copies from a checkout share ours.
_NAMES = """_Failed _append_cause _claim_handler_socket Client._json
    Attempt._is_logged Attempt._is_quiet Attempt._log_template Attempt._start"""


def _has_name(path: str) -> bool:
    class_name, _, name = path.rpartition(".")
    return hasattr(getattr(workmanager, class_name, None) if class_name else workmanager, name)


if _missing := [path for path in _NAMES.split() if not _has_name(path)]:
    raise ImportError(
        f"workmanager_celery needs version {__version__} of workmanager.py, but {workmanager.__file__} "
        f"lacks {', '.join(_missing)}; take both from the same release"
    )

Failed = workmanager._Failed
append_cause = workmanager._append_cause
claim_handler_socket = workmanager._claim_handler_socket


def list_kinds(client: workmanager.Client, **query: object) -> list[dict[str, Any]]:
    """Return the rows of GET /v1/kinds."""
    kinds: list[dict[str, Any]] = client._json("GET", "/v1/kinds", query)["kinds"]
    return kinds


def mark_logged(job: workmanager.Attempt) -> None:
    """Keep the client from logging the attempt's failure."""
    job._is_logged = True


def mark_quiet(job: workmanager.Attempt) -> None:
    """Keep the client from logging the attempt's cancellation."""
    job._is_quiet = True


def report_start(job: workmanager.Attempt, done: Callable[[bool], None]) -> None:
    """Tell the node that the task starts, and then tell done whether an earlier attempt started it.

    It never blocks. Any thread may call done, which must not block or raise.
    """
    job._start(lambda answer: done(answer == "already_started"))


def log_template(job: workmanager.Attempt, text: str) -> str:
    """Return the template of a log record about a job. It names the kind, and takes the job's ID first."""
    return job._log_template(text)
