"""Shows what the log has of a message, for peeks at queues and at streams."""

from typing import Final

from sybline import limits
from sybline.jobs.calls import describe_call
from sybline.service.job_states import count_failed_attempts, read_job_state
from sybline.service.message_content import MessageContent
from sybline.state_machine.metadata.routing import RoutingMetadata
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.util.error_texts import split_error
from sybline.v1 import queues_pb2 as pb

BODIES_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX // 2  # Per response. It leaves room for the other fields.


def shown_body_bytes(request: pb.PeekMessagesRequest) -> int:
    """Return how much of each body a response has at most."""
    return min(request.body_bytes_max or BODIES_BYTES_MAX, BODIES_BYTES_MAX)


def describe_content(
    body: bytes | memoryview,
    headers: bytes,
    routing: RoutingMetadata,
    request: pb.PeekMessagesRequest,
    peeked: PeekedMessage | None = None,
) -> pb.StoredMessage:
    """Return a message with the requested range of its body. The caller adds what the state knows of it."""
    content = MessageContent(body, headers, routing.group)
    all_headers = content.headers.read_all() if headers else None
    error, frames = split_error(content.error(peeked.error if peeked else ""))
    return pb.StoredMessage(
        body=bytes(body[request.body_offset : request.body_offset + shown_body_bytes(request)]),
        body_offset=request.body_offset,
        headers=all_headers,
        destination={"exchange": routing.exchange, "routing_key": routing.routing_key},
        priority=routing.priority,
        group=routing.group,
        job=content.job(),
        job_id=content.job_id(),
        error=error,
        frames=frames,
        job_state=None if peeked is None else read_job_state(peeked, content),
        failed_attempts=None if peeked is None else peeked.earlier_failures + count_failed_attempts(peeked, content),
        call=describe_call(content) or None,
    )
