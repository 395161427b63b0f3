"""python3 worker.py KIND PROGRAM [ARGUMENT...] runs PROGRAM for each KIND job.

The program gets the job's arguments after its own, reads the input on stdin and writes the output
to stdout. WORKMANAGER_NODE has the nodes' URLs, and WORKMANAGER_TOKEN your token, if any.
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

# In your own project, put workmanager.py next to the worker instead.
sys.path.append(str(Path(__file__).resolve().parent.parent.parent / "clients"))

import workmanager


def run_program(job: workmanager.Attempt) -> bytes:
    command = sys.argv[2:] + job.args
    with tempfile.TemporaryFile() as stdin:
        stdin.write(job.input)
        stdin.seek(0)
        # In its own session, the program can be killed together with its children.
        process = subprocess.Popen(
            command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True
        )
    while True:
        try:
            stdout, stderr = process.communicate(timeout=0.1)
            break
        except subprocess.TimeoutExpired:
            if job.cancelled.is_set():
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
    if process.returncode != 0:
        raise RuntimeError(f"exit {process.returncode}: {stderr[-900:].decode(errors='replace')}")
    return stdout


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    try:
        workmanager.Client().work(sys.argv[1], run_program, lease=10, shutdown_timeout=0)
    except workmanager.Error as error:
        sys.exit(str(error))
