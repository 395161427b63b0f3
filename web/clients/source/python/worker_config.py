"""The settings that all sorts of workers share."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, cast

from .attempt import Handler
from .nodes import _Nodes
from .options import _check_kind

if TYPE_CHECKING:
    import asyncio  # slow to import, so each function that needs it imports it

# Times are in seconds.
_TICK = 0.05  # how often a worker checks for a stop
_UNWIND_TIMEOUT = 1.0  # for cancelled handlers to return, before their jobs are released

_MAX_KINDS = 64


@dataclass
class _WorkerConfig:
    handlers: dict[str, Handler]
    concurrency: int
    shutdown_timeout: float
    lease: float
    name: str | None
    stop: asyncio.Event | threading.Event | None
    signals: bool
    nodes: _Nodes | None = None  # for the steps of handlers

    def __post_init__(self) -> None:
        if self.concurrency < 1:
            raise ValueError(f"concurrency must be at least 1, not {self.concurrency}")
        if not 1 <= len(self.handlers) <= _MAX_KINDS:
            raise ValueError(f"a worker serves 1 to {_MAX_KINDS} kinds, not {len(self.handlers)}")


def _handlers(kind: str | Mapping[str, Handler], handler: Handler | None = None) -> dict[str, Handler]:
    """Return the handlers by kind, given the arguments of work in either form."""
    if isinstance(kind, Mapping) == (handler is not None):
        raise TypeError('give a kind and a handler, or only a mapping such as {"mail": send}')
    handlers = dict(kind) if isinstance(kind, Mapping) else {kind: cast(Handler, handler)}
    for name, function in handlers.items():
        _check_kind(name)
        if not callable(function):
            raise TypeError(f"the handler of {name} must be a function, not {type(function).__name__}")
    return handlers
