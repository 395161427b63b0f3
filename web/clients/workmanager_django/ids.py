"""Predicts the ID of a job from its key, for a task that is submitted later.

A node derives the ID from the key and its scope: the names of the cluster and of the token's owner.
"""

import hashlib
import logging
import re
import uuid

import workmanager

from . import private

log = logging.getLogger("workmanager")

_STATUS_TIMEOUT = 5  # in seconds; the caller has a transaction open
_TIMED_KEY = re.compile(
    r"(?P<time>[0-9a-f]{8}-[0-9a-f]{4})-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}(/(?P<line>[0-9]+))?", re.IGNORECASE
)

_scopes: dict[workmanager.Client, dict[str, str]] = {}


def predict(client: workmanager.Client, key: str) -> str:
    """Return the ID that a job with a valid key will have, or "" if no node responds."""
    try:
        scope = _scopes[client]
    except KeyError:
        try:
            scope = _scopes[client] = private.get_status(client, _STATUS_TIMEOUT)["key_scope"]
        except workmanager.Error as error:
            log.warning("a task has no ID until the commit: %s", error)
            return ""
    return _derive(scope["cluster"], scope["owner"], key)


def verify(client: workmanager.Client, predicted: str, job: workmanager.Job) -> None:
    """Forget the scope if a prediction was wrong or missing, as after a change of the token."""
    if predicted == job["id"]:
        return
    _scopes.pop(client, None)
    if predicted:
        message = f"{job['kind']} job %s had the ID %s before the commit: the cluster or the token has changed"
        log.warning(message, job["id"], predicted)


def _derive(cluster: str, owner: str, key: str) -> str:
    """Return the same ID as KeyID in jobs/id.go."""
    parts = [part.encode() for part in (cluster, owner, key)]
    digest = hashlib.sha256(b"".join(len(part).to_bytes(8) + part for part in parts)).digest()
    data = bytearray(digest[:16])
    milliseconds = _key_time(key)
    if milliseconds is not None:
        data[:6] = (milliseconds % 2**48).to_bytes(6)
    data[6] = data[6] & 0x0F | 0x80  # version 8
    data[8] = data[8] & 0x3F | 0x80  # the variant of RFC 9562
    return str(uuid.UUID(bytes=bytes(data)))


def _key_time(key: str) -> int | None:
    """Return the milliseconds in a key that is a UUID of version 7, optionally with "/LINE"."""
    match = _TIMED_KEY.fullmatch(key)
    if not match:
        return None
    line = int(match["line"] or 0)
    if line >= 2**32:
        return None
    return int(match["time"].replace("-", ""), 16) + line // 64
