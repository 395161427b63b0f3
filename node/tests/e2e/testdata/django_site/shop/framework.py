"""The tasks framework that a project imports on this version of Django."""

from importlib import import_module

from django.conf import settings

framework = import_module(settings.FRAMEWORK)
exceptions = import_module(f"{settings.FRAMEWORK}.exceptions")
signals = import_module(f"{settings.FRAMEWORK}.signals")

default_task_backend = framework.default_task_backend
task = framework.task
task_backends = framework.task_backends

if settings.FRAMEWORK == "django.tasks":
    SUCCESSFUL = "SUCCESSFUL"
    InvalidTask = exceptions.InvalidTask
    InvalidTaskBackend = exceptions.InvalidTaskBackend
else:
    SUCCESSFUL = "SUCCEEDED"
    InvalidTask = exceptions.InvalidTaskError
    InvalidTaskBackend = exceptions.InvalidTaskBackendError
