"""A WSGI application for the harm suite. Each answer is the name of its pod, and /slow takes three seconds."""

import socket
import time
from collections.abc import Callable, Iterable
from typing import Any

SLOW_SECONDS = 3
NAME = socket.gethostname().encode()


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterable[bytes]:
    # The kernel resets a connection that is closed with unread data.
    environ["wsgi.input"].read()
    if environ["PATH_INFO"] == "/slow":
        time.sleep(SLOW_SECONDS)
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(NAME)))])
    return [NAME]
