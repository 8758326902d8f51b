"""Clients that use http.client, redis-py, psycopg or pymemcache at its default settings. README.md explains what they
print.

    clients.py http|redis|psycopg|memcached IP:PORT COUNT SECONDS-BETWEEN-REQUESTS
"""

import os
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator
from http.client import HTTPConnection

Question = Callable[[], str]


def post(connection: HTTPConnection, path: str, body: bytes | Iterator[bytes]) -> str:
    connection.request("POST", path, body)
    response = connection.getresponse()
    answer = response.read().decode()
    if response.status != 200:
        raise RuntimeError(f"the server answers {response.status}")
    return answer


def connect_http(host: str, port: int) -> Question:
    connection = HTTPConnection(host, port)
    return lambda: post(connection, "/work", b"order")


def connect_redis(host: str, port: int) -> Question:
    import redis

    client = redis.Redis(host, port)
    return lambda: str(client.config_get("dbfilename")["dbfilename"])


def connect_psycopg(host: str, port: int) -> Question:
    import psycopg

    connection = psycopg.connect(host=host, port=port, user="postgres", autocommit=True)
    return lambda: str(connection.execute("SHOW cluster_name").fetchall()[0][0])


def connect_memcached(host: str, port: int) -> Question:
    from pymemcache.client.base import Client

    client = Client((host, port))
    return lambda: str(client.get("pod").decode())


def describe(error: Exception) -> str:
    return f"fails {type(error).__name__}: {' '.join(str(error).split())}"


def note(client: int, event: str) -> None:
    # One write keeps the lines of the threads apart.
    os.write(sys.stdout.fileno(), f"{time.time() * 1000:.0f} {client} {event}\n".encode())


def run(client: int, connect: Callable[[str, int], Question], host: str, port: int, interval: float) -> None:
    ask: Question | None = None
    time.sleep(random.random())
    while True:
        note(client, "asks")
        try:
            ask = ask or connect(host, port)
            note(client, f"gets {ask()}")
        except Exception as error:  # The case reports whatever the library raises.
            ask = None
            note(client, describe(error))
        time.sleep(interval if ask else 0.1)


def main(library: str, address: str, count: str, interval: str) -> None:
    connect = {"http": connect_http, "redis": connect_redis, "psycopg": connect_psycopg, "memcached": connect_memcached}[library]
    host, _, port = address.rpartition(":")
    threads = [
        threading.Thread(target=run, args=(client, connect, host, int(port), float(interval))) for client in range(int(count))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
