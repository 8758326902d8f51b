"""A Python application for gunicorn (wsgi) and uvicorn (asgi). README.md explains its answers and its faults.

The path /block/SECONDS blocks the worker, as a synchronous query does. These variables set what a request needs:

    WORK_MS    The CPU time of each request, in milliseconds.
    REDIS      The address of a Redis that each request asks.
    OWN_REDIS  The same, but only after the fault own-peer.
    LONG_POLL  The address of a Redis on which a thread waits in BLPOP.
    DATA       A file that each request reads after the fault thrash. It must be larger than the memory limit.
"""

import mmap
import os
import random
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import cache
from pathlib import Path
from typing import Any

DELAY_SECONDS = {"/poll": 20, "/unread": 15}
first_lock, second_lock = threading.Lock(), threading.Lock()


@cache
def connect(variable: str) -> Any:
    import redis

    return redis.Redis(os.environ[variable], 8080)


@cache
def data() -> mmap.mmap:
    with open(os.environ["DATA"], "rb") as file:
        # Pages that are cached already don't count toward the pod's limit.
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)


def planted_fault() -> str:
    try:
        return Path(os.environ["FAULTS"], socket.gethostname()).read_text()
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


def work(path: str) -> bytes:
    if path.startswith("/block/"):
        time.sleep(float(path.removeprefix("/block/")))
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
    return f"{socket.gethostname()}/{os.getpid()}".encode()


def wsgi(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    time.sleep(DELAY_SECONDS.get(environ["PATH_INFO"], 0))
    environ["wsgi.input"].read()  # The kernel resets a connection that is closed with unread data.
    answer = work(environ["PATH_INFO"])
    is_draining = environ["PATH_INFO"] == "/" and planted_fault() == "draining"
    status = "503 Service Unavailable" if is_draining else "200 OK"
    start_response(status, [("Content-Type", "text/plain"), ("Content-Length", str(len(answer)))])
    return [answer]


async def asgi(scope: dict[str, Any], receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]) -> None:
    while (await receive()).get("more_body"):
        pass
    answer = work(scope["path"])
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": answer})


if "LONG_POLL" in os.environ:
    threading.Thread(target=lambda: connect("LONG_POLL").blpop(["jobs"]), daemon=True).start()
