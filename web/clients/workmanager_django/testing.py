"""Django's backends for tests, with tasks that accept our options of Task.using. The options have no effect."""

from . import options
from .backend import resolve_run_after
from .compat import Task, dummy, immediate


class ImmediateBackend(immediate.ImmediateBackend):
    """Runs each task when it is enqueued.

    Like Django's, it has no get_result or run_after. To test a last step, mock get_result.
    """

    task_class = options.Task


class DummyBackend(dummy.DummyBackend):
    """Records each task in its attribute results, and runs none."""

    task_class = options.Task

    def validate_task(self, task: Task) -> None:
        super().validate_task(resolve_run_after(task))
