"""Encodes leased messages as frames, with the headers that RabbitMQ adds to redeliveries and dead letters."""

from functools import lru_cache
from typing import Final

from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.context import Client
from sybline.amqp.tags import DeliveryTags
from sybline.amqp_codec import methods
from sybline.amqp_codec.arguments import DELAY, delay_ms
from sybline.amqp_codec.fields import FieldTable, Timestamp, decode_table, encode_name, encode_table, split_table
from sybline.amqp_codec.frames import append_deliveries
from sybline.amqp_codec.method_codec import IDS
from sybline.amqp_codec.properties import join_properties, split_properties
from sybline.delivery.rows import Rows
from sybline.exchange_kinds import BY_QUEUE_NAME
from sybline.service.header_sets import read_properties
from sybline.service.wall_time import ToWall, wall_time
from sybline.state_machine.header_values import is_amqp_set
from sybline.state_machine.queues import deaths
from sybline.state_machine.queues.deaths import DeadLetterInfo, Route

_DELIVER: Final = IDS[methods.BasicDeliver]
_GET_OK: Final = IDS[methods.BasicGetOk]
_REASONS: Final = {deaths.DISCARDED: "rejected", deaths.OVERFLOW: "maxlen"}  # The others have RabbitMQ's names.
_DELAY_NAME: Final = encode_name(DELAY)
_COUNT_MAX: Final = (1 << 32) - 1


def encode_messages(client: Client, channel: int, tags: DeliveryTags, owner: AmqpConsumer, read: Rows) -> bytes:
    """Give each message a delivery tag, and return the frames. A poller's message is a basic.get-ok."""
    head, tail = _DELIVER + owner.encoded_tag, b""
    if owner.consumer.is_poller:
        head, tail = _GET_OK, min(client.machine().ready_messages(owner.consumer.key) or 0, _COUNT_MAX).to_bytes(4)
    chunks: list[bytes | memoryview] = []
    sets, frame_bytes_max = list(map(_delivered_properties, read.headers)), client.wire.frame_bytes_max
    for row in read.rows:
        first, count, label, earlier = row.position, row.count, row.label, row.delivery.acquired_count - 1
        route, properties = (label.exchange, label.routing_key), sets[read.headers[row.headers]]
        facts = read.facts.get(row.delivery.position)
        if facts is not None or label.priority or (earlier and owner.counts_deliveries):
            counted = earlier if owner.counts_deliveries else 0
            properties = _amend(properties, label.priority, counted, facts, route, wall_time(client.context.parts))
        rest = (b"\1" if earlier else b"\0") + _encode_route((facts is not None and facts.route) or route) + tail
        numbers = range(tags.last + 1, tags.last + 1 + count)
        tags.last += count
        append_deliveries(chunks, channel, (head, numbers, rest), properties, row.bodies, frame_bytes_max)
        if owner.no_ack:
            owner.note("ack", first, count)
        else:
            for tag in numbers:
                tags.unacked[tag] = owner, first + tag - numbers.start
    return b"".join(chunks)


def _delivered_properties(stored: bytes) -> bytes:
    """Negate a delay that has passed, as RabbitMQ's plugin does, so that a forwarded copy is not delayed again."""
    properties = read_properties(stored)
    if _DELAY_NAME not in stored or not is_amqp_set(stored):
        return properties
    values = split_properties(properties)
    if not (delay := delay_ms(decode_table(values.get("headers", b"")))):
        return properties
    entries = split_table(values["headers"]) | {DELAY: encode_table({DELAY: -delay})}
    return join_properties(values | {"headers": b"".join(entries.values())})


@lru_cache(maxsize=1024)
def _encode_route(route: Route) -> bytes:
    return encode_name(_shown(route[0])) + encode_name(route[1])


def _shown(exchange: str) -> str:
    return "" if exchange == BY_QUEUE_NAME else exchange


def _amend(
    properties: bytes, priority: int, deliveries: int, facts: DeadLetterInfo | None, published: Route, to_wall: ToWall
) -> bytes:
    """Add what the state knows of a message. Its own headers keep their encoding."""
    values = split_properties(properties)
    if priority:
        values["priority"] = bytes((priority,))
    added: FieldTable = {"x-delivery-count": deliveries} if deliveries else {}
    if facts is None and not added:
        return join_properties(values)
    entries = split_table(values.get("headers", b""))
    if facts is not None:
        added |= _describe_deaths(facts, published, values.pop("expiration", None), to_wall)
    entries |= {name: encode_table({name: value}) for name, value in added.items()}
    return join_properties(values | {"headers": b"".join(entries.values())})


def _describe_deaths(facts: DeadLetterInfo, published: Route, expiration: bytes | None, to_wall: ToWall) -> FieldTable:
    history = facts.history()
    tables: list[FieldTable] = [
        {
            "count": death.count,
            "reason": _REASONS.get(death.reason, death.reason),
            "queue": death.queue,
            "time": Timestamp(max(0, to_wall(death.at_ms)) // 1000),
            "exchange": _shown((death.route or published)[0]),
            "routing-keys": [(death.route or published)[1]],
        }
        for death in history
    ]
    # Only the first death follows the publish directly, wherever later ones have moved it in the history.
    first = next((table for table, death in reversed(list(zip(tables, history, strict=True))) if not death.route), None)
    first = first or tables[-1]
    if expiration is not None:
        first["original-expiration"] = expiration.decode()
    ends = (("first", first), ("last", tables[0]))
    summary = {f"x-{end}-death-{name}": table[name] for end, table in ends for name in ("queue", "reason", "exchange")}
    return {"x-death": tables, **summary}
