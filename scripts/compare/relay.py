"""Forwards TCP connections on loopback, and delays each request. Usage: relay.py PORT TARGET_PORT SECONDS"""

from __future__ import annotations

import contextlib
import socket
import sys
import threading
import time

from servers import HOST


def forward(source: socket.socket, target: socket.socket, delay: float) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            if delay:
                time.sleep(delay)
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)  # also ends the other direction


def main() -> None:
    port, target_port, delay = int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])
    with socket.create_server((HOST, port)) as listener:
        print("listening", flush=True)
        while True:
            client, _ = listener.accept()
            server = socket.create_connection((HOST, target_port))
            threading.Thread(target=forward, args=(client, server, delay), daemon=True).start()
            threading.Thread(target=forward, args=(server, client, 0), daemon=True).start()


if __name__ == "__main__":
    main()
