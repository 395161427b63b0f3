# usage: awsd.py SOCKET      serves calls of the AWS CLI from one process
#
# Loading the CLI takes a second and creating a client 40 ms, and the tests of
# scripts/setup.sh call it some thousand times. So both are done once, and calls are
# served one at a time, as a script makes them. A call is a line of JSON, a list of
# arguments; the answer is {"code", "out", "err"}.
import contextlib, functools, json, os, socket, sys, tempfile

import awscli.clidriver, awscli.paramfile

driver = awscli.clidriver.create_clidriver()
driver.session.create_client = functools.lru_cache(maxsize=None)(driver.session.create_client)
# Each call would register this handler once more, and so be slower than the last.
awscli.paramfile.register_uri_param_handler(driver.session)
driver.session.unregister("session-initialized", awscli.paramfile.register_uri_param_handler)

listener = socket.socket(socket.AF_UNIX)
listener.bind(sys.argv[1])
listener.listen(16)
print("ready", flush=True)


def call(argv):
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        os.dup2(out.fileno(), 1), os.dup2(err.fileno(), 2)
        try:
            code = driver.main(argv)
        except SystemExit as e:
            code = e.code if isinstance(e.code, int) else 255
        sys.stdout.flush(), sys.stderr.flush()
        out.seek(0), err.seek(0)
        return {"code": code or 0, "out": out.read().decode(errors="replace"), "err": err.read().decode(errors="replace")}


while True:
    conn, _ = listener.accept()
    with conn, conn.makefile("r") as r, contextlib.suppress(OSError, ValueError):  # the script was killed
        conn.sendall(json.dumps(call(json.loads(r.readline()))).encode())
