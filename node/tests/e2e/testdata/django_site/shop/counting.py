"""A task that appends a line to the file $RUNS for each attempt."""

import os

from .framework import task


@task
def count(text: str) -> None:
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(text.strip() + "\n")
