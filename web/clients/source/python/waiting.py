"""The calls that wait for one job: for its end, its output or its text."""

from __future__ import annotations

import base64
import http.client
import math
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Generic, cast

from .awaiting import _Result
from .encoding import _job_path
from .errors import Error, JobFailed, Unavailable, log
from .models import Job, TextUpdate, _is_due
from .transport import _RESPONSE_TIMEOUT, _decode_json, _parse_object, _Request, _Transport

_SLOW_WAIT = 30.0  # a wait warns if no worker has taken a due job after that many seconds


class _Reader(Generic[_Result]):
    """A call that waits for a result, which it gets from the job's own routes or from POST /v1/watch."""

    def __init__(self, transport: _Transport, job: Job | str, timeout: float) -> None:
        self._transport = transport
        self._path = _job_path(job)
        self.id = job if isinstance(job, str) else job["id"]
        self.timeout = timeout
        self._started = time.monotonic()
        self.has_ended = False  # a node has reported the job's end, so the timeout no longer applies

    def seconds_left(self) -> float:
        return max(self._started + self.timeout - time.monotonic(), 0)

    def read(self, poll_seconds: float) -> _Result:
        """Block until there is a result."""
        while (result := self.poll(poll_seconds)) is None:
            pass
        return result

    def poll(self, seconds: float) -> _Result | None:
        """Ask for the job alone, and return a result that comes within seconds. Raise TimeoutError at the timeout."""
        raise NotImplementedError

    def watch(self) -> dict[str, object]:
        """Return the call's entry in a request of POST /v1/watch."""
        raise NotImplementedError

    def take_news(self, news: dict[str, Any]) -> _Result | None:
        """Return the result in the answer to that entry, or None if it takes a poll."""
        raise NotImplementedError


class _EndReader(_Reader[_Result]):
    """A call that waits for a job's end, and warns if no worker takes the job."""

    def __init__(
        self, transport: _Transport, job: Job | str, timeout: float, may_warn: Callable[[], bool] = lambda: True
    ) -> None:
        super().__init__(transport, job, timeout)
        self._may_warn = may_warn
        self._warn_at = self._started + _SLOW_WAIT

    def _poll_job(self, seconds: float) -> Job | None:
        """Return the job if it ends within seconds."""
        left = self.seconds_left()
        request = _Request("GET", self._path, wait=min(left, seconds))
        content = self._transport.request(request, retry_for=min(left, self._transport.retry_for))
        job = cast(Job, _decode_json(content))
        if job["state"] not in ("queued", "leased"):
            self.has_ended = True
            return job
        if not self.seconds_left():
            raise TimeoutError(f"job {job['id']} is still {job['state']} after {self.timeout:g} s")

        if time.monotonic() >= self._warn_at and _is_due(job):
            self._warn_at = math.inf
            if self._may_warn():
                subject = f"{job.get('kind', '')} job".lstrip()  # a hash job has no kind
                log.warning(f"no worker has taken the {subject} yet; see: workmanager job explain %s", job["id"])
        return None


class _Wait(_EndReader[Job]):
    """One call of wait or wait_async."""

    def poll(self, seconds: float) -> Job | None:
        return self._poll_job(seconds)

    def watch(self) -> dict[str, object]:
        return {"id": self.id}

    def take_news(self, news: dict[str, Any]) -> Job | None:
        return news.get("job")


class _OutputWait(_EndReader[bytes]):
    """One call of output or output_async."""

    _has_tried_output = False

    def poll(self, seconds: float) -> bytes | None:
        if not self.has_ended:
            if (output := self._try_output(seconds)) is not None:
                return output
            job = self._poll_job(seconds)
            if job is None:
                return None
            if job["state"] != "completed":
                raise JobFailed(job)
        return cast(bytes, self._transport.request(_Request("GET", self._path + "/output")))

    def watch(self) -> dict[str, object]:
        return {"id": self.id, "output": True}

    def take_news(self, news: dict[str, Any]) -> bytes | None:
        if "output" in news:
            return base64.b64decode(news["output"])
        if "job" not in news:
            return None

        job = news["job"]
        if job["state"] != "completed":
            raise JobFailed(job)
        self.has_ended = True
        is_gone = any(job.get(name) for name in ("purged", "output_expired", "output_delivered"))  # a download says so
        return b"" if job.get("output_bytes") == 0 and not is_gone else None

    def _try_output(self, seconds: float) -> bytes | None:
        """Wait for the output in one request, once. After a failure return None; the job's state explains that."""
        if self._has_tried_output:
            return None
        self._has_tried_output = True

        left, node = self.seconds_left(), self._transport.preferred
        give_up_at = time.monotonic() + max(min(left, self._transport.retry_for), _RESPONSE_TIMEOUT)
        request = _Request("GET", self._path + "/output", wait=int(min(left, seconds)), prefers_wait=True)
        request.on_response = self._note_download

        try:
            output: bytes = self._transport.request(request, retry_for=0)
        except Error as error:
            if isinstance(error, Unavailable) and not error.code and time.monotonic() >= give_up_at:
                raise
        else:
            may_be_stale = node is not self._transport.preferred
            if self.has_ended and not may_be_stale:
                return output
        self.has_ended = False
        return None

    def _note_download(self, response: http.client.HTTPResponse) -> None:
        # A wrong URL may lead to a server that has a page for every path.
        self.has_ended = response.status == 200 and "Content-Disposition" in response.headers


class _Follow(_Reader[dict[str, Any]]):
    """One call of follow or follow_async. Each result is a page of the text, which may be empty."""

    _cursor = ""
    _text = ""

    def poll(self, seconds: float) -> dict[str, Any]:
        left = self.seconds_left()
        query, parse = {"after": self._cursor or None}, partial(_parse_object, "cursor")
        request = _Request("GET", self._path + "/text", query, wait=min(left, seconds), parse=parse)
        page: dict[str, Any] = self._transport.request(request, retry_for=min(left, self._transport.retry_for))
        if not left and page["state"] in ("queued", "leased"):
            raise TimeoutError(f"the job is still {page['state']} after {self.timeout:g} s")
        return page

    def watch(self) -> dict[str, object]:
        return {"id": self.id, "text": self._cursor}

    def take_news(self, news: dict[str, Any]) -> dict[str, Any] | None:
        return news.get("text")

    def advance(self, page: dict[str, Any]) -> TextUpdate | None:
        """Move past a page, and return its update if it has one."""
        self._cursor, self.has_ended = page["cursor"], page["ended"]
        self._text = ("" if page["restart"] else self._text) + page["text"]
        if not (page["text"] or page["restart"] or page["ended"]):
            return None
        return TextUpdate(self._text, page["text"], page["restart"], page["state"], page["ended"], page["whole"])
