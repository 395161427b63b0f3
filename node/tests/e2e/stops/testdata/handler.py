"""usage: handler.py GRACE"""

import sys

import remote
import workmanager


def handle(job: workmanager.Attempt) -> str:
    def obey() -> str:
        return remote.obey(job.text(), job.cancelled)

    return job.step("obey", obey) if job.text().startswith("step ") else obey()


workmanager.Client().work("job", handle, concurrency=3, shutdown_timeout=sys.argv[1])
