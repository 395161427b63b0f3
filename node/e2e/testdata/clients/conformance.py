"""The Python program of the conformance suite. service_conformance_test.go describes its commands."""

import datetime
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import workmanager


class RequestError(Exception):
    authorization = "Bearer " + "hunter" + "2"


class UnprintableError(Exception):
    def __str__(self):
        raise ValueError


ERRORS = {
    "plain": lambda: ValueError("bad input"),
    "empty": lambda: ValueError(""),
    "long": lambda: ValueError("bad input\0\udcff\n" + "ż" * 1_000_000),
    "request": lambda: RequestError("bad input"),
    "unprintable": UnprintableError,
    "exit": SystemExit,
    "permanent": lambda: workmanager.Permanent("no such user"),
    "retry": lambda: workmanager.Retry("busy", after=3600),
    "snooze": lambda: workmanager.Snooze(3600),
}


def handle(job):
    os.write(1, f"started {job.id} {job.kind}\n".encode())
    action, argument = job.args
    if action == "raise":
        raise ERRORS[argument]()
    if action == "unencodable":
        return {"sent": datetime.datetime.now(datetime.timezone.utc)}
    if action == "hang":
        time.sleep(3600)
    if action == "await":
        job.progress(0.4)
        while not os.path.exists(argument) and not job.cancelled.wait(0.02):
            pass
    return job.input


def submit(n):
    try:
        return queue.submit("a", f"{n:08}" * 1000, key=f"key{n}", priority=99 if n == 7 else 0)["id"]
    except workmanager.Error:
        return "refused"


queue = workmanager.Client()
command, count = sys.argv[1], int(sys.argv[2])
if command == "work":
    queue.work({"a": handle, "b": handle}, concurrency=count)
else:
    with ThreadPoolExecutor(count) as pool:
        sys.stdout.write(" ".join(pool.map(submit, range(count))))
