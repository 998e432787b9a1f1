"""A publish with an idempotency key. It is a call of the original API, because streams have no such keys."""

from typing import Final

import grpc

from sybline import limits
from sybline.client.connection import IDEMPOTENCY_KEY, NO_SESSION, Connection
from sybline.client.errors import PublishError, is_retryable, is_too_large, read_reason
from sybline.client.frame import NO_ROUTE
from sybline.client.payload import Body, check_idempotency_key, check_key, check_size, to_bytes
from sybline.client.publish_options import PublishOptions
from sybline.v1 import mq_pb2

# A publish with an idempotency key is not retried when the cluster may have forgotten the key (P-8).
_KEYED_PUBLISH_S_MAX: Final = limits.IDEMPOTENCY_WINDOW_MS / 1000 - limits.CALL_DEADLINE_S_MAX


async def publish_idempotently(
    connection: Connection, key: str, body: Body, options: PublishOptions | None, idempotency_key: str, timeout_s: float
) -> None:
    """Publish a message unless the user has published it with this idempotency key in the last five minutes."""
    check_idempotency_key(idempotency_key)
    if options is not None and options.is_extended:
        text = "a message with an idempotency_key cannot have an exchange, delay, deliver_at, ttl, priority or group"
        raise ValueError(f"{text}: members do not support that")
    check_key(key)
    data = to_bytes(body)
    if not check_size(len(data)):
        raise PublishError("a body with an idempotency_key must have at least 1 byte", "INVALID_ARGUMENT")
    try:
        await connection.call(
            "SubmitMessage",
            mq_pb2.MessageInfo(routingKey=key, data=data),
            more=((IDEMPOTENCY_KEY, idempotency_key),),
            timeout_s=min(timeout_s, _KEYED_PUBLISH_S_MAX),
            rejection=_find_publish_error,
        )
    except PublishError as error:
        if options is None or options.mandatory or error.reason not in NO_ROUTE:
            raise


def _find_publish_error(error: grpc.aio.AioRpcError) -> PublishError | None:
    """Return the error that a stream would raise for a rejected message, or None if the call itself failed."""
    reason, text = read_reason(error), error.details() or ""
    if is_too_large(error):
        return PublishError(f"the message is too large: {text}", "INVALID_ARGUMENT")
    if reason.startswith("QUEUE_") or not (reason in ("", NO_SESSION) or is_retryable(error)):
        return PublishError(text, reason, retryable=is_retryable(error))
    return None
