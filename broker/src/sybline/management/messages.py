"""The routes that publish one message and get a few. They are for debugging and scripts, not for throughput."""

import base64
import json
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from typing import Annotated, Any, Final, Literal

import msgspec
from starlette.responses import Response

from sybline.amqp_codec.fields import decode_table, encode_table, to_json
from sybline.amqp_codec.methods import BasicPublish
from sybline.amqp_codec.properties import GROUP_HEADER, join_properties, split_properties
from sybline.delivery.bodies import MemoryRequest
from sybline.delivery.consumer import LEASE_BYTES
from sybline.delivery.fetch import Fetch
from sybline.delivery.in_flight import LARGE_BYTES
from sybline.delivery.publish_batch import build_batch
from sybline.delivery.rows import Row, Rows
from sybline.http.admission import read_content_length
from sybline.management.bodies import BODY_BYTES_MAX, Table, read_body, read_table
from sybline.management.context import Json, ManagementRequest, RequestActor
from sybline.management.errors import ManagementError, not_found
from sybline.management.exchanges import exchange_name_in_path
from sybline.management.responses import respond
from sybline.service.amqp_model import messages
from sybline.service.amqp_model.exchanges import check_destination
from sybline.service.amqp_model.names import to_stored_exchange_name
from sybline.service.errors import TrustedText
from sybline.service.header_sets import amqp_header_set
from sybline.service.validation import check_body_size
from sybline.service.wall_time import wall_time
from sybline.state_machine.commands import (
    NO_DELIVERY_OPTIONS,
    Ack,
    EnqueueRun,
    LeaseMessages,
    Nack,
    PositionRange,
    Reject,
)
from sybline.state_machine.metadata.header_values import is_amqp_header_set
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import Consume, PerformAction
from sybline.state_machine.permissions.privileges import USE_MESSAGES
from sybline.state_machine.queues.enqueue.publishing import WITHOUT_ROOM
from sybline.state_machine.replies import Delivery, PartlyEnqueued, Reason, Rejected

_GET_MESSAGES_MAX: Final = 1_000
_GET_HEADER_BYTES_MAX: Final = 256 * 1024  # A lease bounds only the bodies.
_UPLOAD_COPIES: Final = 2  # A message is in memory as text and as bytes.
_SHORT_STRING_BYTES_MAX: Final = 255
_NUMBER_BYTES: Final = {"delivery-mode": 1, "priority": 1, "timestamp": 8}
_TEXTS: Final = (
    *("content-type", "content-encoding", "correlation-id", "reply-to", "expiration", "message-id", "type"),
    *("user-id", "app-id", "cluster-id"),
)


class _PublishBody(msgspec.Struct):
    routing_key: str
    properties: Table
    payload: str
    payload_encoding: Literal["string", "base64"]


class _GetBody(msgspec.Struct):
    count: Annotated[int, msgspec.Meta(ge=0)]
    ackmode: Literal["ack_requeue_true", "ack_requeue_false", "reject_requeue_true", "reject_requeue_false"]
    encoding: Literal["auto", "base64"]
    truncate: Annotated[int, msgspec.Meta(ge=0)] | None = None


# --- publish ---
async def publish(request: ManagementRequest) -> Response:
    """Publish a message, and respond once it is committed."""
    request.gate.check_permission(request.call, USE_MESSAGES)  # Before it may send a large body.
    api_context, call = request.api_context, request.call
    bytes_max = api_context.body_bytes_max * 4 // 3 + BODY_BYTES_MAX
    if (size := min(read_content_length(request.http) or bytes_max, bytes_max)) > LARGE_BYTES:
        holder = api_context.memory_holder(call.caller)
        call.on_done(
            (
                await api_context.in_flight.receiving.reserve(holder, _UPLOAD_COPIES * size, within_s=call.wait_s())
            ).release
        )
    return await _publish_message(request, await read_body(request, _PublishBody, bytes_max))


