"""Encodes leased messages as frames, with the headers that RabbitMQ adds to redeliveries and dead letters."""

import json
from functools import lru_cache
from typing import Final

from sybline import limits
from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.context import Client
from sybline.amqp.streams import split_around_offset_header
from sybline.amqp.tags import DeliveryTags
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import CANCELS_QUEUE, LAST_ATTEMPT_HEADER, RECEIPT_HEADER, REDRIVEN_HEADER
from sybline.amqp_codec.fields import encode_short_string
from sybline.amqp_codec.frames import FRAME_HEAD, METHOD_FRAME, append_deliveries, append_message, content_frames
from sybline.amqp_codec.method_codec import IDS, encode_method
from sybline.amqp_codec.properties import GROUP_HEADER, NO_PROPERTIES, split_around_header
from sybline.delivery.rows import Row, Rows
from sybline.jobs.revocations import STORED_AT_HEADER, is_revocation_stream
from sybline.service.amqp_model.messages import (
    add_delivery_metadata,
    add_header,
    amqp_exchange_name,
    delivered_properties,
)
from sybline.service.wall_time import wall_time
from sybline.state_machine.cancelling.tables import CancelledLeases
from sybline.state_machine.metadata.header_values import is_amqp_header_set
from sybline.state_machine.queues.dead_lettering.deaths import Route

_DELIVER: Final = IDS[methods.BasicDeliver]
_GET_OK: Final = IDS[methods.BasicGetOk]
_RECEIPT_NAME: Final = encode_short_string(RECEIPT_HEADER)
_REPLY_SUCCESS: Final = 200
_COUNT_MAX: Final = (1 << 32) - 1


def encode_messages(client: Client, channel: int, tags: DeliveryTags, owner: AmqpConsumer, read: Rows) -> bytes:
    """Assign delivery tags, and encode the messages as basic.deliver frames, or as basic.get-ok for a basic.get."""
    if not owner.consumer.uses_leases:
        return _encode_for_reader(client, channel, tags, owner, read)
    head, tail = _DELIVER + owner.encoded_tag, b""
    if owner.consumer.is_poller:
        head, tail = _GET_OK, min(client.machine().ready_messages(owner.consumer.key) or 0, _COUNT_MAX).to_bytes(4)
    chunks: list[bytes | memoryview] = []
    frame_bytes_max, is_resumable = client.wire.frame_bytes_max, owner.consumer.is_resumable
    for row, properties, rest in _describe_rows(client, owner, read):
        first, count = row.position, row.count
        numbers = range(tags.last + 1, tags.last + 1 + count)
        tags.last += count
        if is_resumable:
            for at, tag in enumerate(numbers):
                marked = add_receipt(properties, client, owner.queue_number, first + at, row)
                body = row.bodies[at * row.size : (at + 1) * row.size]
                append_message(chunks, channel, head + tag.to_bytes(8) + rest + tail, marked, body, frame_bytes_max)
        else:
            append_deliveries(chunks, channel, (head, numbers, rest + tail), properties, row.bodies, frame_bytes_max)
        if owner.no_ack:
            owner.buffer_settlement("ack", first, count)
        else:
            for position, tag in enumerate(numbers, first):
                tags.unacked[tag] = owner, position
    return b"".join(chunks)


def _describe_rows(client: Client, owner: AmqpConsumer, read: Rows) -> list[tuple[Row, bytes, bytes]]:
    """Return each row with its properties, and with the fields of its method that follow the delivery tag."""
    sets, attempts = list(map(delivered_properties, read.headers)), client.machine().job_attempts(owner.consumer.key)
    described = []
    for row in read.rows:
        routing, earlier = row.routing, row.delivery.acquired_count - 1
        route, properties = (routing.exchange, routing.routing_key), sets[read.headers[row.headers]]
        if routing.group and not is_amqp_header_set(row.headers):
            properties = add_header(properties, GROUP_HEADER, routing.group)
        if attempts and row.delivery.failures + 1 >= attempts:
            properties = add_header(properties, LAST_ATTEMPT_HEADER, True)
        dead_letter_info = read.dead_letter_info.get(row.delivery.position)
        if dead_letter_info is None and row.delivery.position in read.dead_letter_info:
            properties = add_header(properties, REDRIVEN_HEADER, True)
        if dead_letter_info is not None or routing.priority or (earlier and owner.counts_deliveries):
            counted = earlier if owner.counts_deliveries else 0
            properties = add_delivery_metadata(
                properties, routing.priority, counted, dead_letter_info, route, wall_time(client.context.api_context)
            )
        route = (dead_letter_info is not None and dead_letter_info.route) or route
        described.append((row, properties, (b"\1" if earlier else b"\0") + _encode_route(route)))
    return described


