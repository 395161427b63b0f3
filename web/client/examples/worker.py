"""python3 worker.py KIND PROGRAM [ARGUMENT...] runs PROGRAM for each KIND job, with the input on stdin
and the output on stdout. WORKMANAGER_NODE is the node's URL, WORKMANAGER_TOKEN your token, if any."""
import http.client, os, signal, subprocess, sys, threading, time, urllib.request

def call(method, path, body=None):
    """Sends a request and retries while the node is down. Every request here is safe to repeat."""
    url = os.environ.get("WORKMANAGER_NODE", "http://127.0.0.1:5000") + path
    request = urllib.request.Request(url, body, method=method)
    request.add_header("Authorization", "Bearer " + os.environ.get("WORKMANAGER_TOKEN", "none"))
    while True:
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return response.status, response.headers.get("Workmanager-Lease"), response.read()
        except (OSError, http.client.HTTPException) as error:
            if getattr(error, "code", 500) < 429:  # a permanent error
                return error.code, None, error.read()
            time.sleep(1)

def renew():
    while True:
        time.sleep(3)
        if lease:
            call("POST", f"/v1/leases/{lease}?lease=10s")

for name in signal.SIGINT, signal.SIGTERM:  # both, since "&" in a script ignores SIGINT
    signal.signal(name, signal.default_int_handler)
threading.Thread(target=renew, daemon=True).start()
try:
    while True:
        lease = None
        status, lease, data = call("POST", f"/v1/work/{sys.argv[1]}?wait=50s&lease=10s")
        if lease:
            run = subprocess.run(sys.argv[2:], input=data, capture_output=True)
            if run.returncode or call("PUT", f"/v1/leases/{lease}", run.stdout)[0] != 200:
                call("DELETE", f"/v1/leases/{lease}?reason=no+output,+exit+{run.returncode}", run.stderr)
        elif status != 204:
            sys.exit(data.decode())
except KeyboardInterrupt:
    if lease:
        call("DELETE", f"/v1/leases/{lease}?back=true")
