"""Clients spread over all members after a restart, because the age of connections is limited. No call fails for it."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

import grpc
import pytest

from sybline.v1 import mq_pb2, mq_pb2_grpc
from tests.support.client import Metadata, logged_in
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

AGE_S = 1.0
CLIENTS = 30
RENEWED = 300  # connections, at least
CHUNK_BYTES = 65_536


class Service:
    """A Service of Kubernetes: each new connection goes to the next member that is ready, and stays there."""

    def __init__(self, ports: dict[int, int]) -> None:
        self._ports = ports
        self.ready = set(ports)
        self.clients: Counter[int] = Counter()  # connected now, by member
        self.connections = 0
        self._turn = count()

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[str]:
        """Listen and yield the address."""
        async with await asyncio.start_server(self._forward, "127.0.0.1", 0) as server:
            yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def has_all_clients(self) -> bool:
        """Return whether all clients are connected."""
        return self.clients.total() >= CLIENTS

    async def is_balanced(self) -> bool:
        """Return whether connections were renewed often enough to judge, and every member has its share."""
        shares = [self.clients[member] for member in self._ports]
        return self.connections >= RENEWED and min(shares) >= CLIENTS // 6

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        ready = sorted(self.ready)
        member = ready[next(self._turn) % len(ready)]
        self.connections += 1
        self.clients[member] += 1
        try:
            back, forth = await asyncio.open_connection("127.0.0.1", self._ports[member])
            await asyncio.gather(_copy(reader, forth), _copy(back, writer))
        finally:
            self.clients[member] -= 1


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError):
        while chunk := await source.read(CHUNK_BYTES):
            target.write(chunk)
            await target.drain()
    target.close()


async def publish(address: str, metadata: Metadata, stop: asyncio.Event) -> int:
    """Publish over one channel with gRPC's defaults until the test says stop; return how often.

    Raises:
        grpc.RpcError: a call failed.
    """
    done = 0
    async with grpc.aio.insecure_channel(address, options=[("grpc.use_local_subchannel_pool", 1)]) as channel:
        stub = mq_pb2_grpc.MQEndpointsStub(channel)
        while not stop.is_set():
            await stub.SubmitMessage(mq_pb2.MessageInfo(routingKey="orders", data=b"x"), metadata=metadata, timeout=60)
            done += 1
    return done


async def test_max_connection_age_rebalances_clients_onto_a_restarted_member_without_errors(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"SYBLINE_GRPC__CONNECTION_AGE_S": str(AGE_S)}) as cluster:
        await cluster.start_and_wait()
        service = Service({member: cluster[member].grpc_port for member in cluster.members})
        async with await logged_in(cluster[1].address) as root, service.serving() as address:
            await root.create_queue("orders")
            service.ready.remove(3)  # while it was away, all clients went to the others
            stop = asyncio.Event()
            clients = [asyncio.create_task(publish(address, root.metadata, stop)) for _ in range(CLIENTS)]
            await wait_until(service.has_all_clients, what="all clients are connected")
            assert service.clients[3] == 0
            service.ready.add(3)
            await wait_until(service.is_balanced, what="clients are spread over all members")
            stop.set()
            published = await asyncio.gather(*clients)  # raises the errors of calls
            assert min(published) > 0
            assert len(await root.drain("orders")) == sum(published)
