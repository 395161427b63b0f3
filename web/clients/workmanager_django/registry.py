"""Finds the task that a path names.

Several functions may have one path, as with functools.wraps, but a job has only the path. So the worker
and enqueue apply one rule: a path names the function in the module's attribute, if that is a task's, and
otherwise its only declared function. Any other function is hidden.
"""

import inspect
import sys
from typing import cast

from .compat import InvalidTask, Task

# Django creates a backend for each thread and each ASGI request, so this is global.
_declared: dict[str, dict[object, Task]] = {}  # by path and function


def declare(task: Task) -> None:
    """Record a task. It accepts a hidden function too, which may only be meant for Task.call."""
    _declared.setdefault(task.module_path, {}).setdefault(task.func, task)


def find(path: str) -> Task:
    """Return the task of a path, or raise InvalidTask. The path is untrusted, so nothing is imported or evaluated."""
    candidates = list(_declared.get(path, {}).values())
    module, _, name = path.rpartition(".")
    attribute = inspect.getattr_static(sys.modules.get(module), name, None)
    if issubclass(type(attribute), Task):  # isinstance would evaluate a lazy object
        # It may be declared for another backend, and be enqueued here with Task.using.
        task = cast(Task, attribute)
        if task.module_path == path or not candidates:
            return task
    for task in candidates:
        if task.func is attribute:
            return task
    if not candidates:
        raise InvalidTask(f"{path!r} is not a declared task; import its module in the tasks.py of an installed app")
    if len(candidates) > 1:
        raise InvalidTask(f"{path!r} is the path of {len(candidates)} task functions; give each its own __qualname__")
    return candidates[0]


def reject_hidden(task: Task) -> None:
    """Raise InvalidTask if a worker would run another function than that of a declared task."""
    if find(task.module_path).func is not task.func:
        raise InvalidTask(
            f"{task.module_path!r} is also the path of another function, which a worker would run instead; "
            "define this one without functools.wraps, or give it its own __qualname__"
        )
