"""The Python program of the conformance suite. service_conformance_test.go describes its commands."""

import asyncio
import contextlib
import ctypes
import os
import signal
import stat
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import workmanager


class RequestError(Exception):
    authorization = "Bearer " + "hunter" + "2"


class UnprintableError(Exception):
    def __str__(self):
        raise ValueError


class BaseExceptionGroup(Exception):
    """Like the backport for Python before 3.11, which the client knows by this name."""

    def __init__(self, exceptions):
        self.exceptions = exceptions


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
    "snooze kind": lambda: workmanager.Snooze(3600, scope="kind"),
    "snooze kind nonsense": lambda: workmanager.Snooze("soon", scope="kind"),
    "snooze text": lambda: workmanager.Snooze("1h0.5m"),
    "snooze in group": lambda: BaseExceptionGroup([workmanager.Snooze(0), workmanager.Snooze(3600)]),
    "snooze nonsense": lambda: workmanager.Snooze("soon"),
}


def fork(job, _):
    """Return the exit code of a child, which should lack the worker's socket and die of SIGTERM."""
    if (pid := os.fork()) == 0:
        with contextlib.suppress(OSError):
            if stat.S_ISSOCK(os.fstat(3).st_mode):
                sys.exit(3)
        signal.raise_signal(signal.SIGTERM)
        sys.exit(4)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def print_later(job, path):
    def run():
        while not os.path.exists(path):
            time.sleep(0.02)
        print("between jobs")

    threading.Thread(target=run, daemon=True).start()


def flood(job, _):
    for n in range(100_000):
        job.progress(n / 100_000)
    print("x" * 500_000, "the end", end="")


async def count_loops(job, seconds):
    loops.add(asyncio.get_running_loop())
    await asyncio.sleep(float(seconds))
    return len(loops)


async def call_back_from_thread(job, _):
    """Wait in a thread until the job is cancelled, and then use the event loop from there."""
    loop = asyncio.get_running_loop()

    def work():
        job.cancelled.wait()
        for _ in range(20):  # the handler has returned by the last of these
            asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result()

    await asyncio.to_thread(work)


def alarm(job, _):
    """Interrupt a sleep with a signal, which only the main thread can do."""
    signal.signal(signal.SIGALRM, lambda *_: sys.exit("interrupted"))
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.01)
        time.sleep(3600)
    except SystemExit as error:
        return str(error)


def emit(job, path):
    """Emit the input, and then crash or wait for a file, unless path is empty."""
    job.emit(job.text())
    if path == "crash":
        time.sleep(0.2)
        ctypes.string_at(0)
    while path and not os.path.exists(path):
        time.sleep(0.02)


loops = set()
leaked = []
stop = threading.Event()

# The actions of service_handlers_test.go.
ACTIONS = {
    "crash": lambda *_: ctypes.string_at(0),
    "block": lambda _, seconds: ctypes.PyDLL(None).sleep(int(seconds)),  # holds the GIL
    "shell": lambda _, script: subprocess.check_output(["sh", "-c", script], close_fds=False),
    "fork": fork,
    "alarm": alarm,
    "describe": lambda job, _: [job.name, job.attempt, job.timeout],
    "submit": lambda _, kind: queue.submit(kind)["id"],
    "print later": print_later,
    "flood": flood,
    "emit": emit,
    "leak": lambda *_: leaked.append(b"x" * (300 << 20)),
    "work": lambda *_: queue.work("c", handle),
    "stop": lambda *_: stop.set(),
    "count loops": count_loops,
    "call back from thread": call_back_from_thread,
    "sleep in thread": lambda _, seconds: asyncio.to_thread(time.sleep, float(seconds)),
}


def handle(job):
    os.write(1, f"started {job.id} {job.kind}\n".encode())
    action, argument = job.args
    if action in ACTIONS:
        return ACTIONS[action](job, argument)
    if action == "raise":
        raise ERRORS[argument]()
    if action == "unencodable":
        return {"sent": object()}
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
    print("starting", file=sys.stderr)
    queue.work({"a": handle, "b": handle}, concurrency=count, stop=stop)
elif command == "work_async":
    asyncio.run(queue.work_async({"a": handle, "b": handle}, concurrency=count, stop=stop))
else:
    with ThreadPoolExecutor(count) as pool:
        sys.stdout.write(" ".join(pool.map(submit, range(count))))
