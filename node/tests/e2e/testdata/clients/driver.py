"""The Python side of the tests of the clients. driver.mjs has the same commands."""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import workmanager


def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def handle(job):
    say("started", job.id)
    action, *rest = job.args or ["echo"]
    if action == "args":
        return rest
    if action == "crash":
        raise ValueError("bad input")
    if action == "permanent":
        raise workmanager.Permanent("no such user")
    if action == "retry":
        raise workmanager.Retry("busy", after=3600)
    if action == "snooze" and job.attempt <= 2:
        raise workmanager.Snooze(rest[0])
    if action == "await":  # until a file exists
        while not os.path.exists(rest[0]):
            if job.cancelled.wait(0.02):
                say("cancelled", job.id)
                return "partial"
    if action == "hang":
        time.sleep(3600)
    return job.input


def main(command, *args):
    queue = workmanager.Client()
    if command == "work":
        queue.work(args[0], handle, concurrency=4, lease=9, shutdown_timeout=float(args[1]))
    elif command == "submit":
        with open(args[1], "rb") as file:
            say(queue.submit(args[0], file.read(), **json.loads(args[2]))["id"])
    elif command == "values":
        for value in "żółć", {"data": "x", "n": [1]}, None:
            say(queue.output(queue.submit(args[0], value)).decode())
    elif command == "output":
        sys.stdout.buffer.write(queue.output(args[0], timeout=float(args[1])))
    elif command == "get":
        say(queue.get(args[0])["state"])
    elif command == "burst":  # concurrent reads, and then one more
        with ThreadPoolExecutor(int(args[1])) as pool:
            list(pool.map(queue.get, [args[0]] * int(args[1])))
        say(queue.get(args[0])["state"])
    elif command == "poll":
        while (state := queue.get(args[0])["state"]) != "completed":
            say(state)
            time.sleep(0.2)
        say("completed")
    elif command == "follow":
        for job, _ in queue.ended(args[0]):
            say(job["id"], job["state"])
    elif command == "cancel":
        say(queue.cancel(args[0])["state"])
    elif command == "ended":
        for job, cursor in queue.ended(args[0], after=args[1], follow=False):
            say(job["id"], job["state"], cursor)


try:
    main(*sys.argv[1:])
except (workmanager.Error, TimeoutError) as error:
    sys.exit(f"{type(error).__name__}: {error}")
