"""The handlers of service_application_test.go. A photo's name tells what becomes of it."""

import time
from urllib.request import urlopen

import workmanager

queue = workmanager.Client()


def thumbnail(job: workmanager.Attempt) -> bytes:
    if "damaged" in job.name:
        raise workmanager.Permanent(f"cannot decode {job.name}")

    queue.submit("publish", job.input, name=job.name, label=job.label)
    while "album" in job.name:  # it ignores its cancellation, and ends only by a refusal
        queue.submit("publish", job.input, name=job.name, label=job.label)
        time.sleep(0.05)
    return job.input + b" as a thumbnail"


def publish(job: workmanager.Attempt) -> bytes:
    if job.input.startswith(b"http://"):
        urlopen(job.text(), timeout=30).close()
    return job.input + b" in the gallery"


if __name__ == "__main__":
    queue.work({"thumbnail": thumbnail, "publish": publish})
