"""A server and clients that use grpcio at its default settings. README.md explains the faults, and what they print.

    grpc_peer.py serve
    grpc_peer.py ask IP:PORT COUNT SECONDS-BETWEEN-REQUESTS DEADLINE

Each call takes the server $WORK_SECONDS. With the fault `locked`, calls wait for ever, and the health check passes.
"""

import asyncio
import os
import random
import socket
import sys
import time
from pathlib import Path

import grpc

SERVICE, HEALTH_SERVICE = "rollcall.e2e.Web", "grpc.health.v1.Health"
# These are encoded messages of Protocol Buffers: a HealthCheckResponse, and the start of a short StringValue.
SERVING, STRING_TAG = b"\x08\x01", b"\x0a"


async def serve() -> None:
    name = socket.gethostname()
    fault_file = Path(os.environ["FAULTS"], name)

    async def work(_request: bytes, _context: object) -> bytes:
        if fault_file.exists() and fault_file.read_text() == "locked":
            await asyncio.Event().wait()
        await asyncio.sleep(float(os.environ.get("WORK_SECONDS", "0")))
        return STRING_TAG + bytes([len(name)]) + name.encode()

    async def check(_request: bytes, _context: object) -> bytes:
        return SERVING

    server = grpc.aio.server(
        handlers=[
            grpc.method_handlers_generic_handler(SERVICE, {"Work": grpc.unary_unary_rpc_method_handler(work)}),
            grpc.method_handlers_generic_handler(HEALTH_SERVICE, {"Check": grpc.unary_unary_rpc_method_handler(check)}),
        ]
    )
    server.add_insecure_port("0.0.0.0:8080")
    await server.start()
    await server.wait_for_termination()


def note(client: int, event: str) -> None:
    print(f"{time.time() * 1000:.0f} {client} {event}", flush=True)


async def ask(client: int, address: str, interval: float, deadline: float) -> None:
    # Channels with the same address would otherwise share one connection.
    channel = grpc.aio.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)])
    work = channel.unary_unary(f"/{SERVICE}/Work")
    while True:
        await asyncio.sleep(interval * random.uniform(0.5, 1.5))
        note(client, "asks")
        try:
            answer = await work(b"", timeout=deadline or None)
            note(client, f"gets {answer[2:].decode()}")
        except grpc.aio.AioRpcError as error:
            note(client, f"fails {error.code().name}")


async def ask_all(address: str, count: str, interval: str, deadline: str) -> None:
    await asyncio.gather(*(ask(client, address, float(interval), float(deadline)) for client in range(int(count))))


if __name__ == "__main__":
    asyncio.run(serve() if sys.argv[1] == "serve" else ask_all(*sys.argv[2:]))
