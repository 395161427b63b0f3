"""Retries and aborts a fan-out, as scheduling.md describes."""

import workmanager


def retry_members(queue: workmanager.Client, group: str) -> None:
    if queue.retry(group=group, kind="import")["changed"]:
        queue.submit("summary", group=group)  # after the retry, so that it waits for them


def abort(queue: workmanager.Client, group: str) -> None:
    while queue.cancel(group=group)["changed"]:  # a cancel misses the members that are added while it runs
        pass
