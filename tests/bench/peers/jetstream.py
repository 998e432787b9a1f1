"""NATS JetStream with nats-py: a stream of three replicas that drops what is acknowledged, as a queue does."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path

import nats
from nats.errors import Error as NatsError
from nats.js import JetStreamContext
from nats.js.api import AckPolicy, ConsumerConfig, RetentionPolicy, StorageType

from sybline.tls.files import TlsFiles
from tests.bench.peers.brokers import MEMBERS, PREFETCH, Node, Program
from tests.bench.peers.table import Kind
from tests.support.installing import NATS_SERVER
from tests.support.ports import free_port
from tests.support.processes import Processes, listens
from tests.support.waiting import wait_until

START_S = 60.0
CALL_S = 10.0
ACK_WAIT_S = 300.0
FIRST = "n1"
# The members route among themselves. Without `sync_interval` they sync their files every two minutes.
CONFIGURATION = """
server_name: "{name}"
listen: "127.0.0.1:{port}"
jetstream {{ store_dir: "{store}"{sync} }}
cluster {{ name: "bench", listen: "127.0.0.1:{peer_port}", routes: [{routes}]{peer_tls} }}
"""
PEER_TLS = ', tls {{ cert_file: "{0.certificate}", key_file: "{0.key}", ca_file: "{0.ca}" }}'


class JetStream:
    """Three servers; `syncs`: whether they fsync before each OK."""

    protocol = "jetstream"
    user = password = ""

    def __init__(self, server: Path, *, syncs: bool) -> None:
        self.title = f"JetStream {NATS_SERVER}, {'always' if syncs else 'default'}"
        self.kind: Kind = "peer" if syncs else "unsafe"
        self._server = server
        self._processes = Processes()
        self._subscribing = asyncio.Lock()  # the first subscription makes the consumer that all others share
        self._ports: dict[str, int] = {}  # by the server's name

    async def start(self, directory: Path, tls: TlsFiles | None = None) -> None:
        peer_ports = [free_port() for _ in range(MEMBERS)]
        for number, peer_port in enumerate(peer_ports, 1):
            name, port = f"n{number}", free_port()
            self._ports[name] = port
            configuration = CONFIGURATION.format(
                name=name,
                port=port,
                store=directory / name,
                sync=", sync_interval: always" if self.kind == "peer" else "",
                peer_port=peer_port,
                peer_tls="" if tls is None else PEER_TLS.format(tls),
                routes=", ".join(f'"nats://127.0.0.1:{each}"' for each in peer_ports),
            )
            if tls is not None:  # Each client chooses.
                configuration += (
                    f'tls {{ cert_file: "{tls.certificate}", key_file: "{tls.key}" }}\nallow_non_tls: true\n'
                )
            (directory / f"{name}.conf").write_text(configuration)
            self._processes.start([self._server, "-c", directory / f"{name}.conf"], directory / f"{name}.log")
        await wait_until(self._serves, what=f"{self.title} serves", deadline_s=START_S, poll_s=0.2)

    async def _serves(self) -> bool:
        """Return whether a stream of three replicas can be made, and reached through each server."""
        self._processes.check()
        if not all(map(listens, self._ports.values())):
            return False
        try:
            await self.create_queue("probe")
            for name in self._ports:
                async with self._context(self._url(name)) as context:
                    await context.publish("probe", b"")
            await self.delete_queue("probe")
        except NatsError, OSError:
            return False
        return True

    def stop(self) -> None:
        self._processes.stop()

    def pids(self) -> list[int]:
        return self._processes.pids()

    async def members(self) -> list[Node]:
        return [Node(f"127.0.0.1:{port}", pid) for port, pid in zip(self._ports.values(), self.pids(), strict=True)]

    async def log_index(self) -> float | None:
        return None

    async def celery_url(self) -> str | None:
        return None

    async def address(self, queue: str) -> str:
        async with self._context() as context:
            cluster = (await context.stream_info(queue)).cluster
        assert cluster is not None
        return self._url(cluster.leader or FIRST)

    async def create_queue(self, queue: str) -> None:
        async with self._context() as context:
            await context.add_stream(
                name=queue,
                subjects=[queue],
                num_replicas=MEMBERS,
                storage=StorageType.FILE,
                retention=RetentionPolicy.WORK_QUEUE,
            )

    async def delete_queue(self, queue: str) -> None:
        async with self._context() as context:
            await context.delete_stream(queue)

    def _url(self, name: str) -> str:
        return f"nats://127.0.0.1:{self._ports[name]}"

    @contextlib.asynccontextmanager
    async def _context(self, url: str = "") -> AsyncIterator[JetStreamContext]:
        connection = await nats.connect(url or self._url(FIRST), allow_reconnect=False, error_cb=_raised_anyway)
        try:
            yield connection.jetstream(timeout=CALL_S)
        finally:
            await connection.close()

    @contextlib.asynccontextmanager
    async def connect(self, queue: str) -> AsyncIterator[Program]:
        async with self._context(await self.address(queue)) as context:
            yield JetStreamProgram(context, queue, self._subscribing)

    connect_caller = connect


async def _raised_anyway(_: Exception) -> None:
    """Keep the client from printing errors that its calls raise as well."""


class JetStreamProgram:
    """A program that uses nats-py."""

    def __init__(self, context: JetStreamContext, queue: str, subscribing: asyncio.Lock) -> None:
        self._context = context
        self._subscribing = subscribing
        self._queue = queue

    async def publish(self, body: bytes) -> None:
        await self._context.publish(self._queue, body)

    async def publish_many(self, bodies: Iterable[bytes]) -> None:
        for body in bodies:  # the client bounds how many have no confirm yet
            await self._context.publish_async(self._queue, body)
        await self._context.publish_async_completed()

    async def consume(self, handle: Callable[[bytes], bool]) -> None:
        config = ConsumerConfig(ack_policy=AckPolicy.EXPLICIT, ack_wait=ACK_WAIT_S, max_ack_pending=PREFETCH)
        # The client's `fetch` waits until a batch is complete, so a subscription is faster at any rate.
        async with self._subscribing:
            messages = await self._context.subscribe(self._queue, queue="workers", manual_ack=True, config=config)
        async for message in messages.messages:
            if not handle(message.data):
                await message.ack_sync(CALL_S)  # the server takes acks in their order, so it has all then
                return
            await message.ack()
