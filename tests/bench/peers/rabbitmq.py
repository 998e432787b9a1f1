"""RabbitMQ with quorum queues."""

from pathlib import Path

import aio_pika
from aio_pika.exceptions import AMQPError

from sybline.tls.files import TlsFiles
from tests.bench.peers.amqp_clients import AmqpClients
from tests.bench.peers.brokers import MEMBERS, Node
from tests.bench.peers.table import Kind
from tests.support.installing import RABBITMQ
from tests.support.rabbitmq_nodes import RabbitMQNodes
from tests.support.waiting import wait_until

START_S = 120.0
CALL_S = 10.0


class RabbitMQ(AmqpClients):
    """Three nodes. They fsync before each OK by default."""

    title = f"RabbitMQ {RABBITMQ}"
    kind: Kind = "peer"
    user = password = "guest"

    def __init__(self, installed: Path) -> None:
        self._nodes = RabbitMQNodes(installed, MEMBERS)

    async def start(self, directory: Path, tls: TlsFiles | None = None) -> None:
        self._nodes.start_all(directory, tls)
        await wait_until(self._serves, what="RabbitMQ serves", deadline_s=START_S, poll_s=0.5)

    async def _serves(self) -> bool:
        """Return whether all nodes take clients and know each other."""
        if not self._nodes.all_listen():
            return False
        try:
            for port in self._nodes.ports:
                async with await aio_pika.connect(_url(port), timeout=CALL_S):
                    pass
            await self.create_queue("probe")
            await self.delete_queue("probe")
        except AMQPError, OSError:
            return False
        return True

    def stop(self) -> None:
        self._nodes.stop()

    def pids(self) -> list[int]:
        return self._nodes.pids()

    async def members(self) -> list[Node]:
        nodes = self.pids()[1:]  # epmd was started first
        ports = self._nodes.tls_ports or self._nodes.ports
        return [Node(f"127.0.0.1:{port}", pid) for port, pid in zip(ports, nodes, strict=True)]

    async def log_index(self) -> float | None:
        return None

    async def address(self, queue: str) -> str:
        return _url(self._nodes.tls_ports[0], "amqps") if self._nodes.tls_ports else self.url()

    def url(self) -> str:
        return _url(self._nodes.ports[0])  # a queue's leader is on the node where it was declared


def _url(port: int, scheme: str = "amqp") -> str:
    return f"{scheme}://guest:guest@127.0.0.1:{port}/"
