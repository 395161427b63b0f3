"""Every use of a private name of workmanager.py. Importing this module checks that the client has them."""

from collections.abc import Callable
from typing import Any

import workmanager

__version__ = "0.21.0"

_SIGNAL_POLL = 0.05  # seconds

# The client's __version__ cannot replace this check: old copies lack it, and copies from a checkout share ours.
# Client._urls and Client._retry_for exist only in an instance, and are older than these.
_NAMES = """_AttemptFailure.decide _Described _HeaderSource _Request _SharedLoop _append_cause _check_submission
    _decode_json _new_key _new_submission _ungroup Client._authorization Client._request Client._try_nodes
    Attempt._is_logged Attempt._log_template Attempt._needs_own_loop Attempt._new_steps Attempt._on_timeout
    Attempt._record_failure Attempt._timeout_reason Attempt._timer Attempt.emit"""


def _has_name(path: str) -> bool:
    class_name, _, name = path.rpartition(".")
    owner = getattr(workmanager, class_name, None) if class_name else workmanager
    return hasattr(owner, name) or name in getattr(owner, "__dataclass_fields__", ())


if _missing := [path for path in _NAMES.split() if not _has_name(path)]:
    raise ImportError(
        f"workmanager_django needs version {__version__} of workmanager.py, but {workmanager.__file__} "
        f"lacks {', '.join(_missing)}; take both from the same release"
    )

Described = workmanager._Described
HeaderSource = workmanager._HeaderSource
SharedLoop = workmanager._SharedLoop
append_cause = workmanager._append_cause
new_key = workmanager._new_key
ungroup = workmanager._ungroup


def check_submission(kind: str, data: object = None, **options: Any) -> None:
    """Raise the error that Client.submit or a node would have for these arguments. It makes no request."""
    workmanager._check_submission(workmanager._new_submission(kind, data, **options))


def check_token(client: workmanager.Client) -> None:
    """Raise OSError if the client's token file cannot be read, and ValueError if the token is invalid."""
    client._authorization()


def node_urls(client: workmanager.Client) -> frozenset[str]:
    return client._urls


def retry_for(client: workmanager.Client) -> float:
    return client._retry_for


def get_status(client: workmanager.Client, timeout: float) -> Any:
    """Return a node's status. It tries each node once."""
    request = workmanager._Request("GET", "/v1/status")
    return workmanager._decode_json(client._try_nodes(request, timeout=timeout, retry_for=0))


def download(client: workmanager.Client, job_id: str, file: str) -> bytes:
    """Return a job's input, output or stderr."""
    return client._request("GET", f"/v1/jobs/{job_id}/{file}")


def set_logged(job: workmanager.Attempt, is_logged: bool) -> None:
    """Tell the client whether the handler logs the attempt's failure or timeout."""
    job._is_logged = is_logged


def set_timeout_hook(job: workmanager.Attempt, hook: Callable[[], None] | None) -> None:
    """Call hook at the attempt's timeout. It may be called twice, and must not block or raise."""
    job._on_timeout = hook


def timeout_reason(job: workmanager.Attempt) -> str:
    """Return the error of an attempt that has timed out, and otherwise ""."""
    return job._timeout_reason


def is_interruption(job: workmanager.Attempt, error: BaseException) -> bool:
    """Report whether the worker will release a failed attempt, because a stop signal has caused its error.

    If a stop signal has ended the task's child, it waits up to a second for the worker's own. The answer is final.
    """
    failure = job._record_failure(error)
    while failure.is_stopped_child and failure.is_undecided(_SIGNAL_POLL) and not job.cancelled.is_set():
        job.cancelled.wait(_SIGNAL_POLL)
    return failure.decide()


def refuse_steps(job: workmanager.Attempt) -> None:
    """Make the attempt's steps, runs and waits raise Permanent."""
    job._new_steps = None


def use_own_loop(job: workmanager.Attempt) -> None:
    """Make the client run the handler's coroutine on the slot's own event loop, which it may block."""
    job._needs_own_loop = True


def mark_waiting(job: workmanager.Attempt) -> None:
    """Restart the timeout of an attempt that now waits for the event loop. If it expires, the job is released."""
    job._timer.wait()


def mark_running(job: workmanager.Attempt) -> bool:
    """Restart the timeout of an attempt that has got the event loop. Report whether the attempt may continue."""
    return job._timer.begin()


def log_template(job: workmanager.Attempt, text: str) -> str:
    """Return the template of a log record about a job. It names the kind, and takes the job's ID first."""
    return job._log_template(text)