async def _publish_message(request: ManagementRequest, asked: _PublishBody) -> Response:
    actor, bytes_max = RequestActor(request), request.api_context.body_bytes_max
    exchange, key, body = (
        exchange_name_in_path(request),
        _encode_text("routing_key", asked.routing_key).decode(),
        _decode_payload(asked),
    )
    await check_destination(actor, BasicPublish(0, exchange, key, True, False))
    values = _encode_properties(asked.properties or {})
    messages.check_user_id(values, actor)
    headers = decode_table(values.get("headers", b""))
    has_copies = messages.check_cc_headers(headers)
    stored, delivery_options = (
        amqp_header_set(join_properties(values), has_copies=has_copies),
        messages.read_delivery_options(values, headers),
    )
    check_body_size(len(body) + len(stored), bytes_max, allows_empty=True)
    command = build_batch(
        actor.login,
        (key,),
        (EnqueueRun(0, 1, len(body)),),
        memoryview(body),
        exchanges=(to_stored_exchange_name(exchange),),
        headers=(stored,),
        delivery_options=() if delivery_options is NO_DELIVERY_OPTIONS else (delivery_options,),
    )
    call = request.call
    with await request.gate.publisher.memory.reserve(
        request.api_context.memory_holder(call.caller), len(body), within_s=call.wait_s()
    ):
        reply = await request.gate.execute(call, command)
    for rejected in (each.refused for each in reply.keys) if isinstance(reply, PartlyEnqueued) else ():
        if rejected.reason in (Reason.UNROUTABLE, Reason.KEY_NOT_FOUND):
            return respond(request, {"routed": False})
        if rejected.reason is Reason.SKIPPED or rejected.reason in WITHOUT_ROOM:
            raise ManagementError(400, "the message was rejected, because {} is full", rejected.subject)
        if rejected.reason is not Reason.DUPLICATE:
            raise actor.error(rejected)
    return respond(request, {"routed": True})


def _decode_payload(asked: _PublishBody) -> bytes:
    if asked.payload_encoding == "string":
        return asked.payload.encode()
    try:
        return base64.b64decode("".join(asked.payload.split()), validate=True)
    except ValueError as error:
        raise ManagementError(400, "the payload is not base64") from error


def _encode_text(name: str, value: object) -> bytes:
    if not isinstance(value, str) or len(value.encode()) > _SHORT_STRING_BYTES_MAX:
        raise ManagementError(
            400, "{} must be a string of at most {} bytes", TrustedText(name), _SHORT_STRING_BYTES_MAX
        )
    return value.encode()


def _encode_properties(given: dict[str, Any]) -> dict[str, bytes]:
    values: dict[str, bytes] = {}
    for field, value in given.items():
        name = field.replace("_", "-")
        if name in _TEXTS:
            values[name] = _encode_text(field, value)
        elif size := _NUMBER_BYTES.get(name):
            if type(value) is not int or not 0 <= value < 1 << 8 * size:
                raise ManagementError(400, "{} must be a number from 0 to {}", TrustedText(field), (1 << 8 * size) - 1)
            values[name] = value.to_bytes(size)
        elif name == "headers":
            if not (isinstance(value, dict) or value in (None, [])):
                raise ManagementError(400, "headers must be an object")
            values[name] = encode_table(read_table(value or None, "headers"))
    return values


# --- get ---
async def get_messages(request: ManagementRequest) -> Response:
    """Lease messages, and then ack, reject or requeue them. A requeue counts no failed attempt."""
    asked, queue = await read_body(request, _GetBody), request.path["queue"]
    call, key = request.call, request.call.caller.queue_key(queue)
    _check_access(request, queue)
    if not asked.count or not request.machine.has_leasable_messages(key, b"", request.log.now_ms()):
        return _respond_with_messages([])
    amount = min(asked.count, _GET_MESSAGES_MAX)
    lease = LeaseMessages(call.caller, queue, amount, LEASE_BYTES, request.api_context.settings.lease_ms())
    fetch = Fetch(request.gate.multiplexer, lease)
    fetch.submit(call.remaining_s())
    with ExitStack() as on_failure:
        on_failure.callback(fetch.abandon)
        deliveries = await fetch.result()
        if isinstance(deliveries, Rejected):
            raise RequestActor(request).error(deliveries)
        shown = await _read_leased_messages(request, queue, deliveries, asked)
        on_failure.pop_all()
    leased = (each.position + number for each in deliveries for number in range(each.count))
    kept = () if asked.ackmode.endswith("true") else shown.keys()
    if requeued := _list_ranges(each for each in leased if each not in kept):
        await request.gate.execute(call, Nack(call.caller, queue, requeued, batch=True, undelivered=True))
    if kept and asked.ackmode == "ack_requeue_false":
        await request.gate.execute(call, Ack(call.caller, queue, _list_ranges(kept), batch=True))
    elif kept:
        await request.gate.execute(call, Reject(call.caller, queue, _list_ranges(kept)))
    return _respond_with_messages(list(shown.values()))


