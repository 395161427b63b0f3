"""A Celery application. As a script, it sends a task for each argument."""

import os
import sys
import threading

import remote
from celery import Celery

app = Celery("celery_app", broker="workmanager.celery://", backend=f"file://{os.getcwd()}")
app.conf.task_acks_late = os.environ["ACKS_LATE"] == "true"


@app.task(name="job")
def job(text: str) -> str:
    return remote.obey(text, threading.Event())


if __name__ == "__main__":
    for text in sys.argv[1:]:
        job.apply_async([text], task_id=text.split()[0])
