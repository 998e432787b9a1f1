"""Requests to the console's application, without a port."""

import asyncio
import json
from http.cookies import Morsel, SimpleCookie
from typing import Any, NamedTuple

from tests.support.cluster import ADMIN, ADMIN_PASSWORD

LOGIN = {"user": ADMIN, "password": ADMIN_PASSWORD}


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


async def log_in(app: Any, host: str, **sent: str) -> "Morsel[str]":
    """Log in at an address, and return the cookie."""
    status, headers, _ = await ask(app, "/api/login", LOGIN, host=host, **sent)
    assert status == 200
    [cookie] = SimpleCookie(headers["set-cookie"]).values()
    return cookie


async def ask(
    app: Any, path: str, body: object, *, method: str = "POST", host: str = "console.example", **headers: str
) -> Response:
    """Send a request. A body that is not bytes is sent as JSON."""
    sent: list[Any] = []

    raw = body if isinstance(body, bytes) else json.dumps(body).encode()
    came = [{"type": "http.request", "body": raw}]

    async def receive() -> dict[str, Any]:
        if not came:
            await asyncio.Event().wait()  # the browser waits for the answer
        return came.pop()

    async def send(message: Any) -> None:
        sent.append(message)

    given = [
        (name.encode(), value.encode())
        for name, value in {"host": host, "content-length": str(len(raw)), **headers}.items()
    ]
    path, _, query = path.partition("?")
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "scheme": "http",
        "headers": given,
    }
    await app(scope, receive, send)
    received = {name.decode(): value.decode() for name, value in sent[0]["headers"]}
    return Response(sent[0]["status"], received, b"".join(each.get("body", b"") for each in sent[1:]))
