# Does what an application's start script and its handlers do on an instance.
set -eu
[ "$(id -u)" != 0 ]
[ ! -w /run/test ] # its mode is 777, but the file system is read-only
HOME=$(mktemp -d)
cd "$HOME"
python3 -m venv --without-pip --copies venv
venv/bin/python - <<'PYTHON'
import multiprocessing, socket

multiprocessing.Lock()  # needs /dev/shm
with socket.create_server(("127.0.0.1", 0)) as server:
    socket.create_connection(server.getsockname()).close()
PYTHON
[ "$(readlink /proc/self/ns/net)" = "$(cat /run/test/network)" ]
echo "RESULT $(whoami) $AWS_REGION $AWS_DEFAULT_REGION $(cat /run/workmanager-packages.log)"
