"""What `contents.py` works with: calls to a release's members, and the questions that it notes for later."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import grpc

from sybline.v1 import streams_pb2
from tests.support.client import Client
from tests.support.cluster import Cluster
from tests.support.issuer import Issuer
from tests.support.stored_releases import Question
from tests.support.streams import Stream, receive, stream
from tests.support.waiting import HANG_S
from tests.upgrades.stored.calls import call


@dataclass
class Scene:
    """An administrator's session on a cluster of one release. All names that it creates begin with `prefix`."""

    cluster: Cluster
    client: Client
    version: int
    prefix: str
    issuer: Issuer  # The members trust it.
    until_killed: AsyncExitStack = field(default_factory=AsyncExitStack)
    reads: list[Question] = field(default_factory=list)
    changes: list[Question] = field(default_factory=list)

    def name(self, name: str) -> str:
        return f"{self.prefix}-{name}"

    def since(self, version: int, **fields: Any) -> dict[str, Any]:
        """Return the fields if the release has them. An earlier one would ignore them silently."""
        return fields if self.version >= version else {}

    async def do(self, method: str, metadata: Mapping[str, str] | None = None, /, **request: Any) -> Any:
        """Make a call that must succeed."""
        return await call(self.client, method, request, metadata or {})

    def read(self, method: str, metadata: Mapping[str, str] | None = None, /, **request: Any) -> None:
        """Note a question that changes nothing."""
        self.reads.append(Question(method, request, dict(metadata or {})))

    def change(self, method: str, metadata: Mapping[str, str] | None = None, /, **request: Any) -> None:
        """Note a question that changes the state."""
        self.changes.append(Question(method, request, dict(metadata or {})))

    def refusal(self, method: str, metadata: Mapping[str, str] | None = None, /, **request: Any) -> None:
        """Note a question that the release must refuse."""
        self.changes.append(Question(method, request, dict(metadata or {}), answer={"error": ""}))

    def show(self, queue: str, metadata: Mapping[str, str] | None = None) -> None:
        """Note the questions for a queue and its messages."""
        if self.version >= 2:
            self.read("Queues.GetQueue", metadata, name=queue)
            self.read("Queues.PeekMessages", metadata, name=queue, page_size=1_000)

    def deliver(self, queue: str, metadata: Mapping[str, str] | None = None) -> None:
        """Note the questions of `show`, and a fetch of all that the queue delivers."""
        self.show(queue, metadata)
        self.change("GetMessages", metadata, queueName=queue, amount=1_000)

    async def declare(self, name: str, *, dead_letters: bool = False, **options: Any) -> str:
        """Create a queue whose routing key is its name, and return that. This needs release 0.3.0."""
        queue = self.name(name)
        await self.do(
            "Queues.DeclareQueue", name=queue, routing_keys=[queue], options=options, dead_letters=dead_letters
        )
        return queue

    async def publish(self, key: str, body: str, headers: Mapping[str, str] | None = None, **options: Any) -> None:
        """Publish a message. This needs release 0.3.0."""
        await self.do("Messaging.PublishMessage", routing_key=key, body=body, headers={"texts": headers}, **options)

    async def log_in(self, user: str, password: str) -> dict[str, str]:
        """Return the metadata of a new session."""
        async with Client(self.client.address) as client:
            return dict(await client.login(user, password))

    @asynccontextmanager
    async def consuming(self, queue: str, messages: int = 1) -> AsyncIterator[tuple[Stream, dict[str, list[int]]]]:
        """Take messages, and yield the consumer and their ranges. At the end the consumer is lost."""
        async with stream(self.client, "Consume") as consumer:
            await consumer.write(streams_pb2.ConsumeRequest(queue=queue, credit=messages))
            ids, _ = await receive(consumer, messages)
            yield consumer, {"ids": ids, "counts": [1] * messages}

    async def settle(self, queue: str, verdict: str, *, marked: str = "", **more: Any) -> None:
        """Take a message, and report it as `done`, `returned` or `rejected`. Its id is also in the field `marked`."""
        async with self.consuming(queue) as (consumer, taken), asyncio.timeout(HANG_S):
            more |= {marked: taken["ids"]} if marked else {}
            await consumer.write(streams_pb2.ConsumeRequest(**{verdict: taken}, **more))
            await consumer.call.done_writing()
            await consumer.read_all()
            assert await consumer.call.code() is grpc.StatusCode.OK
