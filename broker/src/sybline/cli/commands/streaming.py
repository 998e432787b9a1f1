"""Chooses how `sybline consume` reads. Priorities and exclusive or single-consumer queues need the streaming RPC."""

import argparse
import asyncio
from datetime import datetime
from typing import Final

from sybline.cli.commands import consuming, stream_reading
from sybline.cli.commands.publishing import BrokerWithDeadline, connected_broker
from sybline.cli.member_client import CallFailed, CommandFailed
from sybline.client.connections.access import Access
from sybline.client.consuming.message import Message
from sybline.util.text import format_count
from sybline.v1 import messaging_pb2, streams_pb2

_IDLE_S: Final = 0.25  # After this long without a message, the command checks whether the queue is empty.


async def consume(arguments: argparse.Namespace, access: Access) -> int:
    """Like `consuming.consume`, but use a streaming RPC if the queue or a priority needs one."""
    if arguments.start or arguments.reader or arguments.filter:
        return await stream_reading.consume(arguments, access)
    try:
        if arguments.priority is None:
            return await consuming.consume(arguments, access)
    except CallFailed as error:
        if error.reason == "NOT_FOR_STREAMS":
            text = f"{arguments.queue} is a stream: say where to start, with --from first, --from next or --reader NAME"
            raise CommandFailed(text) from error
        if error.reason != "FETCH_NOT_ALLOWED":
            raise
        if arguments.peek:
            raise CommandFailed(f"{error}; `sybline queues peek` shows its messages") from error
    async with connected_broker(access, arguments.timeout) as broker:
        await _consume_by_streaming_rpc(broker, arguments)
    return 0


async def _consume_by_streaming_rpc(broker: BrokerWithDeadline, arguments: argparse.Namespace) -> None:
    reader, printed = consuming.open_stdout("nothing was consumed"), 0
    async with broker.consume(arguments.queue, prefetch=1, priority=arguments.priority or 0) as consumer:
        while printed != arguments.count:
            if broker.remaining_s <= _IDLE_S:
                text = f"timed out after {format_count(printed, 'message')}"
                raise CommandFailed(f"{text}; another consumer may be the active one, or have priority")
            message = await consumer.receive(timeout=_IDLE_S)
            if message is not None:
                line = message.body if arguments.output == "body" else consuming.json_line(_as_fetched(message))
                try:
                    await asyncio.wait_for(consuming.print_body(reader, line), broker.remaining_s)
                except TimeoutError:
                    raise CommandFailed("timed out waiting for the reader of standard output") from None
                await message.ack()
                printed += 1
            elif arguments.count is None:
                queue = await broker.queue_info(arguments.queue, timeout=broker.remaining_s)
                if queue.ready == queue.blocked and not queue.leased:
                    return


def _as_fetched(message: Message) -> messaging_pb2.FetchedMessage:
    """Convert a pushed message to a FetchedMessage, so that `--output json` looks the same for all queues."""
    fetched = messaging_pb2.FetchedMessage(
        id=message.id.to_bytes(8),
        body=message.body,
        headers=streams_pb2.Headers(
            texts={name: value for name, value in message.headers.items() if isinstance(value, str)},
            data={name: value for name, value in message.headers.items() if isinstance(value, bytes)},
        ),
        routing_key=message.routing_key,
        exchange=message.exchange,
        priority=message.priority,
        group=message.group,
        published_ms=_unix_ms(message.published_at),
        failures=message.failures,
        deliveries=message.deliveries,
    )
    if (letter := message.dead_letter) is not None:
        shown = fetched.dead_letter
        shown.queue, shown.reason, shown.failures = letter.queue, letter.reason, letter.failures
        shown.first_failed_ms, shown.last_failed_ms = _unix_ms(letter.first_failed_at), _unix_ms(letter.last_failed_at)
        shown.deaths.extend(
            streams_pb2.Death(queue=each.queue, reason=each.reason, count=each.count, at_ms=_unix_ms(each.at))
            for each in letter.deaths
        )
    return fetched


def _unix_ms(at: datetime | None) -> int:
    return 0 if at is None else round(at.timestamp() * 1000)
