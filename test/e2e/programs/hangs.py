"""A WSGI application for TestHangCauses. Each answer is the name of its pod, and the client's port.

These variables set what a request needs:

    FAULT_DIR  A file in it with the pod's name plants a fault: spin, deadlock, thrash or own-peer.
    WORK_MS    The CPU time of each request, in milliseconds.
    DATA       A file that each request reads after the fault thrash. It must be larger than the memory limit.
    REDIS      IP:PORT of a Redis that each request asks.
    OWN_REDIS  The same, but only after the fault own-peer.
    LONG_POLL  IP:PORT of a Redis on which a thread waits in BLPOP.
"""

import mmap
import os
import random
import socket
import threading
import time
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from typing import Any

import redis

first_lock, second_lock = threading.Lock(), threading.Lock()


@cache
def connect(variable: str) -> redis.Redis:
    host, _, port = os.environ[variable].rpartition(":")
    return redis.Redis(host, int(port))


@cache
def data() -> mmap.mmap:
    with open(os.environ["DATA"], "rb") as file:
        # Pages that are cached already don't count toward the pod's limit.
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        mapped = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    return mapped


def planted_fault() -> str:
    try:
        return Path(os.environ["FAULT_DIR"], socket.gethostname()).read_text()
    except FileNotFoundError:
        return ""


def compute(seconds: float) -> None:
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass


def deadlock() -> None:
    def lock_in_reverse() -> None:
        with second_lock, first_lock:
            pass

    with first_lock:
        threading.Thread(target=lock_in_reverse).start()
        time.sleep(0.05)
        with second_lock:
            pass


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    environ["wsgi.input"].read()
    match planted_fault():
        case "spin":
            compute(float("inf"))
        case "deadlock":
            deadlock()
        case "thrash":
            sum(data()[random.randrange(len(data()))] for _ in range(100_000))
        case "own-peer":
            connect("OWN_REDIS").incr("requests")
    if "REDIS" in os.environ:
        connect("REDIS").incr("requests")
    compute(float(os.environ.get("WORK_MS", 0)) / 1000)
    answer = f"{socket.gethostname()} {environ['REMOTE_PORT']}".encode()
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(answer)))])
    return [answer]


if "LONG_POLL" in os.environ:
    threading.Thread(target=lambda: connect("LONG_POLL").blpop(["jobs"]), daemon=True).start()
