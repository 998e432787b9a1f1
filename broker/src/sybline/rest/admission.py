"""Decides whether a REST request is served on its port at this moment, and sends its response."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final

from starlette.requests import Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from sybline import limits
from sybline.http.admission import RequestsInFlight
from sybline.rest.calls import AFTER_RESPONSE
from sybline.rest.errors import error_response
from sybline.service.errors import CallError, Word, call_error

_CHUNK_BYTES: Final = 256 * limits.KIB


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
        return self._requests.find_obstacle(request)


async def _send_in_chunks(send: Send, message: Message) -> None:
    """Send a large body as fast as the client reads it. In one part, it would be buffered whole and count as sent."""
    body = message.get("body", b"")
    last = max(0, len(body) - _CHUNK_BYTES)
    for start in range(0, last, _CHUNK_BYTES):
        await send({**message, "body": body[start : min(start + _CHUNK_BYTES, last)], "more_body": True})
    await send({**message, "body": body[last:]} if last else message)
