"""Validates options and filters against a node's limits, and prepares them for a request."""

from __future__ import annotations

import base64
import contextlib
import math
import re
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, cast

from .encoding import _duration, _given, _option_text, _parse_delay, _segment, _timestamp, _zero_if_negative
from .errors import _describe, _invalid, log
from .models import Duration, Filter, Job, Submission, _HeadersFunction
from .values import _encode

# A node's limits, which FakeClient enforces.
_DAY = 86400
_MAX_DELAY = 366 * _DAY
_DURATION_RANGES = {
    "timeout": (0, 30 * _DAY),
    "delay": (0, _MAX_DELAY),
    "max_backoff": (0.001, _DAY),
    "catch_up": (0, _MAX_DELAY),
}
_MAX_CONCURRENCY = 1_000_000
_MAX_PRIORITY = 9
_MAX_INTEGERS = {"priority": _MAX_PRIORITY, "retries": 100}
_MAX_ACTION_JOBS = 10_000
_MAX_TEXT_BYTES = 255
_MAX_ARGS_BYTES = 64 << 10
_MAX_HEADERS_BYTES = 2 << 10  # of all names and values
_MAX_SCHEDULE_BYTES = 4 << 10  # for the input, and again for the arguments
_CRON_SHAPE = r"([\w*?,/-]+\s+){4}[\w*?,/-]+|@(hourly|daily|midnight|weekly|monthly|yearly|annually)"


