"""The service sybline.v1.Messaging: what streams publish and deliver, with one call per request. REST uses it."""

import hashlib
from collections.abc import Iterator, Sequence
from typing import Any, Final

from sybline import limits
from sybline.api.convert import MessageIds
from sybline.api.delivery_columns import show_dead_letter
from sybline.api.dispatch import Dispatcher, Method, Service
from sybline.api.fetching import Fetcher
from sybline.api.publishing import store_publish
from sybline.api.streams.publish_frame import read_frame
from sybline.delivery.columns import Columns
from sybline.delivery.consumer import LEASE_BYTES
from sybline.service.call import IDEMPOTENCY_KEY, Call
from sybline.service.error_mapping import rejection_error
from sybline.service.header_sets import read_header_set
from sybline.service.member import MemberServices
from sybline.service.validation import (
    check_idempotency_key,
    check_known_fields,
    check_queue_name,
    check_routing_key,
    invalid,
)
from sybline.service.wall_time import wall_time
from sybline.state_machine.commands import NO_MARKS, EnqueueFrame
from sybline.state_machine.replies import Delivery, PartlyEnqueued, Reason
from sybline.v1 import messaging_pb2 as pb
from sybline.v1 import streams_pb2

MESSAGING_SERVICE_NAME: Final = "sybline.v1.Messaging"


def build_messaging_service(services: MemberServices, dispatcher: Dispatcher) -> Service:
    """Return the service."""
    calls = _Messaging(services)
    methods: tuple[Method[Any], ...] = (
        Method("PublishMessage", pb.PublishMessageRequest.FromString, calls.publish_message, is_publish=True),
        Method("FetchMessages", pb.FetchMessagesRequest.FromString, calls.fetch_messages),
    )
    return Service(MESSAGING_SERVICE_NAME, dispatcher, methods)


class _Messaging:
    """The methods of the service."""

    def __init__(self, services: MemberServices) -> None:
        self._parts = services.parts
        self._gate = services.gate
        self._bodies = services.bodies
        self._ids = MessageIds(services.parts.cluster_id)
        self._fetcher = Fetcher(services, self._encode, lease_bytes=LEASE_BYTES)

    async def publish_message(self, call: Call, request: pb.PublishMessageRequest) -> bytes:
        """Publish one message as a frame, so that it has the checks and rules of a stream."""
        check_known_fields(request, "request")
        if not request.exchange:
            check_routing_key(request.routing_key, field="routing_key")
        key = call.headers.get(IDEMPOTENCY_KEY)
        if key is not None:
            check_idempotency_key(key)
        body = request.body
        content = read_frame(_as_frame(request, len(body)), memoryview(body), 1, self._parts)
        if content.refused:
            raise content.refused[0].why
        command = EnqueueFrame(
            call.caller,
            content.keys,
            tuple(content.runs),
            content.bodies,
            idempotency_key=key or "",
            digest=hashlib.sha256(request.SerializeToString(deterministic=True)).digest() if key else b"",
            headers=content.headers,
            exchanges=content.exchanges,
            # Before state version 3, which marks require, the idempotency key of a frame would be ignored.
            marks=content.marks or ((NO_MARKS,) if key else ()),
        )
        reply = await store_publish(self._parts, self._gate, call, command)
        response = pb.PublishMessageResponse()
        for each in reply.keys if isinstance(reply, PartlyEnqueued) else ():
            if each.refused.reason is not Reason.SKIPPED:
                raise rejection_error(each.refused)
            response.skipped_queues.append(each.refused.subject)
        return response.SerializeToString()

    async def fetch_messages(self, call: Call, request: pb.FetchMessagesRequest) -> bytes:
        """Lease up to `max_messages` ready messages."""
        check_known_fields(request, "request")
        check_queue_name(request.queue, field="queue")
        if request.max_messages > limits.FETCHED_MESSAGES_MAX:
            text = "max_messages must be from 1 to {}, not {}"
            raise invalid("max_messages", text, limits.FETCHED_MESSAGES_MAX, request.max_messages)
        return await self._fetcher.fetch(call, request.queue, request.max_messages or 1)

    async def _encode(self, call: Call, queue: str, deliveries: Sequence[Delivery]) -> bytes:
        response = pb.FetchMessagesResponse()
        deliveries, facts = self._parts.machine().dead_letters(queue, deliveries)
        async for columns in self._bodies.read_columns(queue, deliveries, facts, within_s=call.remaining_s()):
            response.messages.extend(self._show(columns))
        return response.SerializeToString()

    def _show(self, columns: Columns) -> Iterator[pb.FetchedMessage]:
        to_wall, header_sets = wall_time(self._parts), list(columns.headers)
        for row, delivery in enumerate(columns.deliveries):
            size, label, facts = columns.sizes[row], columns.labels[row], columns.facts.get(delivery.position)
            for number in range(columns.counts[row]):
                yield pb.FetchedMessage(
                    id=self._ids.encode(columns.positions[row] + number),
                    body=bytes(columns.bodies[row][number * size : (number + 1) * size]),
                    headers=read_header_set(header_sets[columns.header_numbers[row]]),
                    routing_key=label.routing_key,
                    exchange=label.exchange,
                    priority=label.priority,
                    group=label.group,
                    published_ms=to_wall(columns.published_ms[row]),
                    failures=delivery.delivery_count,
                    deliveries=delivery.acquired_count,
                    dead_letter=None if facts is None else show_dead_letter(facts, to_wall),
                )


def _as_frame(request: pb.PublishMessageRequest, size: int) -> streams_pb2.PublishRequest:
    """Return the frame of one message, without its body."""
    return streams_pb2.PublishRequest(
        destinations=[streams_pb2.Destination(exchange=request.exchange, routing_key=request.routing_key)],
        sizes=[size],
        headers=[request.headers],
        delays_ms=[request.delay_ms],
        deliver_at_ms=[request.deliver_at_ms],
        ttls_ms=[request.ttl_ms],
        priorities=[request.priority],
        groups=[request.group],
    )
