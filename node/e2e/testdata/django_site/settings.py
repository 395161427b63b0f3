"""The site that service_django_test.go copies to a temporary directory and tests there."""

import os

INSTALLED_APPS = ["workmanager_django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "TEST": {"NAME": "shop.db"}}}
TIME_ZONE = "Asia/Tokyo"


def backend(queues, **options):
    options["nodes"] = os.environ["WORKMANAGER_NODE"]
    return {"BACKEND": "workmanager_django.Backend", "QUEUES": queues, "OPTIONS": options}


TASKS = {
    "default": backend(["default", "mail"]),
    "any": backend([]),
    "retrying": backend(["default"], retries=2),
    "hurried": backend(["default"], timeout=2),
    "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"},
}
