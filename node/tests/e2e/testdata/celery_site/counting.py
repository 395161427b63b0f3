"""An application whose task appends a line to the file $RUNS for each attempt."""

import os

from celery import Celery

app = Celery("counting", broker="workmanager.celery://")
app.conf.task_acks_late = "ACKS_LATE" in os.environ


@app.task
def count(text: str) -> None:
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(text.strip() + "\n")
