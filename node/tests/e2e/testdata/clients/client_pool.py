"""A worker whose handler uses a process pool. The arguments are its kind, the start method and how it starts."""

import asyncio
import multiprocessing
import signal
import sys
from concurrent.futures import ProcessPoolExecutor

import workmanager

kind, method, start = sys.argv[1:]
context = multiprocessing.get_context(method)
workmanager._LEASE_POLL = 0.05  # a stop waits for it


def handle(job):
    with ProcessPoolExecutor(1, context) as pool:
        return pool.submit(abs, -7).result()


def work():
    workmanager.Client().work(kind, handle)


if start == "unguarded":
    work()
elif start == "unguarded-async":
    asyncio.run(workmanager.Client().work_async(kind, handle))
elif __name__ == "__main__":
    if start == "child":
        child = context.Process(target=work)
        signal.signal(signal.SIGTERM, lambda *_: child.terminate())
        child.start()
        child.join()
    else:
        work()
