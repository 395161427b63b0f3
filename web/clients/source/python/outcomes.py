"""The outcome of an attempt: a result or an exception, and its form in a report."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Union, cast

from .encoding import _base64, _duration, _parse_delay, _zero_if_negative
from .errors import (
    Permanent,
    Retry,
    Snooze,
    _describe_with_cause,
    _format_trace,
    _group_members,
    _linked_errors,
    _Release,
    _snoozes_kind,
)
from .models import Duration
from .options import _DAY
from .values import _Content, _encode, _is_encoding_result

_MAX_INLINE_OUTPUT = 64 << 10

# A node's limits in seconds, which FakeClient enforces.
_MIN_RETRY_DELAY = 0.001  # a node takes 0 for the usual backoff
_MAX_RETRY_DELAY = _DAY  # of Retry and Snooze

_Outcome = Union[_Content, BaseException]


def _ungroup(error: BaseException) -> BaseException:
    """Return the strictest member of an exception group that has only Snooze, Retry and Permanent, or else error."""
    members = [_ungroup(member) for member in _group_members(error)]
    if not members or not all(isinstance(member, (Snooze, Retry, Permanent)) for member in members):
        return error
    return max(members, key=_strictness)


def _strictness(error: BaseException) -> tuple[int, float]:
    """Order Snooze, a Snooze of the kind, Retry and Permanent, and equals by their delays."""
    if isinstance(error, Permanent):
        return 3, 0
    if isinstance(error, Retry):
        rank, delay = 2, error.after
    else:
        rank, delay = int(_snoozes_kind(error)), cast(Snooze, error).delay
    if delay is None:
        return rank, -math.inf

    try:
        return rank, _delay_seconds(_zero_if_negative(delay))
    except ValueError:  # a node will reject it, which no valid delay should hide
        return rank, math.inf


def _failure_report(error: BaseException) -> dict[str, Any]:
    """Return the report for an exception of a handler."""
    if isinstance(error, _Release):
        return _excused(_failure_report(error.failure)) if error.failure else {"back": True}
    if isinstance(error, Snooze):
        return {"back": True, "retry_after": _cap_delay(error.delay)}
    failure, after, trace = _classify(error)
    return {**failure, "retry_after": after, "stderr": _base64(trace)}


def _excused(report: Mapping[str, Any]) -> dict[str, Any]:
    """Return the release that replaces the report of a failure, which a stop may have caused."""
    return {"back": True, "error": report.get("error"), "stderr": report.get("stderr")}


def _delay_seconds(delay: Duration) -> float:
    """Like _parse_delay, but return any number as it is, even an infinite one."""
    return delay if isinstance(delay, (int, float)) else _parse_delay(delay)


def _cap_delay(delay: Duration) -> str | None:
    """Return the delay of a Retry or a Snooze as text, within the node's limits. An invalid delay is not changed."""
    delay = _zero_if_negative(delay)
    try:
        seconds = _delay_seconds(delay)
    except ValueError:
        return _duration(delay)
    if seconds > _MAX_RETRY_DELAY:
        return _duration(_MAX_RETRY_DELAY)
    return _duration(_MIN_RETRY_DELAY if seconds < _MIN_RETRY_DELAY else delay)


def _classify(error: BaseException) -> tuple[dict[str, Any], str | None, bytes]:
    """Return the members that a failure's report and frame share, the delay of its retry, and its traceback."""
    after = _cap_delay(error.after) if isinstance(error, Retry) else None
    trace = _format_trace(error).encode(errors="replace")[-_MAX_INLINE_OUTPUT:]
    return {"error": _describe_with_cause(error), "final": isinstance(error, Permanent)}, after, trace


def _encode_result(result: object) -> _Outcome:
    token = _is_encoding_result.set(True)
    try:
        return _encode(result)
    except Exception as error:  # a retry would repeat the handler's side effects
        return Permanent(f"the handler succeeded, but its result cannot be encoded: {_describe_with_cause(error)}")
    finally:
        _is_encoding_result.reset(token)


def _drop_tracebacks(outcome: _Outcome) -> None:
    """Free the frames of a failed handler, which reference cycles would keep until a full garbage collection.

    traceback.clear_frames would also close the live coroutines that an error has passed through.
    """
    for error in _linked_errors(outcome):
        BaseException.with_traceback(error, None)  # a frozen dataclass refuses an assignment
