"""usage: handler.py GRACE"""

import sys

import remote
import workmanager


def handle(job: workmanager.Attempt) -> str:
    return remote.obey(job.text(), job.cancelled)


workmanager.Client().work("job", handle, concurrency=3, shutdown_timeout=sys.argv[1])