class _HeaderSource:
    """Collects the headers of submits. It warns once for each cause of their loss, and again only after a success."""

    def __init__(self, function: _HeadersFunction | None) -> None:
        if function is not None and not callable(function):
            raise TypeError(f"headers must be a function that returns a mapping, not {type(function).__name__}")
        self._function = function
        self._warned: dict[str, object] = {}  # by cause

    def collect(self, explicit: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return the function's headers and the explicit ones. Raise Error only if the latter are invalid."""
        given = {} if explicit is None else _check_headers(explicit)
        if self._function is None:
            return given
        try:
            result = self._function()
        except Exception as error:
            self._warn("failed", f"the headers function failed: {_describe(error)}")
            return given
        self._warned.pop("failed", None)
        if result is None:
            return given
        try:
            merged = _check_headers({**result, **given} if isinstance(result, Mapping) else result)
        except Exception as error:
            self._warn("invalid", f"the result of the headers function is invalid: {error}")
            return given
        self._warned.pop("invalid", None)
        return merged

    def _warn(self, cause: str, reason: str) -> None:
        first = object()
        if self._warned.setdefault(cause, first) is first:  # atomic; a fork could copy a held lock
            log.warning("dropping the headers of jobs: %s", reason)


def _check_headers(headers: object) -> dict[str, str]:
    """Return a copy of a job's headers, or raise Error as a node does. The error never quotes a value."""
    if not isinstance(headers, Mapping):
        raise _invalid(f"headers: must be a mapping of strings, not {type(headers).__name__}")
    encoded = {}
    for name, value in headers.items():
        if not isinstance(name, str) or not name:
            raise _invalid("headers: a name must be a string, and not empty")
        if not isinstance(value, str):
            raise _invalid(f"headers: the value of {name[:64]!r} must be a string, not {type(value).__name__}")
        if re.search(r"[\ud800-\udfff]", name + value):
            raise _invalid(f"headers: {name[:64]!r} or its value is not valid UTF-8")
        encoded[name.encode()] = value.encode()
    _check_size("headers", b"".join([*encoded, *encoded.values()]), _MAX_HEADERS_BYTES)
    return {name.decode(): value.decode() for name, value in encoded.items()}  # a form and JSON differ on an Enum


def _options_to_send(submission: Submission) -> dict[str, Any]:
    """Return the options in the one form that a single request, a batch and FakeClient use."""
    return _given({name: _normalize_option(name, value) for name, value in submission.options.items()})


def _normalize_option(name: str, value: Any) -> object:
    """Return what a single request of release 0.9.0 stored, so that keys still match. An invalid value becomes text."""
    if name in ("unique", "parallel", "headers"):
        return value
    if name == "args":  # here a string Enum gives its name
        return [_option_text(arg) if isinstance(arg, bytes) else str(arg) for arg in value]
    if name in _DURATION_RANGES:
        return _duration(_zero_if_negative(value) if name == "delay" else value)

    is_false = value is False or (isinstance(value, float) and math.isnan(value))
    if is_false and name in ("key", "group"):  # as text, unrelated jobs would share it
        raise _invalid(f"{name}: {value} is empty; give a value, or omit it")

    text = _option_text(_timestamp(value) if name == "run_at" else value)
    if name == "key":
        if text == object.__repr__(value):  # another object may get the same address
            raise TypeError(f'key must be a string, not {text}; example: "acct-7"')
        text = text.strip(" \t")  # HTTP trims a header
        if not text:
            raise _invalid(f"key: {value!r} is empty; give a value, or omit it")
    return _whole_number(text) if name in _MAX_INTEGERS else text


def _whole_number(text: str) -> int | str:
    """Return the whole number in a text, or else the text. A node accepts 3.0, but not 3.000, which may mean 3000."""
    with contextlib.suppress(ValueError):
        number = float(text.encode())
        if number.is_integer() and not re.search(r"[1-9]0*\.000\s*$", text):
            return int(number)
    return text


def _check_kind(kind: str) -> None:
    if not kind:
        raise ValueError("a kind must not be empty")
    if not re.fullmatch(r"[A-Za-z0-9._+@-]{1,63}", kind):
        raise _invalid(f"invalid kind {kind!r}; a kind has 1 to 63 of A-Z a-z 0-9 . _ + @ -")


def _reject_invalid_delay(report: dict[str, Any]) -> dict[str, Any]:
    """Return the report, or the failure that a worker reports after a node has rejected the report's delay."""
    try:
        _parse_delay(report["retry_after"] or 0)
    except ValueError as invalid:
        return {"error": f"the result was rejected: {invalid}", "final": False}
    return report


def _new_submission(kind: str, data: object = None, **options: Any) -> Submission:
    """Return the submission for the arguments of submit, without the options that have their defaults."""
    for name in "key", "name", "label", "group":
        _check_text(name, options.get(name))
    options["args"] = _arg_list(options.get("args", ()))
    for name in "unique", "parallel":
        options[name] = True if options.get(name) else None
    if options.get("headers") == {}:
        del options["headers"]
    return Submission(kind, data, _given(options))


def _check_submission(submission: Submission) -> None:
    """Raise the error that a Client or a node would raise for an invalid submission."""
    options = _options_to_send(submission)
    _encode(submission.data)
    _check_kind(submission.kind)
    _segment(submission.kind)  # a Client sends the kind in a path
    _check_options(options)
    _check_headers(options.get("headers", {}))
    if "key" in options and not re.fullmatch(r"[!-~]{1,255}", options["key"]):
        raise _invalid("key: must be 1 to 255 visible ASCII characters")
    _check_grouping(options)


def _check_options(options: Mapping[str, Any]) -> None:
    """Raise Error as a node does if one of the given options of a job or a schedule is invalid."""
    for name, value in options.items():
        if name in _MAX_INTEGERS:
            _check_range(name, value, _MAX_INTEGERS[name])
        elif name in _DURATION_RANGES:
            _check_duration(name, value)
        elif name in ("name", "label", "group"):
            _check_size(name, str(value), _MAX_TEXT_BYTES)
    args = " ".join(map(str, options.get("args", ())))
    if "\0" in args:
        raise _invalid("args: an argument has a zero byte; send binary data as the input")
    _check_size("args", args, _MAX_ARGS_BYTES)
    if "delay" in options and "run_at" in options:
        raise _invalid("delay: give delay or run_at, not both")
    if "run_at" in options:
        _check_run_at(str(_timestamp(options["run_at"])))
    if options.get("ack", "both") not in ("both", "local"):
        raise _invalid(f"ack: {options['ack']!r} is not local or both")


def _check_schedule(name: str, spec: Mapping[str, Any]) -> None:
    """Like _check_options for a schedule. It checks only the shape of the cron expression and the zone."""
    cron, zone = str(spec.get("cron")), spec["zone"] or "UTC"
    if not re.fullmatch(r"\w[\w.+@:-]{0,99}", name, re.ASCII):
        raise _invalid(f"name: {name!r} is not 1 to 100 of A-Z a-z 0-9 . _ + @ : -; example: nightly")
    if not re.fullmatch(_CRON_SHAPE, cron.strip().lower()):
        raise _invalid(f'cron: {cron!r} is not five fields or a shorthand such as @daily; example: "30 2 * * *"')
    if _has_ambiguous_weekdays(cron):
        raise _invalid(f"cron: Quartz and EventBridge number the weekdays of {cron!r} differently; write their names")
    if not re.fullmatch(r"[A-Z][\w+-]*(/[\w+-]+)*", zone) or zone == "Local":
        raise _invalid(f"zone: {zone!r} is not an IANA time zone; example: Europe/Berlin")
    _check_kind(spec["kind"])
    _check_options(spec)
    # Unlike the query of a submit, JSON has types.
    for member in _MAX_INTEGERS:
        if isinstance(spec.get(member), str):
            raise _invalid(f"{member}: {spec[member]!r} is not a number")
    args = spec.get("args", ())
    if not all(isinstance(arg, str) for arg in args):
        raise _invalid("args: is not a list of strings")
    _check_size("args", " ".join(args) + " ", _MAX_SCHEDULE_BYTES)
    _check_size("data", base64.b64decode(spec["data"]), _MAX_SCHEDULE_BYTES)


def _has_ambiguous_weekdays(cron: str) -> bool:
    """Report whether an expression may count the days of the week from 1 for Sunday."""
    fields = cron.split()
    days = [int(day) for day in re.findall(r"(?<![/\d])\d+", fields[-1])]
    return fields[2:3] == ["?"] and bool(days) and 0 not in days


def _check_limit(kind: str, limit: Mapping[str, Any]) -> None:
    """Like _check_options for a kind's limits. It checks only the shape of the rate."""
    _check_kind(kind)
    for name in "concurrency", "per_label":
        _check_range(name, limit.get(name, 0), _MAX_CONCURRENCY)
    rate = limit.get("rate", "")
    if not isinstance(rate, str) or not re.fullmatch(r"([1-9]\d*/.+)?", rate):
        raise _invalid(f"rate: {rate!r} is not COUNT/PERIOD; example: 100/1m")


def _check_range(name: str, value: object, maximum: int) -> None:
    if _whole_number(str(value)) not in range(maximum + 1):
        raise _invalid(f"{name}: {value} is not a whole number from 0 to {maximum}")


def _check_duration(name: str, value: Duration) -> float:
    """Return the seconds of an option, or raise Error as a node does."""
    minimum, maximum = _DURATION_RANGES[name]
    has_invalid_days = re.search(r"([a-z].*|^\.\d+|\.)[dw]", str(_duration(value)))  # 1h1d, .5d or 1.d
    with contextlib.suppress(ValueError):
        seconds = _parse_delay(value)
        if minimum <= seconds <= maximum and not has_invalid_days:
            return seconds
    raise _invalid(f"{name}: {value!r} is not a duration from {minimum}s to {maximum // _DAY}d; example: 10m")


def _check_run_at(text: str) -> None:
    if _parse_time("run_at", text) - time.time() > _MAX_DELAY:
        raise _invalid(f"run_at: {text!r} is more than {_MAX_DELAY // _DAY} days ahead")


def _parse_time(name: str, text: str) -> float:
    """Return the Unix time of a text in any form that a node accepts, or raise Error."""
    pattern = r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d)(?:(:\d\d)(\.\d+)?)?(?:Z| ?([-+ ])(\d\d)(?::?(\d\d))?)"
    if match := re.fullmatch(pattern, text.strip().upper()):
        minute, second, fraction, sign, zone_hours, zone_minutes = match.groups("")
        zone = f"{'-' if sign == '-' else '+'}{zone_hours or '00'}:{zone_minutes or '00'}"
        with contextlib.suppress(ValueError):  # before Python 3.11, fromisoformat reads only this form
            return datetime.fromisoformat(minute + second + zone).timestamp() + float(fraction or 0)
    raise _invalid(f"{name}: {text!r} is not an RFC 3339 time with a zone")


