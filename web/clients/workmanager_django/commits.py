"""Bounds the time that the tasks of one transaction wait for unreachable nodes."""

import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import workmanager
from django.db import transaction

from . import ids, private


class Commit:
    """What the tasks of one transaction share."""

    def __init__(self) -> None:
        # Both are by the URLs of the nodes, since aliases may have different ones.
        self._waited: defaultdict[frozenset[str], float] = defaultdict(float)  # in submits that raised Unavailable
        self._unpredictable: set[frozenset[str]] = set()

    def predict_id(self, client: workmanager.Client, key: str) -> str:
        """Like ids.predict, but after one failure it returns "" without a request."""
        nodes = private.node_urls(client)
        if nodes in self._unpredictable:
            return ""
        job_id = ids.predict(client, key)
        if not job_id:
            self._unpredictable.add(nodes)
        return job_id

    def add_callback(self, function: Callable[[], None]) -> None:
        """Call function after the commit."""
        transaction.on_commit(_Callback(self, function))

    def submit(
        self, client: workmanager.Client, client_options: Mapping[str, Any], submission: workmanager.Submission
    ) -> workmanager.Job:
        """Submit a job within what is left of the client's retry_for. client_options are the client's arguments."""
        waited = self._waited.get(private.node_urls(client))
        if waited is None:
            return self._submit_timed(client, submission)
        left = private.retry_for(client) - waited
        if left <= 0:  # even a single try may wait for seconds at each frozen node
            raise workmanager.Unavailable(f"no node was available to this commit for {waited:.1f} s")
        with workmanager.Client(**{**client_options, "retry_for": left}) as hurried:
            return self._submit_timed(hurried, submission)

    def _submit_timed(self, client: workmanager.Client, submission: workmanager.Submission) -> workmanager.Job:
        started = time.monotonic()
        try:
            return client.submit(submission.kind, submission.data, **submission.options)
        except workmanager.Unavailable:
            self._waited[private.node_urls(client)] += time.monotonic() - started
            raise


@dataclass(frozen=True)
class _Callback:
    commit: Commit
    function: Callable[[], None]

    def __call__(self) -> None:
        self.function()


def current() -> Commit:
    """Return the Commit of the default database's open transaction."""
    # Django has no hook for a rollback, but it empties this list at a transaction's end.
    for _, callback, *_ in reversed(transaction.get_connection().run_on_commit):
        if isinstance(callback, _Callback):
            return callback.commit
    return Commit()
