"""Redis, for Celery and dramatiq only: one node that keeps its tasks in memory and never fsyncs."""

from pathlib import Path

from sybline.tls.files import TlsFiles
from tests.bench.peers.brokers import Node
from tests.bench.peers.table import Kind
from tests.support.redis_server import RedisServer


class RedisNode:
    """The part of `Broker` that their scenarios use."""

    title = "Redis, one node without fsync"
    kind: Kind = "single"
    protocol = "redis"

    def __init__(self) -> None:
        self._server: RedisServer | None = None

    async def start(self, directory: Path, tls: TlsFiles | None = None) -> None:
        self._server = RedisServer(directory, tls=tls)
        self._server.start()

    def stop(self) -> None:
        if self._server is not None:
            self._server.stop()

    def pids(self) -> list[int]:
        assert self._server is not None
        return [self._server.pid]

    async def members(self) -> list[Node]:
        assert self._server is not None
        return [Node(f"127.0.0.1:{self._server.port}", self._server.pid)]

    async def celery_url(self) -> str:
        return f"redis://{(await self.members())[0].address}/0"