def _respond_with_messages(shown: list[Json]) -> Response:
    return Response(msgspec.json.encode(shown), media_type="application/json")


def _list_ranges(positions: Iterable[int]) -> tuple[PositionRange, ...]:
    return tuple(PositionRange(each, 1) for each in sorted(positions))


def _check_access(request: ManagementRequest, queue: str) -> None:
    machine, actor, key = request.machine, RequestActor(request), request.call.caller.queue_key(queue)
    actor.check_permission(Consume(queue))
    actor.check_permission(PerformAction(Action.BATCH_ACK, (queue,)))
    if not machine.queue_number(key):
        raise not_found("queue", queue)
    actor.check_exclusive_owner(queue)
    if (rejected := machine.check_fetch(key)) is not None:
        raise actor.error(rejected)


async def _read_leased_messages(
    request: ManagementRequest, queue: str, deliveries: Sequence[Delivery], asked: _GetBody
) -> dict[int, Json]:
    """Return as many of the leased messages as fit into one response, as JSON objects keyed by log position."""
    call, key = request.call, request.call.caller.queue_key(queue)
    left = (request.machine.ready_messages(key) or 0) + sum([each.count for each in deliveries])
    shown: dict[int, Json] = {}
    header_bytes = 0
    memory = MemoryRequest(request.api_context.memory_holder(call.caller), call.wait_s(), call.on_done)
    read = [
        each async for each in request.context.services.bodies.read(key, deliveries, memory, within_s=call.wait_s())
    ]
    for rows in read:
        for row in rows.rows:
            fields = _message_metadata_to_json(request, rows, row)
            for number in range(row.count):
                body = bytes(row.bodies[number * row.size : (number + 1) * row.size])
                left -= 1
                shown[row.position + number] = fields | {"message_count": left} | _payload_to_json(body, asked)
                header_bytes += len(row.headers)
                if header_bytes > _GET_HEADER_BYTES_MAX:
                    return shown
    return shown


def _message_metadata_to_json(request: ManagementRequest, rows: Rows, row: Row) -> Json:
    routing, dead_letter_info = row.routing, rows.dead_letter_info.get(row.delivery.position)
    route = routing.exchange, routing.routing_key
    stored = messages.delivered_properties(row.headers)
    if routing.group and not is_amqp_header_set(row.headers):
        stored = messages.add_header(stored, GROUP_HEADER, routing.group)
    properties = messages.add_delivery_metadata(
        stored, routing.priority, 0, dead_letter_info, route, wall_time(request.api_context)
    )
    exchange, routing_key = (dead_letter_info is not None and dead_letter_info.route) or route
    return {
        "payload_bytes": row.size,
        "redelivered": row.delivery.acquired_count > 1,
        "exchange": messages.amqp_exchange_name(exchange),
        "routing_key": routing_key,
        "properties": {
            name.replace("-", "_"): _property_to_json(name, raw) for name, raw in split_properties(properties).items()
        },
    }


def _property_to_json(name: str, raw: bytes) -> object:
    if name == "headers":  # A name in a table need not be UTF-8.
        return json.loads(json.dumps(to_json(decode_table(raw)), ensure_ascii=False).encode(errors="replace"))
    return int.from_bytes(raw) if name in _NUMBER_BYTES else to_json(raw)


def _payload_to_json(body: bytes, asked: _GetBody) -> Json:
    body = body[: asked.truncate]
    if asked.encoding == "auto":
        with suppress(UnicodeDecodeError):
            return {"payload": body.decode(), "payload_encoding": "string"}
    return {"payload": base64.b64encode(body).decode(), "payload_encoding": "base64"}
