"""Marks an attempt's first submits as follow-ups, which a node accepts a little beyond its limits."""

from __future__ import annotations

import contextvars
import itertools
from collections.abc import Iterator

_MAX_FOLLOW_UPS = 10  # a handler that submits more is a producer, and must leave the margin to the others
_FOLLOW_UP_HEADER = {"Workmanager-Follow-Up": "true"}

# Copies of a context share the iterator, and so the count.
_follow_ups: contextvars.ContextVar[Iterator[bool]] = contextvars.ContextVar("follow_ups")


def _allow_follow_ups(count: int = _MAX_FOLLOW_UPS) -> None:
    """Make the next jobs that the current context submits follow-ups."""
    _follow_ups.set(itertools.repeat(True, count))


def _take_follow_up() -> bool:
    """Count one submitted job, and report whether it is a follow-up."""
    return next(_follow_ups.get(iter(())), False)
