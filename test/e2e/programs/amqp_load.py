"""amqp_load.py HOST SECONDS publishes to a quorum queue of RabbitMQ, and consumes from it. It fails if a client does."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pika
from pika.adapters.blocking_connection import BlockingChannel

QUEUE = "soak"
HOST, END = sys.argv[1], time.monotonic() + float(sys.argv[2])


def connect(heartbeat: int) -> BlockingChannel:
    return pika.BlockingConnection(pika.ConnectionParameters(HOST, heartbeat=heartbeat)).channel()


def declare_queue() -> None:
    channel = connect(heartbeat=0)
    channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
    channel.connection.close()


def publish(heartbeat: int, confirms: bool) -> None:
    channel = connect(heartbeat)
    if confirms:
        channel.confirm_delivery()
    while time.monotonic() < END:
        channel.basic_publish("", QUEUE, b"x" * 1000)
        channel.connection.sleep(0.3)
    channel.connection.close()


def consume(heartbeat: int) -> None:
    channel = connect(heartbeat)
    for _ in channel.consume(QUEUE, auto_ack=True, inactivity_timeout=1):
        if time.monotonic() > END:
            break
    channel.connection.close()


declare_queue()
with ThreadPoolExecutor(16) as pool:
    # Without heartbeats, a server with a memory alarm sends nothing at all.
    clients = [pool.submit(publish, heartbeat, confirms) for heartbeat in (0, 0, 60) for confirms in (False, True)]
    clients += [pool.submit(consume, heartbeat) for heartbeat in (0, 60)]
    for client in clients:
        client.result()
