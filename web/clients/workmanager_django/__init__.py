"""A backend and a worker for django.tasks. It needs Django 6. Every node serves its manual at /docs/django."""

from .backend import Backend

__all__ = ["Backend"]
