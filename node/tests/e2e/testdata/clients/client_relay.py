"""Runs one attempt of a job of the kind relay. Its last step fails with the outputs of its children."""

import threading

import workmanager

stop = threading.Event()


def relay(job):
    try:
        parts = job.run("parts", "part", ["text", "json", "bytes", "empty"])

        def report():
            raise ValueError(repr(parts))

        job.step("report", report)
    finally:
        stop.set()


workmanager.Client().work("relay", relay, stop=stop)
