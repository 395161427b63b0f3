"""The requests that renew leases."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from .encoding import _to_json
from .errors import Error
from .transport import _RESPONSE_TIMEOUT, _parse_object, _Request, _Transport

_MAX_RENEWALS = 1000  # per request


class _Renewals:
    """Renews leases for lease seconds. It tries each node once, and then raises Error."""

    def __init__(self, transport: _Transport, lease: float) -> None:
        self._transport = transport
        self._lease = lease
        self._per_request = _MAX_RENEWALS

    def renew_all(self, tickets: list[str], progress: Mapping[str, float] | None = None) -> Iterator[str]:
        """Renew leases in batches, and yield the refused tickets after each. progress is keyed by ticket."""
        while batch := tickets[: self._per_request]:
            try:
                refused = self._renew_batch(batch, progress or {})
            except Error as error:
                if error.status != 413 or len(batch) == 1:
                    raise
                self._per_request = len(batch) // 2
                continue
            tickets = tickets[len(batch) :]
            yield from refused

    def renew_one(self, ticket: str, done: float | None) -> None:
        self._send(f"/v1/leases/{ticket}", {} if done is None else {"done": done}, "id")

    def _renew_batch(self, tickets: list[str], progress: Mapping[str, float]) -> Any:
        """Return the refused tickets."""
        body: dict[str, object] = {"leases": tickets}
        if any(ticket in progress for ticket in tickets):
            body["done"] = [progress.get(ticket) for ticket in tickets]
        return self._send("/v1/renewals", body, "refused")["refused"]

    def _send(self, path: str, body: object, expected_member: str) -> Any:
        headers = {"Content-Type": "application/json"}
        parse = partial(_parse_object, expected_member)
        request = _Request("POST", path, {"lease": self._lease}, _to_json(body).encode(), headers, parse=parse)
        request.is_served = True
        # A frozen node must leave time to renew at the other.
        return self._transport.request(request, timeout=min(self._lease / 4, _RESPONSE_TIMEOUT), retry_for=0)
