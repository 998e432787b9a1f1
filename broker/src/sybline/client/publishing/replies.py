"""Request/reply messaging: its reserved headers, and publishing a reply (F-12)."""

from typing import Final

from sybline import limits
from sybline.client.headers import Headers
from sybline.client.publishing.payload import Body
from sybline.client.publishing.publish_options import PublishOptions
from sybline.client.publishing.publisher import Publisher

REPLY_TO: Final = "reply-to"  # The routing key of the requester's reply queue.
CORRELATION_ID: Final = "correlation-id"  # The reply repeats it.
REPLY_TTL_MS: Final = "reply-ttl-ms"  # The requester's timeout, which consumers cannot read from the request's TTL.
_DIGITS_MAX: Final = len(str(limits.TTL_MS_MAX))


def add_headers(headers: Headers, own: Headers, *reserved: str) -> Headers:
    """Merge the program's headers with the client's reserved ones, which the program must not set."""
    merged = {**headers}
    if taken := merged.keys() & reserved:
        raise ValueError(f"the header {min(taken)!r} is reserved for request and reply")
    return {**merged, **own}


async def send_reply(
    publisher: Publisher, request_headers: Headers, body: Body, headers: Headers, timeout: float | None
) -> None:
    """Publish the reply to a request. It is dropped if the requester's queue is gone or full.

    Raises:
        ValueError: the message is not a valid request.
    """
    reply_to = request_headers.get(REPLY_TO)
    if not reply_to or not isinstance(reply_to, str):
        raise ValueError(f"the message is not a request: it has no text header {REPLY_TO!r}")
    own = {CORRELATION_ID: request_headers[CORRELATION_ID]} if CORRELATION_ID in request_headers else {}
    options = PublishOptions(ttl_ms=_read_ttl_ms(request_headers), mandatory=False)
    await publisher.publish_checked(reply_to, body, add_headers(headers, own, CORRELATION_ID), options, timeout)


def _read_ttl_ms(request_headers: Headers) -> int:
    text = request_headers.get(REPLY_TTL_MS, "0")
    if not (text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX and int(text) <= limits.TTL_MS_MAX):
        raise ValueError(f"the header {REPLY_TTL_MS!r} of the request must be a number from 0 to {limits.TTL_MS_MAX}")
    return int(text)
