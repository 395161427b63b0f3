"""A Django project's settings, with those of monitoring.md."""

from settings import *  # noqa: F403

INSTALLED_APPS = ["workmanager_django", "shop"]
TASKS = {
    "default": {"BACKEND": "workmanager_django.Backend", "OPTIONS": {"retries": 1}},
    "hurried": {"BACKEND": "workmanager_django.Backend", "OPTIONS": {"timeout": 3}},
}
