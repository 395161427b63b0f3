"""A worker with two slots, which appends a line to the file $RUNS for each attempt. It returns the input."""

import os

import workmanager


def handle(job: workmanager.Attempt) -> bytes:
    with open(os.environ["RUNS"], "ab", buffering=0) as runs:
        runs.write(job.input.strip() + b"\n")
    return job.input


workmanager.Client().work("x", handle, concurrency=2)
