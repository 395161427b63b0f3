"""A worker's leases and their reports, and the choice of the kinds that it requests."""

from __future__ import annotations

import base64
import itertools
import math
import time
from dataclasses import dataclass
from typing import Any

from .attempt import Attempt, Handler, _StartCallback
from .encoding import _decode_arg, _to_json
from .execution import _Call

# Times are in seconds.
_LEASE_POLL = 2.0  # a worker's long poll, which a stop has to wait for
_ROTATION_TIME = 60.0  # how long a worker leases one kind at a time after a node rejected its list


class _KindRotation:
    """Chooses the kinds of each lease request: all at once, or each in turn while the nodes reject the list."""

    def __init__(self, kinds: list[str]) -> None:
        self._kinds = kinds
        self._turns = itertools.cycle(kinds)
        self._until = -math.inf
        self._empty_turns = 0

    def start(self) -> None:
        self._until = time.monotonic() + _ROTATION_TIME

    def next(self) -> tuple[list[str], float]:
        """Return the kinds to request, and the length of the long poll."""
        if time.monotonic() >= self._until:
            return self._kinds, _LEASE_POLL
        is_idle = self._empty_turns >= len(self._kinds)
        return [next(self._turns)], 1 / len(self._kinds) if is_idle else 0

    def record(self, leased: int) -> None:
        self._empty_turns = 0 if leased else self._empty_turns + 1


@dataclass(eq=False)
class _Lease:
    ticket: str
    call: _Call
    input_bytes: int
    not_found_at: float  # when the lookup of _Worker.lease_headers found nothing, or -inf
    cancelled_at: float = math.inf
    stuck_at: float = math.inf  # when a cancelled handler is logged as stuck
    on_start: _StartCallback | None = None  # set while Attempt._start waits for the node
    text_offset: int = 0  # as far as the nodes have the emitted text
    text_tried_at: float = -math.inf
    is_text_refused: bool = False

    @property
    def job(self) -> Attempt:
        return self.call.job

    @property
    def has_input(self) -> bool:
        """Whether the input came with the lease, or has been downloaded."""
        return len(self.job.input) == self.input_bytes

    @property
    def is_started(self) -> bool:
        return self.job._timer.state == "running"


def _new_lease(leased: dict[str, Any], handler: Handler, has_lookup: bool) -> _Lease:
    """Return the lease for a job of a LeaseBatch."""
    job = Attempt(
        id=leased["id"],
        kind=leased["action"]["kind"],
        name=leased.get("name", ""),
        attempt=leased.get("run_attempt") or leased["attempt"],
        args=[_decode_arg(arg) for arg in leased["action"].get("args", [])],
        timeout=leased["needs"].get("timeout"),
        input=base64.b64decode(leased.get("input", "")),
        retries_left=leased.get("retries_left"),
        group=leased.get("group", ""),
        label=leased.get("label", ""),
        headers=leased.get("headers") or {},
    )
    not_found_at = time.monotonic() if has_lookup and not leased.get("found") else -math.inf
    return _Lease(leased["lease"], _Call(handler, job), leased["input_bytes"], not_found_at)


class _Report:
    """The start or the outcome of an attempt, as POST /v1/leases takes it."""

    def __init__(self, lease: _Lease, outcome: dict[str, Any]) -> None:
        self.lease = lease
        self.outcome = outcome
        self.line = _to_json({"lease": lease.ticket, **outcome}).encode() + b"\n"
