"""The settings of the workers in shop/test_worker.py."""

from settings import *  # noqa: F403

WORKMANAGER_TASK_CONTEXT = "shop.monitored.task_context"
