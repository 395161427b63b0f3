"""A Celery broker on workmanager: set CELERY_BROKER_URL=workmanager.celery://.

Celery's own worker and pool run the tasks, and each task's outcome becomes its job's. /docs/celery is the manual.
"""

from celery import signals

from . import groups, internals, worker  # internals imports private, which checks the client's version
from .transport import Transport

__all__ = ["Transport"]

# A worker resolves its broker's URL, and so imports this package, before it sends the signal.
signals.worker_init.connect(worker.attach, weak=False)
internals.wrap_groups(groups.gather)
