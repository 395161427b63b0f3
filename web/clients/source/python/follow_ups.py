"""Names a handler's job in its submits, and marks the first ones as follow-ups.

A node accepts follow-ups a little beyond its limits, and refuses the submits of a job that was purged.
"""

from __future__ import annotations

import contextvars
import itertools
import os
from collections.abc import Iterator, Sequence

_MAX_FOLLOW_UPS = 10  # a handler that submits more is a producer, and must leave the margin to the others

# Copies of a context share the iterator, and so the count.
_follow_ups: contextvars.ContextVar[Iterator[bool]] = contextvars.ContextVar("follow_ups")
# The ID of the job whose handler runs. The list is emptied when the handler returns, since a task may keep its context.
_parent: contextvars.ContextVar[list[str]] = contextvars.ContextVar("parent")

if hasattr(os, "register_at_fork"):  # a child, such as a pool's, may outlive the handler, and its copy is never emptied
    os.register_at_fork(after_in_child=lambda: _parent.set([]))


def _allow_follow_ups(count: int = _MAX_FOLLOW_UPS) -> None:
    """Make the next jobs that the current context submits follow-ups."""
    _follow_ups.set(itertools.repeat(True, count))


def _take_follow_up() -> bool:
    """Count one submitted job, and report whether it is a follow-up."""
    return next(_follow_ups.get(iter(())), False)


def _current_parent() -> str:
    """Return the ID of the job whose handler is the caller, or ""."""
    return "".join(_parent.get(()))


def _submit_headers(is_follow_up: bool, parents: Sequence[str]) -> dict[str, str]:
    """Return the headers of a request that submits jobs with these parents."""
    headers = {"Workmanager-Follow-Up": "true"} if is_follow_up else {}
    if any(parents):
        headers["Workmanager-Parent"] = parents[0] if len(set(parents)) == 1 else ",".join(parents)
    return headers