def _parse_since(text: str) -> float:
    """Return the Unix time of a time, a date, or a duration before now."""
    with contextlib.suppress(ValueError):
        return time.time() - _parse_delay(text)
    is_date = re.fullmatch(r"\d{4}-\d\d-\d\d", text)
    return _parse_time("since", text + "T00:00Z" if is_date else text)


def _start_delay(options: Mapping[str, Any]) -> float:
    """Return the seconds from now to the valid delay or run_at of options."""
    if "run_at" in options:
        return _parse_time("run_at", str(_timestamp(options["run_at"]))) - time.time()
    return _parse_delay(options.get("delay", 0))


def _check_size(name: str, value: str | bytes, maximum: int) -> None:
    size = len(value.encode(errors="surrogateescape") if isinstance(value, str) else value)
    if size > maximum:
        raise _invalid(f"{name}: has {size} bytes, at most {maximum} are allowed")


def _check_grouping(options: Mapping[str, Any]) -> Job:
    """Return the fields of a job that describe its group."""
    modes = {name: True for name in ("unique", "parallel") if name in options}
    if len(modes) > 1 or ("unique" in modes and options.get("key")):
        raise _invalid("unique: cannot be combined with parallel or a key")
    if "group" not in options:
        if modes:
            raise _invalid(f"{next(iter(modes))}: needs a group; example: acct-7")
        return cast(Job, {})
    group = options["group"]
    if not re.fullmatch(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+", group):
        raise _invalid(f"group: {group!r} is empty, or is not text without control characters; example: acct-7")
    return cast(Job, {"group": group, **modes})


def _filter_params(where: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Filter with the API's names and values."""
    params: dict[str, Any] = {}
    for name, value in where.items():
        if name not in Filter.__annotations__:
            raise TypeError(f"unknown filter {name!r}; the filters are {', '.join(Filter.__annotations__)}")
        values = list(value) if isinstance(value, (list, tuple, set)) else [value]
        if not values or None in values or "" in map(_option_text, values):  # omitting it would select more jobs
            raise ValueError(f"the filter {name} is {value!r}; give a value, or omit the filter")
        for item in values:
            _check_text(name, item)
        if name == "error_key":
            params[name] = [str(key) for key in values]
        elif values != [value]:
            raise TypeError(f"the filter {name} takes one value, not {value!r}")
        elif name == "since":
            params[name] = value.isoformat() if isinstance(value, datetime) else _duration(value)
        else:
            params["q" if name == "search" else name] = value if isinstance(value, str) else str(value)
    return params


def _action_filter(where: Mapping[str, Any]) -> dict[str, Any]:
    """Like _filter_params, but refuse the empty filter, which matches all jobs."""
    if not where:
        raise TypeError('give a job, its ID, or a filter such as kind="mail"')
    return _filter_params(where)


def _listed_ids(jobs: Iterable[object]) -> list[str]:
    """Return the distinct IDs of an action's list, which has jobs or IDs."""
    ids: list[Any] = [job.get("id") if isinstance(job, Mapping) else job for job in jobs]
    if not all(isinstance(job_id, str) for job_id in ids):
        raise TypeError("each element of the list must be a job, or its ID as a string")
    if len(ids) > _MAX_ACTION_JOBS:
        raise _invalid(f"a list can have at most {_MAX_ACTION_JOBS} jobs, not {len(ids)}; use a filter")
    return list(dict.fromkeys(ids))


def _reject_filter(where: Mapping[str, Any], dry_run: bool) -> None:
    """Raise an error if a call for given jobs also has the options of a filter."""
    if where or dry_run:
        raise TypeError(f"{next(iter(where), 'dry_run')} cannot be combined with a job; give a job or a filter")


def _arg_list(args: Sequence[str]) -> list[str] | None:
    if isinstance(args, str):
        raise TypeError(f"args must be a list of strings, such as [{args!r}]")
    values = list(args)
    for value in values:
        if value is None:
            raise TypeError("an element of args must be a string, not None")
        _check_text("an element of args", value)
    return values or None


def _check_text(name: str, value: object) -> None:
    """Raise TypeError if a text option is a collection, which a query would split into several values."""
    if isinstance(value, (dict, list, tuple, set, frozenset)):
        raise TypeError(f'{name} must be a string, not {value!r}; example: "acct-7"')
