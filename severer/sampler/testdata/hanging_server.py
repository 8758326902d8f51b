"""A server that answers each line, until a line names a fault. It starts when its input closes.

    hanging_server.py single|threads [poll] [log]

Each request asks the peer. With poll, a thread keeps a long poll open. With log, each request is logged to a server.
"""

import mmap
import random
import socket
import sys
import threading
import time

PEER, SILENT_SERVER = ("10.9.0.3", 5432), ("10.9.0.3", 514)
sys.stdin.read()
listener = socket.create_server(("10.9.0.1", 8080))
log = socket.create_connection(SILENT_SERVER) if "log" in sys.argv else None
fault = b""
held_lock = threading.Lock()
held_lock.acquire()


def long_poll() -> None:
    with socket.create_connection(SILENT_SERVER) as server:
        server.sendall(b"watch\n")
        server.recv(1)


def serve(client: socket.socket) -> None:
    global fault
    with client, socket.create_connection(PEER) as peer:
        while line := client.recv(1000).strip():
            fault = fault or (b"" if line == b"ping" else line)
            if log:
                log.sendall(b"request\n")
            while fault == b"spin":
                pass
            if fault == b"deadlock":
                held_lock.acquire()
            if fault.startswith(b"/"):
                with open(fault, "rb") as file:
                    data = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
                while True:
                    data[random.randrange(len(data))]
            end = time.thread_time() + (0.1 if fault == b"work" else 0)
            while time.thread_time() < end:
                pass
            peer.sendall(b"hang\n" if fault == b"peer" else b"ping\n")
            client.sendall(peer.recv(1000))


if "poll" in sys.argv:
    threading.Thread(target=long_poll).start()
print("ready", flush=True)
while True:
    connection, _ = listener.accept()
    if "single" in sys.argv:
        serve(connection)
    else:
        threading.Thread(target=serve, args=(connection,)).start()
