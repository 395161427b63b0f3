"""The rules for a failed step. It is retried first, a handler sees only saved failures, and its next call makes them
final. If the job fails or snoozes, the other failures become void, so that their steps run again.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator

from .chain import _Chain, _Unwind
from .encoding import _parse_delay
from .errors import _MAX_CAUSES, JobFailed, Permanent, Retry, Snooze, StepFailed, _describe, _group_members, log

_BACKOFF_FACTOR = 4  # as in a node's backoff, which begins at 1 s


class _StepRetry(Snooze):
    """The outcome of an attempt whose step has a try left, although its job has used all retries."""


class _StepFailures:
    """The failures of one attempt's steps and runs. It is safe for concurrent use."""

    def __init__(self, chain: _Chain, attempt: int, retries_left: int | None) -> None:
        self._chain = chain
        self._attempt = attempt
        self._retries_left = retries_left
        self.seen: set[str] = set()  # the calls whose failure the handler has got, and that are not final
        self._unsaved: set[str] = set()  # those of them that are cancelled steps
        self._outer: dict[str, str | None] = {}  # by a failed step, the step whose function has called it
        self._runs: dict[str, str] = {}  # by the ID of a failed child, the name of its run

    def add(self, name: str, children: Iterable[JobFailed] = (), outer: str | None = None) -> None:
        """Note that the handler, or the step outer, gets the saved failure of a step or of a run's children."""
        self._outer[name] = outer
        self._runs.update((child.job["id"], name) for child in children)
        if name not in self._chain.final:
            self.seen.add(name)

    def add_cancelled(self, name: str) -> None:
        """Note that the handler has cancelled a step. It is saved as failed only if another call follows."""
        self._unsaved.add(name)
        self.seen.add(name)

    def make_final(self, names: Iterable[str]) -> None:
        """Make failures final, since the call that begins may compensate for them."""
        for name in sorted(names):
            if name in self._unsaved:
                link = self._chain.save_failure(name, "cancelled; put timeouts inside the step")
                if link.type != "failed":  # another attempt has saved a value
                    raise _Unwind(Snooze(0))

            self._chain.make_final(name)
            self.seen.discard(name)

    def retry(self, failure: StepFailed, error: BaseException, called: Container[str]) -> None:
        """End the attempt if a step whose function has raised error has a try left. called has the attempt's calls."""
        name = f"step {failure.name}"
        # This failure stands for those inside its step. If both became final, a redo of neither would repeat them.
        self.seen.difference_update(inner for inner in self.seen.copy() if self._outer.get(inner) == name)
        if isinstance(error, (Permanent, StepFailed)):  # an inner step has had its own tries
            return

        outcome: Exception = error if isinstance(error, Retry) else failure
        if not self._retries_left:
            job = self._chain.persist(self._chain.nodes.get, self._chain.job_id)
            tries = self._chain.count_tries(name, called)
            if tries >= job.get("retries", 0):
                return

            log.warning("job %s: %s has failed, and will be retried: %s", job["id"], name, failure.error)
            backoff = min(_BACKOFF_FACTOR**tries, _parse_delay(job.get("max_backoff", "1m")))
            outcome = _StepRetry(error.after if isinstance(error, Retry) else backoff)

        self._chain.save_try(name, self._attempt, failure.error)
        raise _Unwind(outcome)

    def conclude(self, error: BaseException) -> BaseException:
        """Return the outcome of an attempt whose handler has raised error."""
        for member in _leaf_errors(error):
            if message := self._describe_uncaught(member):
                error = Permanent(message)  # the step or the child has used its own retries
                error.__cause__ = member
                break

        if isinstance(error, (Permanent, Snooze)) or not self._retries_left:
            self._chain.void(self.seen)
        return error

    def _describe_uncaught(self, error: BaseException) -> str:
        """Return the job's error if error is the failure of a step or a run, and otherwise ""."""
        if isinstance(error, StepFailed):
            return _describe(error) + self._redo_hint(reversed(list(_failed_steps(error))))
        if not isinstance(error, JobFailed) or error.job["id"] not in self._runs:
            return ""

        run = self._runs[error.job["id"]]
        if error.job["state"] == "cancelled":
            return f"{run}: {error}; a cancelled child cannot be retried, so rename the run to start its children again"
        return f"{run}: {error}" + self._redo_hint([run])

    def _redo_hint(self, names: Iterable[str]) -> str:
        """Return how to repeat the first of the calls whose failure is final, or "" if there is none."""
        for name in names:
            if name in self._chain.final:
                quoted = name.partition(" ")[2].replace("'", r"'\''")  # for a shell
                return f"; a later step may have compensated for it, so only job retry --redo '{quoted}' repeats it"
        return ""


def _leaf_errors(error: BaseException) -> Iterator[BaseException]:
    """Yield an error or, if it is a group, its members at any depth."""
    members = _group_members(error)
    if not members:
        yield error
    for member in members:
        yield from _leaf_errors(member)


def _failed_steps(error: BaseException | None) -> Iterator[str]:
    """Yield the name of a step that has failed, and then those of the inner steps that have made it fail."""
    for _ in range(_MAX_CAUSES):
        if isinstance(error, StepFailed):
            yield f"step {error.name}"
        error = getattr(error, "__cause__", None)
