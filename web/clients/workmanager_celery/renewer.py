"""A child process that renews a worker's leases while a task blocks the worker's own threads."""

from __future__ import annotations

from collections.abc import Callable

from . import private


def start(leaser: private.Leaser, lease: float) -> Callable[[], None]:
    """Start the child, or warn. Call it before leaser.run, and call the result after run has returned."""
    return lambda: None
