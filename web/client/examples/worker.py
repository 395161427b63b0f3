"""python3 worker.py KIND PROGRAM [ARGUMENT...] runs PROGRAM for each KIND job, over plain HTTP.

The program gets the job's arguments after its own, reads the input on stdin and writes the output
to stdout. WORKMANAGER_NODE has the nodes' URLs, separated by commas. For nodes with keys,
WORKMANAGER_TOKEN has your token or @FILE, and WORKMANAGER_CA the path of ca.crt.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections import deque
from http.client import HTTPException, HTTPMessage
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

LEASE = "10s"
RENEWAL_SECONDS = 3  # the interval and the timeout, so that the other node is reached before the lease expires

nodes = deque(os.environ.get("WORKMANAGER_NODE", "http://127.0.0.1:5000").split(","))
tls = ssl.create_default_context(cafile=os.environ.get("WORKMANAGER_CA"))
token = os.environ.get("WORKMANAGER_TOKEN", "")
if token.startswith("@"):
    token = Path(token[1:]).read_text().strip()


def call(method: str, path: str, body: bytes | None = None, timeout: float = 30) -> tuple[HTTPMessage, bytes]:
    """Send a request, and repeat it at the other node after each temporary failure."""
    headers = {"Content-Type": "application/octet-stream"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    while True:
        request = Request(nodes[0].rstrip("/") + path, body, headers, method=method)
        try:
            with urlopen(request, timeout=timeout, context=tls) as response:
                return response.headers, response.read()
        except (OSError, HTTPException) as error:
            if isinstance(error, HTTPError) and error.code < 500 and error.code not in (408, 429):
                raise
            print(f"{nodes[0]}: {error}", file=sys.stderr)
        nodes.rotate()
        time.sleep(1)


def run_job(lease: str, data: bytes) -> None:
    """Run the program, renew the lease meanwhile, and report the outcome."""
    _, job = call("GET", lease, timeout=RENEWAL_SECONDS)
    args = json.loads(job)["action"].get("args", [])
    command = [arg if isinstance(arg, str) else base64.b64decode(arg["base64"]) for arg in sys.argv[2:] + args]
    with tempfile.TemporaryFile() as stdin:
        stdin.write(data)
        stdin.seek(0)
        # In its own session, the program can be killed together with its children.
        process = subprocess.Popen(
            command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True
        )
    try:
        while True:
            try:
                stdout, stderr = process.communicate(timeout=RENEWAL_SECONDS)
                break
            except subprocess.TimeoutExpired:
                call("POST", f"{lease}?lease={LEASE}", timeout=RENEWAL_SECONDS)
    except BaseException:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        raise
    if process.returncode == 0:
        call("PUT", lease, stdout)
    else:
        call("DELETE", f"{lease}?reason=exit+{process.returncode}", stderr[-65536:])


def work(kind: str) -> None:
    while True:
        headers, data = call("POST", f"/v1/work/{quote(kind)}?wait=20s&lease={LEASE}")
        if "Workmanager-Lease" not in headers:  # 204: no job arrived
            continue
        lease = "/v1/leases/" + headers["Workmanager-Lease"]
        try:
            run_job(lease, data)
        except HTTPError as error:  # usually 410: the job was cancelled, or another worker has it
            print(f"job {headers['Workmanager-Job']}: {error}", file=sys.stderr)
        except KeyboardInterrupt:
            signal.alarm(10)  # exit even if no node responds
            with contextlib.suppress(HTTPError):
                call("DELETE", f"{lease}?back=true", timeout=RENEWAL_SECONDS)
            return


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with contextlib.suppress(KeyboardInterrupt):
            work(sys.argv[1])
    except HTTPError as refusal:
        sys.exit(f"{refusal}: {refusal.read().decode(errors='replace')}")
