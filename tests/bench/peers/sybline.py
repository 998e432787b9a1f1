"""Sybline with its Python client."""

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path
from urllib.parse import quote

import sybline
from sybline.tls.files import TlsFiles
from sybline.v1 import mq_pb2
from tests.bench.peers.brokers import MEMBERS, PREFETCH, Node, Program, Publisher
from tests.bench.peers.table import Kind
from tests.support import releases
from tests.support.channels import Trust
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster
from tests.support.engines import ENGINE, engine_settings

QUEUE_SIZE = 2_000_000_000


class SyblineMembers:
    """The cluster half of `Broker`: three members with their default settings, of this tree or of a commit."""

    user, password = ADMIN, ADMIN_PASSWORD
    entry_point = "-m sybline"

    def __init__(self, python: Path, commit: str | None = None, *, amqp: bool = False) -> None:
        self._amqp = amqp
        self._python = python
        self._commit = commit
        self._cluster: Cluster | None = None
        self._leader = ""
        self._leader_id = 0
        self._tls: TlsFiles | None = None

    async def start(self, directory: Path, tls: TlsFiles | None = None) -> None:
        self._tls = tls
        settings = {} if self._commit else engine_settings(ENGINE)
        if library := os.environ.get("LD_PRELOAD"):  # Members get no other variable of this process.
            settings["LD_PRELOAD"] = library
        if tls is not None:
            settings |= {"TLS_ENABLED": "true", "TLS_CLIENT_AUTH": "none", "TLS_CERT_DIR": str(tls.ca.parent)}
        trust = None if tls is None else Trust(tls.ca.read_bytes())
        self._cluster = Cluster(directory, members=MEMBERS, settings=settings, trust=trust, amqp=self._amqp)
        release = releases.installed(self._commit) if self._commit else None
        source, python = (release.source, release.python) if release else (ROOT, self._python)
        releases.write_program(directory / "sybline", source, python, f"{self.entry_point} ")
        for member in self._cluster.members.values():
            member.program = directory / "sybline"
        await self._cluster.start_and_wait()
        await self.members()

    def stop(self) -> None:
        if self._cluster is not None:
            self._cluster.close()

    def pids(self) -> list[int]:
        assert self._cluster is not None
        return [member.process.pid for member in self._cluster.members.values() if member.process]

    async def members(self) -> list[Node]:
        assert self._cluster is not None
        self._leader_id = await self._cluster.wait_leader()
        self._leader = self._cluster[self._leader_id].address
        ordered = sorted(self._cluster.members.values(), key=lambda member: member.id != self._leader_id)
        return [
            Node(f"127.0.0.1:{member.amqp_port}" if self._amqp else member.address, member.process.pid)
            for member in ordered
            if member.process
        ]

    async def client(self) -> Client:
        """Return a gRPC client with a session at the leader."""
        assert self._cluster is not None
        return await logged_in(self._leader, trust=self._cluster.trust)

    async def log_index(self) -> float | None:
        assert self._cluster is not None
        return (await self._cluster.metrics(self._leader_id))["sybline_raft_applied_index"]  # a follower may lag

    async def count_commits(self) -> float:
        """Return how often the leader has synced its log."""
        assert self._cluster is not None
        return (await self._cluster.metrics(self._leader_id))["sybline_log_fsync_seconds_count"]


class Sybline(SyblineMembers):
    """Sybline over gRPC. The clients are always this tree's."""

    protocol = "sybline"

    def __init__(self, python: Path, commit: str | None = None) -> None:
        super().__init__(python, commit)
        self.title = f"Sybline {commit}" if commit else "Sybline, gRPC"
        self.kind: Kind = "release" if commit else "ours"

    async def celery_url(self) -> str | None:
        return None

    async def address(self, queue: str) -> str:
        return f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{self._leader}"

    async def create_queue(self, queue: str) -> None:
        async with await self.client() as client:
            await client.create_queue(queue, size=QUEUE_SIZE)

    async def delete_queue(self, queue: str) -> None:
        async with await self.client() as client:
            await client.call("DeleteQueue", mq_pb2.DeleteQueueInfo(queueName=queue))

    @contextlib.asynccontextmanager
    async def connect(self, queue: str) -> AsyncIterator[Program]:
        async with sybline.connect(self._leader, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            yield SyblineProgram(broker, queue)

    @contextlib.asynccontextmanager
    async def connect_caller(self, queue: str) -> AsyncIterator[Publisher]:
        async with await self.client() as client:
            yield OriginalProgram(client, queue)


class OriginalProgram:
    """A program that uses the original API."""

    def __init__(self, client: Client, queue: str) -> None:
        self._client = client
        self._queue = queue

    async def publish(self, body: bytes) -> None:
        await self._client.publish(self._queue, body)


class SyblineProgram:
    """A program that uses `sybline.connect`."""

    def __init__(self, broker: sybline.Broker, queue: str) -> None:
        self._broker = broker
        self._queue = queue

    async def publish(self, body: bytes) -> None:
        await self._broker.publish(self._queue, body)

    async def publish_many(self, bodies: Iterable[bytes]) -> None:
        async with self._broker.publisher() as publisher:
            for body in bodies:
                await publisher.send(self._queue, body)

    async def consume(self, handle: Callable[[bytes], bool]) -> None:
        async with self._broker.consume(self._queue, prefetch=PREFETCH) as messages:  # its end stores all acks
            async for message in messages:
                async with message:
                    goes_on = handle(message.body)
                if not goes_on:
                    return
