"""A backend and a worker for django.tasks. Every node serves its manual at /docs/django.

It needs Django 6, or Django 5.2 with the backport django-tasks 0.11.
"""

from . import private  # noqa: F401 (first, since it checks the client's version)
from .backend import Backend
from .options import Task, TaskContext
from .worker import cancelled

__all__ = ["Backend", "Task", "TaskContext", "cancelled"]
