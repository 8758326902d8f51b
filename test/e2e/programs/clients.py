"""Clients that use redis-py or psycopg at its default settings. They print the lines that service.ParseRequests reads.

    clients.py redis|psycopg IP:PORT COUNT
"""

import os
import random
import sys
import threading
import time
from collections.abc import Callable

Question = Callable[[], str]


def connect_redis(host: str, port: int) -> Question:
    import redis

    client = redis.Redis(host, port)
    return lambda: f"{client.config_get('dbfilename')['dbfilename']} {client.client_id()}"


def connect_psycopg(host: str, port: int) -> Question:
    import psycopg

    connection = psycopg.connect(host=host, port=port, user="postgres", autocommit=True)
    query = "SELECT current_setting('cluster_name') || ' ' || pg_backend_pid()"
    return lambda: str(connection.execute(query).fetchall()[0][0])


def run(client: int, connect: Callable[[str, int], Question], host: str, port: int) -> None:
    ask: Question | None = None
    time.sleep(random.random())
    while True:
        start = time.time()
        try:
            ask = ask or connect(host, port)
            result = ask()
        except Exception as error:  # The test reports whatever the library raises.
            ask, result = None, f"!{type(error).__name__}: {' '.join(str(error).split())}"
        # One write keeps the lines of the threads apart.
        os.write(sys.stdout.fileno(), f"{client} {start * 1000:.0f} {time.time() * 1000:.0f} {result}\n".encode())
        time.sleep(1 if ask else 0.1)


def main(library: str, address: str, count: str) -> None:
    connect = {"redis": connect_redis, "psycopg": connect_psycopg}[library]
    host, _, port = address.rpartition(":")
    threads = [threading.Thread(target=run, args=(client, connect, host, int(port))) for client in range(int(count))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
