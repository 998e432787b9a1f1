"""The messages that fill the log's tail, the bodies, the job figures and the producers, and that cause compactions."""

import asyncio
import json
import secrets
from typing import Final

import sybline
from sybline import limits
from sybline.amqp_codec.sequences import PRODUCER_BYTES, SEQUENCE_HEADER, write_sequence
from tests.bench.plateau.clients import open_channel, send
from tests.bench.plateau.member import COPIES
from tests.support.cluster import Member

SENDERS: Final = 20  # A connection gets one new producer into each commit.
JOB_QUEUES: Final = ("jobs-0", "jobs-1")  # Together they reach JOB_NAMES_MAX.
CONSUMED: Final = (*JOB_QUEUES, "bulk", "events")
BULK_BYTES, BULK_BODY_BYTES = 96 * limits.MIB, 256 * limits.KIB


class Messages:
    """The publishers and consumers of one member."""

    def __init__(self, member: Member, broker: sybline.Broker) -> None:
        self._member, self._broker = member, broker

    async def declare(self) -> None:
        for name in JOB_QUEUES:
            await self._broker.create_queue(name, job_figures="always", job_history_ms="1m")
        for name in ("bulk", "kept", "scanned", "sent"):
            await self._broker.create_queue(name, job_figures="never")
        await self._broker.create_queue("events", queue_type="stream", retention_bytes=limits.MIB)
        keys = {JOB_QUEUES[0]: "single", "events": "single", "scanned": "single", "sent": "sender"}
        async with open_channel(self._member) as channel:
            for name, key in keys.items():
                await channel.call("queue.bind", queue=name, exchange="amq.topic", routing_key=key)

    async def consume(self, queue: str) -> None:
        async with self._broker.consume(queue, prefetch=50) as consumer:
            async for message in consumer:
                message.ack()

    async def _send_as_new_producers(self, count: int) -> None:
        async with open_channel(self._member) as channel:
            for _ in range(count):
                number = write_sequence(secrets.token_hex(PRODUCER_BYTES), 1)
                await send(channel, "sender", b"x", headers={SEQUENCE_HEADER: number})

    async def send_jobs(self, producers: int) -> None:
        await asyncio.gather(*(self._send_as_new_producers(producers // COPIES // SENDERS) for _ in range(SENDERS)))
        await self._broker.purge("sent")
        for queue in JOB_QUEUES:
            names = range(limits.JOB_NAMES_PER_QUEUE_MAX)
            await self._broker.publish_many(queue, [build_job(f"shop.tasks.task_{each}") for each in names])

    async def send_bulk(self) -> None:
        await self._broker.purge("kept")  # Its messages have kept cold files alive since the last round.
        for _ in range(BULK_BYTES // (8 * BULK_BODY_BYTES)):
            await self._broker.publish_many("bulk", [bytes(BULK_BODY_BYTES)] * 7)
            await self._broker.publish("kept", bytes(BULK_BODY_BYTES))

    async def send_singles(self, count: int) -> None:
        async with open_channel(self._member) as channel:
            for _ in range(count):
                await send(channel, "single", build_job("single"))
        assert await self._broker.count_jobs("scanned", job="single") == count
        await self._broker.purge("scanned")


def build_job(name: str) -> bytes:
    return json.dumps({"actor_name": name, "message_id": secrets.token_hex(16), "args": ["x" * 200]}).encode()
