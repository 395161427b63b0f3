"""Enqueues a task for each argument."""

import sys

import django

django.setup()

from django_app.tasks import job  # noqa: E402

for text in sys.argv[1:]:
    job.enqueue(text)
