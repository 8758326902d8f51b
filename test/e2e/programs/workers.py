"""A WSGI application for TestStuck, with the paths and answers of workers.ts."""

import os
import socket
import time
from collections.abc import Callable, Iterable
from typing import Any

DELAY_SECONDS = {"/poll": 20, "/unread": 15}


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    time.sleep(DELAY_SECONDS.get(environ["PATH_INFO"], 0))
    environ["wsgi.input"].read()
    answer = f"{socket.gethostname()}/{os.getpid()} {environ['REMOTE_PORT']}".encode()
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(answer)))])
    return [answer]
