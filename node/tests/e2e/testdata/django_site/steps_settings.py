"""The settings for shop/steps.py."""

from settings import *  # noqa: F403
from settings import INSTALLED_APPS, TASKS, backend

INSTALLED_APPS.append("shop.steps")  # imports its tasks
TASKS["impatient"] = backend(["default"], retry_for=0)
TASKS["on_commit"] = backend(["default"], enqueue_on_commit=True)
