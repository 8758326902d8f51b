"""Clients of read replicas. They share pools of redis-py or psycopg_pool at their default settings, and print the lines
that service.ParseRequests reads. A request fails unless the server is a replica that follows its primary.

    pools.py redis|psycopg IP:PORT COUNT
"""

import sys
import threading

from clients import Question, run

CLIENTS_PER_POOL = 4


def open_redis_pool(host: str, port: int) -> Question:
    import redis

    client = redis.Redis(connection_pool=redis.ConnectionPool(host=host, port=port))

    def ask() -> str:
        commands = client.pipeline(transaction=False).config_get("dbfilename").client_id().info("replication")
        settings, connection, replication = commands.execute()
        if replication.get("master_link_status") != "up":
            raise RuntimeError("the server follows no primary")
        return f"{settings['dbfilename']} {connection}"

    return ask


def open_psycopg_pool(host: str, port: int) -> Question:
    from psycopg_pool import ConnectionPool

    pool = ConnectionPool(f"host={host} port={port} user=postgres")
    query = "SELECT current_setting('cluster_name'), pg_backend_pid() FROM pg_stat_wal_receiver WHERE status = 'streaming'"

    def ask() -> str:
        with pool.connection() as connection:
            row = connection.execute(query).fetchone()
        if row is None:
            raise RuntimeError("the server follows no primary")
        return f"{row[0]} {row[1]}"

    return ask


def main(library: str, address: str, count: str) -> None:
    open_pool = {"redis": open_redis_pool, "psycopg": open_psycopg_pool}[library]
    host, _, port = address.rpartition(":")
    pools = [open_pool(host, int(port)) for _ in range(0, int(count), CLIENTS_PER_POOL)]

    def use_pool(client: int) -> None:
        run(client, lambda _host, _port: pools[client // CLIENTS_PER_POOL], host, int(port))

    threads = [threading.Thread(target=use_pool, args=(client,)) for client in range(int(count))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
