"""The service sybline.v1.Messaging: unary equivalents of streaming publish and consume. REST uses it."""

import hashlib
from collections.abc import Callable
from typing import Any, Final

from msgspec import structs

from sybline import limits
from sybline.amqp_codec.properties import unique_headers
from sybline.api.convert import MessageIds
from sybline.api.delivery_columns import dead_letter_to_proto
from sybline.api.dispatch import Dispatcher, Method, Service
from sybline.api.fetching import Fetcher
from sybline.api.messaging.publish_frame import read_frame
from sybline.api.stream_reads import StreamFetch
from sybline.delivery.consumer import LEASE_BYTES
from sybline.delivery.rows import Rows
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
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS
from sybline.state_machine.replies import PartlyEnqueued, Reason
from sybline.v1 import messaging_pb2 as pb
from sybline.v1 import streams_pb2

MESSAGING_SERVICE_NAME: Final = "sybline.v1.Messaging"


def build_messaging_service(services: MemberServices, dispatcher: Dispatcher) -> Service:
    """Build the gRPC service sybline.v1.Messaging, and register its methods with the dispatcher."""
    calls = _Messaging(services)
    methods: tuple[Method[Any], ...] = (
        Method("PublishMessage", pb.PublishMessageRequest, calls.publish_message, is_publish=True),
        Method("FetchMessages", pb.FetchMessagesRequest, calls.fetch_messages),
    )
    return Service(MESSAGING_SERVICE_NAME, dispatcher, methods)


class _Messaging:
    """The RPC handlers of sybline.v1.Messaging."""

    def __init__(self, services: MemberServices) -> None:
        self._api_context = services.api_context
        self._gate = services.gate
        self._services = services
        self._ids = MessageIds(services.api_context.cluster_id, services.marks.find_forks)
        self._fetcher = Fetcher(services, self._encode_fetch_response, lease_bytes=LEASE_BYTES)

    async def publish_message(self, call: Call, request: pb.PublishMessageRequest) -> bytes:
        """Publish one message as a single-message frame, so that it is validated exactly as in Streams.Publish."""
        check_known_fields(request, "request")
        if not request.exchange:
            check_routing_key(request.routing_key, field="routing_key")
        key = call.headers.get(IDEMPOTENCY_KEY)
        if key is not None:
            check_idempotency_key(key)
        body = request.body
        content = read_frame(
            _to_publish_frame(request, len(body)), memoryview(body), 1, call.caller, self._api_context.body_bytes_max
        )
        if content.rejected:
            raise content.rejected[0].why
        command = structs.replace(content.command, sequence=0)
        if key:
            digest = hashlib.sha256(request.SerializeToString(deterministic=True)).digest()
            # The state machine ignores the idempotency key of a frame without options.
            command = structs.replace(
                command,
                idempotency_key=key,
                digest=digest,
                delivery_options=command.delivery_options or (NO_DELIVERY_OPTIONS,),
            )
        reply = await self._gate.execute(call, command)
        response = pb.PublishMessageResponse()
        for each in reply.keys if isinstance(reply, PartlyEnqueued) else ():
            if each.refused.reason is Reason.DUPLICATE:
                response.duplicate_in.append(each.refused.subject)
            elif each.refused.reason is Reason.SKIPPED:
                response.skipped_queues.append(each.refused.subject)
            else:
                raise rejection_error(each.refused)
        return response.SerializeToString()

    async def fetch_messages(self, call: Call, request: pb.FetchMessagesRequest) -> bytes:
        """Lease up to `max_messages` ready messages."""
        check_known_fields(request, "request")
        check_queue_name(request.queue, field="queue")
        if request.max_messages > limits.FETCHED_MESSAGES_MAX:
            text = "max_messages must be from 1 to {}, not {}"
            raise invalid("max_messages", text, limits.FETCHED_MESSAGES_MAX, request.max_messages)
        if request.HasField("stream") or request.cursor:
            return await StreamFetch(self._services, call, request).serve(self._encode_fetch_response)
        return await self._fetcher.fetch(call, request.queue, request.max_messages or 1)

    def _encode_fetch_response(self, read: Rows, write_cursor: Callable[[int], str] | None = None) -> bytes:
        response, to_wall = pb.FetchMessagesResponse(), wall_time(self._api_context)
        for row in read.rows:
            size, routing, dead_letter_info = row.size, row.routing, read.dead_letter_info.get(row.delivery.position)
            for number in range(row.count):
                response.messages.add(
                    id=None if write_cursor else self._ids.encode(row.position + number),
                    offset=row.position + number if write_cursor else None,
                    cursor=write_cursor(row.position + number + 1) if write_cursor else None,
                    body=bytes(row.bodies[number * size : (number + 1) * size]),
                    headers=read_header_set(row.headers),
                    routing_key=routing.routing_key,
                    exchange=routing.exchange,
                    priority=routing.priority,
                    group=routing.group,
                    published_ms=to_wall(row.published_ms),
                    failures=row.delivery.failures,
                    deliveries=row.delivery.acquired_count,
                    dead_letter=None if dead_letter_info is None else dead_letter_to_proto(dead_letter_info, to_wall),
                )
        return response.SerializeToString()


def _with_unique_options(request: pb.PublishMessageRequest) -> streams_pb2.Headers:
    for_ms = request.unique_for_ms if request.HasField("unique_for_ms") else None
    added = unique_headers(
        request.unique_key, request.unique_until, for_ms, is_retry=request.unique_retry, replaces=request.replace
    )
    if not added:
        return request.headers
    if not request.unique_key:
        raise invalid("unique_key", "unique_until, unique_for_ms, unique_retry and replace need a unique_key")
    return streams_pb2.Headers(texts={**request.headers.texts, **added}, data=request.headers.data)


def _to_publish_frame(request: pb.PublishMessageRequest, size: int) -> streams_pb2.PublishRequest:
    """Convert a unary publish request to a single-message publish frame, without the body."""
    return streams_pb2.PublishRequest(
        destinations=[streams_pb2.Destination(exchange=request.exchange, routing_key=request.routing_key)],
        sizes=[size],
        headers=[_with_unique_options(request)],
        delays_ms=[request.delay_ms],
        deliver_at_ms=[request.deliver_at_ms],
        ttls_ms=[request.ttl_ms],
        priorities=[request.priority],
        groups=[request.group],
    )
