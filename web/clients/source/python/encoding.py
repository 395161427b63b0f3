"""Converts durations, times and paths to and from their form in the API."""

from __future__ import annotations

import base64
import json
import math
import numbers
import os
import re
import time
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import quote

from .models import Duration, Job

_UNITS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}


def _zero_if_negative(delay: Duration) -> Duration:
    text = str(_duration(delay)).strip()
    if not text.startswith("-"):
        return delay
    if isinstance(delay, str):
        try:
            _parse_delay(text[1:])
        except ValueError:
            return delay
    return 0


_to_json = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


def _given(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value is not None}


def _timestamp(value: datetime | str | None) -> str | None:
    return value.isoformat() if isinstance(value, datetime) else value


def _duration(value: Duration | None) -> str | None:
    if value is None:
        return None
    if isinstance(value, timedelta):
        value = value.total_seconds()
    return f"{value:.3f}s" if isinstance(value, (int, float)) else str(value)


def _option_text(value: object) -> str:
    if isinstance(value, (bytes, bytearray)):
        return value.decode(errors="surrogateescape")
    return str.__str__(value) if isinstance(value, str) else str(value)  # the value of a string Enum, not its name


def _parse_delay(delay: Duration, name: str = "delay") -> float:
    """Return the seconds of a delay in any form that a node accepts, such as "1d12h", or raise ValueError."""
    text = str(_duration(delay)).strip()
    number = r"[0-9]+\.?[0-9]*|\.[0-9]+"
    term = f"({number})({'|'.join(_UNITS)})"
    if len(text) < 100 and re.fullmatch(f"({number})([eE][-+]?[0-9][0-9]?)?", text):
        return float(text)
    if len(text) > 100 or not re.fullmatch(f"(?:{term})+", text):
        raise ValueError(f"invalid {name} {text[:100]!r}; example: 10m")
    return sum(float(count) * _UNITS[unit] for count, unit in re.findall(term, text))


def _to_seconds(value: object, name: str) -> float:
    """Return the seconds, perhaps negative or infinite, of a duration that the client measures, or raise ValueError."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, numbers.Real) and not math.isnan(value):
        return float(value)
    return _parse_delay(str(value), name)


def _new_key() -> str:
    """Return a UUID of version 7. A node stores jobs with such keys in order of time, which saves disk writes."""
    milliseconds = f"{time.time_ns() // 1_000_000:012x}"
    digits = os.urandom(9).hex()
    return f"{milliseconds[:8]}-{milliseconds[8:]}-7{digits[:3]}-8{digits[3:6]}-{digits[6:]}"


def _decode_arg(arg: str | dict[str, str]) -> str:
    return arg if isinstance(arg, str) else os.fsdecode(base64.b64decode(arg["base64"]))


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _segment(value: str) -> str:
    if not value:
        raise ValueError("a kind, name or job ID must not be empty")
    if value in (".", ".."):
        raise ValueError(f"a kind, name or job ID must not be {value!r}, which cannot be sent in the path of a URL")
    return quote(value, safe="")


def _job_path(job: Job | str) -> str:
    return "/v1/jobs/" + _segment(job if isinstance(job, str) else job["id"])
