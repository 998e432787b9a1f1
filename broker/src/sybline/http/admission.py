"""Decides whether an API request is served at this moment, and lets requests finish before a shutdown."""

import asyncio
from contextlib import suppress
from typing import Final

from starlette.requests import Request
from starlette.types import Message, Send

from sybline import limits
from sybline.http.server import claim_connection_slot
from sybline.service.errors import CallError, TrustedText, call_error

_RETRY_S: Final = 1.0
_CHUNK_BYTES: Final = 256 * limits.KIB


class RequestsInFlight:
    """The API requests in flight on all HTTP ports of a member."""

    def __init__(self) -> None:
        self.unavailable_because = "starting"  # "" while requests are served
        self._count = 0
        self._none_left = asyncio.Event()
        self._none_left.set()

    def open(self) -> None:
        """Serve requests from now on."""
        self.unavailable_because = ""

    async def drain(self, timeout_s: float) -> None:
        """Reject new requests, and wait up to `timeout_s` seconds for those in flight."""
        self.unavailable_because = "shutting down"
        with suppress(TimeoutError):
            await asyncio.wait_for(self._none_left.wait(), timeout_s)

    def find_rejection(self, request: Request) -> CallError | None:
        """Return why a request cannot be served now, or None if it can."""
        if reason := self.unavailable_because:
            return call_error(
                "UNAVAILABLE", "this member is {}", TrustedText(reason), reason="NOT_APPLIED", retry_after_s=_RETRY_S
            )
        if not claim_connection_slot(request):
            text = "this member has reached its limit of REST connections (rest.max_connections)"
            return call_error("UNAVAILABLE", text, reason="OVERLOADED", retry_after_s=_RETRY_S)
        return None

    def __enter__(self) -> None:
        self._count += 1
        self._none_left.clear()

    def __exit__(self, *_: object) -> None:
        self._count -= 1
        if not self._count:
            self._none_left.set()


def read_content_length(request: Request) -> int | None:
    """Return a request's Content-Length, if it has one and does not use chunked encoding."""
    length = request.headers.get("content-length", "")
    return int(length) if length.isdecimal() and "transfer-encoding" not in request.headers else None


async def send_in_chunks(send: Send, message: Message) -> None:
    """Send a large body in chunks, at the client's pace.

    A single `send` would buffer the whole body and return at once, so the response would count as delivered before the
    client had read it.
    """
    body = message.get("body", b"")
    last = max(0, len(body) - _CHUNK_BYTES)
    for start in range(0, last, _CHUNK_BYTES):
        await send({**message, "body": body[start : min(start + _CHUNK_BYTES, last)], "more_body": True})
    await send({**message, "body": body[last:]} if last else message)
