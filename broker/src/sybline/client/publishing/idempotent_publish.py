"""A publish with an idempotency key. It is a unary call, because the streaming RPC has no such keys."""

from functools import partial
from typing import Final

import grpc

from sybline import limits
from sybline.client.connections.connection import IDEMPOTENCY_KEY, NO_SESSION, Connection
from sybline.client.connections.timeouts import effective_timeout_s
from sybline.client.errors import (
    PublishError,
    UnavailableError,
    is_retryable,
    is_too_large,
    read_reason,
)
from sybline.client.headers import Headers, encode_headers
from sybline.client.publishing.frame import NO_ROUTE, Skipped
from sybline.client.publishing.payload import Body, check_idempotency_key, check_key, check_size, to_bytes
from sybline.client.publishing.publish_options import PublishOptions
from sybline.v1 import messaging_pb2, mq_pb2

# A publish with an idempotency key is not retried when the cluster may have forgotten the key (P-8).
_KEYED_PUBLISH_S_MAX: Final = limits.IDEMPOTENCY_WINDOW_MS / 1000 - limits.CALL_DEADLINE_S_MAX


def keyed_timeout_s(timeout_s: float) -> float:
    """Shorten a timeout, so that no retry comes after the cluster has forgotten the call's idempotency key."""
    return min(timeout_s, _KEYED_PUBLISH_S_MAX)


async def publish_idempotently(
    connection: Connection,
    key: str,
    body: Body,
    headers: Headers,
    options: PublishOptions,
    *,
    idempotency_key: str,
    timeout_s: float,
) -> Skipped | None:
    """Publish a message unless the user has published it with this idempotency key in the last five minutes."""
    check_idempotency_key(idempotency_key)
    check_key(key, options.exchange)
    data = to_bytes(body)
    if options.unique_headers:
        headers = {**headers, **dict(options.unique_headers)}
    encoded = encode_headers(headers)
    check_size(len(data), encoded.size)
    if acks := connection.order.list_acks_before([(options.exchange, key) if options.exchange else key]):
        text = "an earlier ack was not confirmed in time, so the message is not stored"
        late = UnavailableError(text, "DEADLINE_EXCEEDED", retryable=True)
        timeout_s = min(
            timeout_s, await connection.order.wait_at_most(acks, effective_timeout_s(None, timeout_s), late)
        )
    call = partial(
        connection.call,
        more=((IDEMPOTENCY_KEY, idempotency_key),),
        timeout_s=keyed_timeout_s(timeout_s),
        rejection=_as_publish_error,
    )
    try:
        if data and not headers and not options.has_options:
            # This method needs the permission SubmitMessage, and the other one SubmitBatchedMessages.
            await call("SubmitMessage", mq_pb2.MessageInfo(routingKey=key, data=data))
            return None
        request = messaging_pb2.PublishMessageRequest(
            routing_key=key,
            exchange=options.exchange,
            body=data,
            headers=encoded.message,
            delay_ms=options.delay_ms,
            deliver_at_ms=options.deliver_at_ms,
            ttl_ms=options.ttl_ms,
            priority=options.priority,
            group=options.group,
        )
        response = await call("Messaging.PublishMessage", request)
        return Skipped(response.skipped_queues, response.duplicate_in) or None
    except PublishError as error:
        if options.mandatory or error.reason not in NO_ROUTE:
            raise
        return None


def _as_publish_error(error: grpc.aio.AioRpcError) -> PublishError | None:
    """Convert a gRPC error that rejects the message to a PublishError. Return None for other failures."""
    reason, text = read_reason(error), error.details() or ""
    if is_too_large(error):
        return PublishError(f"the message is too large: {text}", "INVALID_ARGUMENT")
    if reason.startswith(("QUEUE_", "UNIQUE_KEYS_")) or not (reason in ("", NO_SESSION) or is_retryable(error)):
        return PublishError(text, reason, retryable=is_retryable(error))
    return None
