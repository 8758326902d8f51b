"""Clients with slow requests, which Rollcall must not take for stuck ones. README.md explains what they print.

    slow.py http|redis|psycopg IP:PORT VICTIM

VICTIM is the server that is going to hang. Each client reconnects until it reaches another one. If VICTIM is POD/PID, that
is another process of the same pod. The client prints that first answer, and then repeats its request until it fails.
"""

import sys
import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from functools import partial
from http.client import HTTPConnection

from clients import describe, note, post

SLOW_SECONDS = 20

# A session is the answers on one connection. The first comes at once, and the others are slow.
Session = Generator[str, None, None]


def trickle() -> Iterator[bytes]:
    for _ in range(SLOW_SECONDS):
        yield bytes(1024)
        time.sleep(1)
    yield b"end"


def http_session(path: str, body: Callable[[], bytes | Iterator[bytes]], host: str, port: int) -> Session:
    with closing(HTTPConnection(host, port)) as connection:
        yield post(connection, "/work", b"order")
        while True:
            yield post(connection, path, body())


def redis_session(host: str, port: int) -> Session:
    import redis

    client = redis.Redis(host, port)
    try:
        name = client.config_get("dbfilename")["dbfilename"]
        while True:
            yield name
            client.xread({"silent": "$"}, block=SLOW_SECONDS * 1000)
    finally:
        client.connection_pool.disconnect()


def psycopg_session(host: str, port: int) -> Session:
    import psycopg

    with closing(psycopg.connect(host=host, port=port, user="postgres", autocommit=True)) as connection:
        name = connection.execute("SHOW cluster_name").fetchall()[0][0]
        while True:
            yield name
            connection.execute("SELECT pg_sleep(%s)", [SLOW_SECONDS])


SESSIONS: dict[str, list[Callable[[str, int], Session]]] = {
    "http": [
        partial(http_session, "/work", trickle),
        partial(http_session, "/unread", lambda: bytes(1 << 20)),
        partial(http_session, "/poll", lambda: b""),
    ],
    "redis": [redis_session],
    "psycopg": [psycopg_session],
}


def is_beside(victim: str, server: str) -> bool:
    pod, slash, _ = victim.partition("/")
    return server != victim and (not slash or server.startswith(pod + slash))


def run(client: int, connect: Callable[[], Session], victim: str) -> None:
    note(client, "asks")
    try:
        while not is_beside(victim, answer := next(session := connect())):
            session.close()
        while True:
            note(client, f"gets {answer}")
            note(client, "asks")
            answer = next(session)
    except Exception as error:  # The case reports whatever the library raises.
        note(client, describe(error))


def main(library: str, address: str, victim: str) -> None:
    host, _, port = address.rpartition(":")
    threads = [
        threading.Thread(target=run, args=(client, partial(session, host, int(port)), victim))
        for client, session in enumerate(SESSIONS[library])
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
