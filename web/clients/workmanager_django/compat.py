"""The tasks framework under the names of Django 6: django.tasks, or on Django 5.2 its backport django_tasks 0.11.

Django's version decides, because a project on Django 6 may have the backport installed for another app.
"""

from typing import TYPE_CHECKING, Any

import django

_USES_BACKPORT = django.VERSION < (6, 0)

if TYPE_CHECKING or not _USES_BACKPORT:
    from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, Task, TaskContext, TaskResult, TaskResultStatus, task_backends
    from django.tasks.backends import dummy, immediate
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.base import TASK_MAX_PRIORITY, TASK_MIN_PRIORITY, TaskError
    from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
    from django.tasks.signals import task_enqueued, task_finished, task_started
    from django.utils.json import normalize_json

    SUCCESSFUL = TaskResultStatus.SUCCESSFUL
else:
    try:
        from django_tasks import DEFAULT_TASK_BACKEND_ALIAS, TaskContext, TaskResult, TaskResultStatus, task_backends
        from django_tasks.backends import dummy, immediate
        from django_tasks.backends.base import BaseTaskBackend
        from django_tasks.base import TASK_MAX_PRIORITY, TASK_MIN_PRIORITY, Task, TaskError
        from django_tasks.exceptions import InvalidTaskBackendError as InvalidTaskBackend
        from django_tasks.exceptions import InvalidTaskError as InvalidTask
        from django_tasks.exceptions import TaskResultDoesNotExist
        from django_tasks.signals import task_enqueued, task_finished, task_started
        from django_tasks.utils import normalize_json

        SUCCESSFUL = TaskResultStatus.SUCCEEDED
    except (AttributeError, ImportError) as error:
        raise ImportError(
            f"on Django {django.get_version()}, workmanager_django needs django-tasks 0.11 ({error}); "
            'run pip install "django-tasks==0.11.*", and add "django_tasks" to INSTALLED_APPS'
        ) from error

__all__ = [
    "DEFAULT_TASK_BACKEND_ALIAS",
    "SUCCESSFUL",
    "TASK_MAX_PRIORITY",
    "TASK_MIN_PRIORITY",
    "BaseTaskBackend",
    "InvalidTask",
    "InvalidTaskBackend",
    "Task",
    "TaskContext",
    "TaskError",
    "TaskResult",
    "TaskResultDoesNotExist",
    "TaskResultStatus",
    "dummy",
    "immediate",
    "normalize_json",
    "result_fields",
    "task_backends",
    "task_enqueued",
    "task_finished",
    "task_started",
]


def result_fields() -> dict[str, Any]:
    """Return the arguments that TaskResult requires in addition to those of Django 6."""
    return {"metadata": {}} if _USES_BACKPORT else {}
