"""Decides whether a REST request is served on its port at this moment, and lets requests finish before a shutdown."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from sybline import limits
from sybline.http.server import take_slot
from sybline.rest.calls import AFTER_RESPONSE
from sybline.rest.errors import error_response
from sybline.service.errors import CallError, Word, call_error

_RETRY_S: Final = 1.0
_CHUNK_BYTES: Final = 256 * limits.KIB


class RequestsInFlight:
    """The REST requests in flight on all ports of a member."""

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

    def __enter__(self) -> None:
        self._count += 1
        self._none_left.clear()

    def __exit__(self, *_: object) -> None:
        self._count -= 1
        if not self._count:
            self._none_left.set()


class RestAdmission:
    """ASGI middleware in front of the REST routes of one port."""

    def __init__(self, app: ASGIApp, *, requests: RequestsInFlight, closed_because: Callable[[], str]) -> None:
        """`closed_because` returns why this port does not serve REST, or "" if it does."""
        self._app = app
        self._requests = requests
        self._closed_because = closed_because

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        error = self._find_obstacle(request)
        if error is None:
            with self._requests, ExitStack() as scope[AFTER_RESPONSE]:
                await self._app(scope, receive, partial(_send_in_chunks, send))
        else:
            response = error_response(request, error)
            response.headers["connection"] = "close"  # so that a retry can reach another member
            await response(scope, receive, send)

    def _find_obstacle(self, request: Request) -> CallError | None:
        if reason := self._closed_because():
            return call_error("PERMISSION_DENIED", "{}", Word(reason), reason="FORBIDDEN")
        if reason := self._requests.unavailable_because:
            return call_error(
                "UNAVAILABLE", "this member is {}", Word(reason), reason="NOT_APPLIED", retry_after_s=_RETRY_S
            )
        if not take_slot(request):
            text = "this member has reached its limit of REST connections (rest.max_connections)"
            return call_error("UNAVAILABLE", text, reason="OVERLOADED", retry_after_s=_RETRY_S)
        return None


async def _send_in_chunks(send: Send, message: Message) -> None:
    """Send a large body as fast as the client reads it. In one part, it would be buffered whole and count as sent."""
    body = message.get("body", b"")
    last = max(0, len(body) - _CHUNK_BYTES)
    for start in range(0, last, _CHUNK_BYTES):
        await send({**message, "body": body[start : min(start + _CHUNK_BYTES, last)], "more_body": True})
    await send({**message, "body": body[last:]} if last else message)