def _encode_for_reader(client: Client, channel: int, tags: DeliveryTags, owner: AmqpConsumer, read: Rows) -> bytes:
    """Encode the messages of a stream. Readers that share rows differ only in their consumer and delivery tags."""
    key = channel, client.wire.frame_bytes_max, owner.counts_deliveries
    if read.encoded[0] != key:
        read.encoded = key, _encode_contents(client, channel, owner, read)
    head, chunks = _DELIVER + owner.encoded_tag, list[bytes | memoryview]()
    for offset, rest, content in read.encoded[1]:
        tags.last = tag = tags.last + 1
        tags.unacked[tag] = owner, offset
        chunks += FRAME_HEAD.pack(METHOD_FRAME, channel, len(head) + 8 + len(rest)), head, tag.to_bytes(8), rest
        chunks += content
    return b"".join(chunks)


def _encode_contents(
    client: Client, channel: int, owner: AmqpConsumer, read: Rows
) -> list[tuple[int, bytes, list[bytes | memoryview]]]:
    """Return the offset of each message of a stream, the end of its method, and its further frames."""
    is_dated, frame_bytes_max, contents = is_revocation_stream(owner.consumer.queue), client.wire.frame_bytes_max, []
    for row, described, rest in _describe_rows(client, owner, read):
        properties, size = described, row.size
        if is_dated:  # This bounds the date in the record.
            stored_ms = wall_time(client.context.api_context)(row.published_ms)
            properties = add_header(properties, STORED_AT_HEADER, str(stored_ms // 1000))
        before, after = split_around_offset_header(properties)
        for at in range(row.count):
            offset, body = row.position + at, row.bodies[at * size : (at + 1) * size]
            frames = content_frames(channel, before + offset.to_bytes(8) + after, body, frame_bytes_max)
            contents.append((offset, rest, frames))
    return contents


def add_receipt(properties: bytes, client: Client, queue_number: int, position: int, row: Row) -> bytes:
    """Add the header by which a worker recognizes a message (T-16). Another history repeats its id and log time."""
    term_id = client.machine().term_id(position // limits.BATCH_MESSAGES_MAX)
    receipt = b"%x-%x-%x:%d" % (queue_number, position, row.published_ms ^ term_id, row.delivery.acquired_count)
    before, after = split_around_header(properties, _RECEIPT_NAME, b"S" + len(receipt).to_bytes(4), len(receipt))
    return before + receipt + after


def encode_notice(client: Client, channel: int, notice: CancelledLeases) -> bytes:
    """Encode a notice of cancelled jobs. It names each by the start of its receipt."""
    number, chunks = client.machine().queue_number(notice.queue), list[bytes | memoryview]()
    body = {"by": notice.by, "terminate": notice.terminate, "messages": [f"{number:x}-{each:x}" for each in notice.ids]}
    method = encode_method(methods.BasicReturn(_REPLY_SUCCESS, "", CANCELS_QUEUE, ""))
    append_message(chunks, channel, method, NO_PROPERTIES, json.dumps(body).encode(), client.wire.frame_bytes_max)
    return b"".join(chunks)


@lru_cache(maxsize=1024)
def _encode_route(route: Route) -> bytes:
    return encode_short_string(amqp_exchange_name(route[0])) + encode_short_string(route[1])
