"""Runs a Celery task on the broker of CELERY_BROKER_URL, without importing workmanager."""

from celery import Celery
from celery.contrib.testing.worker import start_worker

app = Celery(result_backend="cache+memory://")


@app.task
def upper(text: str) -> str:
    return text.upper()


with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
    result = upper.delay("hello").get(timeout=60)
print(result)
