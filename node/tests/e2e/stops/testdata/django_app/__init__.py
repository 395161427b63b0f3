"""A Django application, which is also its project's settings."""

INSTALLED_APPS = ["workmanager_django", "django_app"]
TASKS = {"default": {"BACKEND": "workmanager_django.Backend", "OPTIONS": {"retries": 2}}}
