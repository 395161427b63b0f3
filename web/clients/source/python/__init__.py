"""A client and a worker for workmanager. It needs Python 3.9 or later and only the standard library.

    queue = workmanager.Client()

    if __name__ == "__main__":
        job = queue.submit("greet", {"name": "Ann"})
        print(queue.output(job))

    # in another script
    if __name__ == "__main__":
        queue.work("greet", lambda job: "Hello, " + job.json()["name"], concurrency=4)

Every node serves this file at /clients/workmanager.py, and its manual at /docs/clients.
The logger "workmanager" gets warnings, and an error for each job that fails for good.
"""

from typing import TYPE_CHECKING

from .attempt import Attempt, Handler
from .client import Client
from .errors import Error, JobFailed, Permanent, Retry, Snooze, StepFailed, SubmitFailed, Unavailable
from .fake import FakeClient
from .models import Action, Counts, Filter, Job, Limit, Schedule, ScheduleSlot, Submission, TextUpdate

__version__ = "0.21.0"

__all__ = [
    "Action",
    "Attempt",
    "Client",
    "Counts",
    "Error",
    "FakeClient",
    "Filter",
    "Handler",
    "Job",
    "JobFailed",
    "Limit",
    "Permanent",
    "Retry",
    "Schedule",
    "ScheduleSlot",
    "Snooze",
    "StepFailed",
    "Submission",
    "SubmitFailed",
    "TextUpdate",
    "Unavailable",
]


if not TYPE_CHECKING:  # they would accept any misspelled name

    def __getattr__(name: str) -> object:
        """Return Celery's transport, which kombu looks up here for the URL workmanager.celery://."""
        if name != "celery":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        try:
            from workmanager_celery import Transport
        except ModuleNotFoundError as error:
            if error.name != "workmanager_celery":
                raise
            raise ImportError(
                "workmanager.celery:// needs the whole Python package, not only workmanager.py; "
                "run pip install './web/clients[celery]' in a checkout of workmanager"
            ) from error
        return Transport
