"""Admission control for REST: rejects requests that a port cannot serve now, and sends responses in chunks."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send

from sybline.http.admission import RequestsInFlight, send_in_chunks
from sybline.rest.calls import AFTER_RESPONSE
from sybline.rest.errors import error_response
from sybline.service.errors import CallError, TrustedText, call_error


class RestAdmission:
    """ASGI middleware in front of the REST routes of one port."""

    def __init__(self, app: ASGIApp, *, requests: RequestsInFlight, closed_because: Callable[[], str]) -> None:
        """`closed_because` returns why this port does not serve REST, or "" if it does."""
        self._app = app
        self._requests = requests
        self._closed_because = closed_because

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        error = self._find_rejection(request)
        if error is None:
            with self._requests, ExitStack() as scope[AFTER_RESPONSE]:
                await self._app(scope, receive, partial(send_in_chunks, send))
        else:
            response = error_response(request, error)
            response.headers["connection"] = "close"  # so that a retry can reach another member
            await response(scope, receive, send)

    def _find_rejection(self, request: Request) -> CallError | None:
        if reason := self._closed_because():
            return call_error("PERMISSION_DENIED", "{}", TrustedText(reason), reason="FORBIDDEN")
        return self._requests.find_rejection(request)
