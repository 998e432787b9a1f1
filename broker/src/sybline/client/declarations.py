"""Creates a queue, also on members of earlier releases."""

from collections.abc import Awaitable, Callable
from typing import Final

from sybline import limits
from sybline.client.errors import BrokerError
from sybline.queue_options import QueueOptions
from sybline.v1 import mq_pb2, queues_pb2

_ORIGINAL_OPTIONS: Final = frozenset({"max_messages", "max_attempts"})  # those that the original API has


async def declare_queue(
    call: Callable[[str, object], Awaitable[object]], name: str, key: str, options: QueueOptions, *, dead_letters: bool
) -> None:
    """Create a queue with `Queues.CreateQueue`, and fall back to the original API where members need that.

    Members of release 0.1.0 have only the original API. Those of 0.2.0 report a difference if the queue was created
    through it with the same options, because they compare encodings.

    Raises:
        BrokerError: the queue exists with other options, or the call failed.
    """
    request = queues_pb2.CreateQueueRequest(
        name=name, routing_keys=[key], dead_letters=dead_letters, **options.to_request()
    )
    try:
        await call("Queues.CreateQueue", request)
        return
    except BrokerError as error:
        named = {option for option, value in options.specified().items() if value}
        if error.reason not in ("UNIMPLEMENTED", "QUEUE_EXISTS") or not named <= _ORIGINAL_OPTIONS:
            raise
        conflict = error if error.reason == "QUEUE_EXISTS" else None
    size = options.max_messages or limits.QUEUE_MESSAGES_DEFAULT
    for retry_limit in _list_retry_limits(options.max_attempts, dead_letters=dead_letters):
        original = mq_pb2.QueueInfo(
            routingKey=key, name=name, size=size, retryLimit=retry_limit, hasDLQueue=dead_letters
        )
        try:
            await call("CreateQueue", original)
            return
        except BrokerError as error:
            if error.reason != "QUEUE_EXISTS":
                raise
            conflict = conflict or error
    assert conflict is not None
    raise conflict


def _list_retry_limits(max_attempts: int | None, *, dead_letters: bool) -> tuple[int, ...]:
    """Return the encodings of an attempt limit in the original API, where 0 with dead letters means one attempt."""
    if dead_letters and max_attempts == 0:
        return (limits.QUEUE_NUMBER_MAX,)
    if dead_letters and max_attempts == 1:
        return (1, 0)
    return (max_attempts or 0,)
