"""Reads the setting WORKMANAGER_SCHEDULES.

The call of a declared schedule has the member "schedule" with the schedule's name. This tells it from
the schedules that were set by other means.
"""

import base64
import inspect
import zoneinfo
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import workmanager
from django.conf import settings
from django.core import checks
from django.utils.module_loading import import_string

from . import options
from .backend import Backend, parse_call, sort_members
from .compat import InvalidTask, Task

_MEMBERS = ("task", "cron", "args", "kwargs", "zone", "catch_up", "overlap")
_EXAMPLE = '{"task": "shop.tasks.report", "cron": "30 2 * * *"}'


class InvalidSchedule(Exception):
    """A schedule cannot be set."""

    def __init__(self, name: str, reason: object) -> None:
        super().__init__(f"WORKMANAGER_SCHEDULES[{name!r}]: {reason}")


class ForeignBackend(InvalidSchedule):
    """A schedule's task belongs to another backend, as it does under the settings of tests."""


@dataclass(frozen=True)
class Entry:
    """A declared schedule."""

    name: str
    backend: Backend
    arguments: dict[str, Any]  # of Client.set_schedule

    def apply(self, client: workmanager.Client) -> None:
        """Set the schedule, or raise InvalidSchedule."""
        try:
            client.set_schedule(self.name, **self.arguments)
        except (OSError, TypeError, ValueError, workmanager.Error) as error:
            raise InvalidSchedule(self.name, error) from error


def read_setting() -> Mapping[str, Any]:
    """Return the unchecked schedules by name, or raise ValueError."""
    declared = getattr(settings, "WORKMANAGER_SCHEDULES", {})
    if not isinstance(declared, Mapping):
        raise ValueError(f'WORKMANAGER_SCHEDULES must be a dict; example: {{"nightly": {_EXAMPLE}}}')
    return declared


def parse_entry(name: str, members: Any) -> Entry:
    """Return a schedule of the setting, or raise InvalidSchedule. It makes no request."""
    try:
        _validate_members(members)
        task = _import_task(members["task"])
        backend = task.get_backend()
        if not isinstance(backend, Backend):
            raise ForeignBackend(name, f"the BACKEND of TASKS[{backend.alias!r}] is not workmanager_django.Backend")
        args, kwargs = members.get("args", ()), members.get("kwargs", {})
        kind, call, job_options = backend.new_submission(task, args, kwargs)
        _validate_arguments(task, args, kwargs)
        zone = str(members.get("zone", settings.TIME_ZONE))
        _validate_zone(zone)
        arguments = {
            "cron": members["cron"],
            "kind": kind,
            "data": sort_members({**call, "schedule": name}),
            "zone": zone,
            "catch_up": members.get("catch_up"),
            "overlap": members.get("overlap", False),
            **job_options,
        }
    except (ImportError, InvalidTask, TypeError, ValueError) as error:
        raise InvalidSchedule(name, error) from error

    # Only a node can judge numeric weekdays after a "?", which it accepts if it has the schedule already.
    lenient = {**arguments, "cron": members["cron"].replace("?", "*")}
    Entry(name, backend, lenient).apply(workmanager.FakeClient())
    return Entry(name, backend, arguments)


def check_settings(**kwargs: object) -> list[checks.CheckMessage]:
    """The system check of the setting."""
    try:
        declared = read_setting()
    except ValueError as error:
        return [checks.Error(str(error), id="workmanager.E002")]
    messages: list[checks.CheckMessage] = []
    for name, members in declared.items():
        try:
            parse_entry(name, members)
        except ForeignBackend:
            continue
        except InvalidSchedule as error:
            messages.append(checks.Error(str(error), id="workmanager.E002"))
    return messages


def is_from_settings(schedule: workmanager.Schedule) -> bool:
    """Report whether a node's schedule was set from the setting of some project."""
    try:
        call = parse_call(base64.b64decode(schedule.get("data", "")))
    except InvalidTask:
        return False
    return call.get("schedule") == schedule["name"]


def _validate_members(members: Any) -> None:
    match members:
        case {"task": str(), "cron": str()}:
            pass
        case _:
            raise ValueError(f'needs the strings "task" and "cron"; example: {_EXAMPLE}')
    for member in members:
        if member not in _MEMBERS:
            raise ValueError(f"unknown member {member!r}; members: {', '.join(_MEMBERS)}")
    if not isinstance(members.get("args", ()), list | tuple):
        raise TypeError("args must be a list")
    if not isinstance(members.get("kwargs", {}), Mapping):
        raise TypeError("kwargs must be a dict")
    if not isinstance(members.get("overlap", False), bool):
        raise TypeError(f"overlap: {members['overlap']!r} is not True or False")


def _validate_zone(zone: str) -> None:
    try:
        zoneinfo.ZoneInfo(zone)
    except (OSError, ValueError, zoneinfo.ZoneInfoNotFoundError) as error:
        if zoneinfo.available_timezones():  # without a time zone database, only the node can tell
            raise ValueError(f"zone: {zone!r} is not an IANA time zone; example: Europe/Berlin") from error


def _validate_arguments(task: Task, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
    context = [None] if task.takes_context else []
    try:
        inspect.signature(task.func, follow_wrapped=False).bind(*context, *args, **kwargs)
    except TypeError as error:
        raise TypeError(f"args and kwargs do not fit {task.module_path}: {error}") from error


def _import_task(path: str) -> Task:
    """Return the task at a path. Unlike the path in a job, one in the settings is trusted."""
    task = import_string(path)
    if not isinstance(task, Task):
        raise TypeError(f"{path} is not a task; declare it with @task")
    if options.given(task) or task.run_after is not None:
        raise ValueError(f"{path} has a group, a key, a label or run_after, which a schedule cannot have")
    return task
