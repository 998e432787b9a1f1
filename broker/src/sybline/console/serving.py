"""Runs the console's HTTP server."""

import asyncio
from collections.abc import Callable

from sybline import limits
from sybline.addresses import host_and_port
from sybline.client.connections.access import Access
from sybline.clock import Clock, SystemClock
from sybline.console.app import Console
from sybline.console.gateway import Gateway
from sybline.console.single_sign_on import SignOnOptions
from sybline.http.server import HttpServer


async def serve(
    access: Access,
    address: str,
    *,
    is_secure: bool,
    name: str = "",
    sign_on: SignOnOptions | None = None,
    say: Callable[[str], None],
    clock: Clock | None = None,
) -> None:
    """Serve the console until cancelled.

    Args:
        access: The members' addresses and certificates.
        address: The host and port to listen on.
        is_secure: See `Console`.
        name: See `Console`.
        sign_on: See `Console`.
        say: Called with the console's URL once the port is open.
        clock: Default: the system clock.

    Raises:
        OSError: The port cannot be bound.
    """
    host, port = host_and_port(address)
    gateway = Gateway(access)
    app = Console(gateway, clock or SystemClock(), is_secure=is_secure, name=name, sign_on=sign_on).build_app()
    server = HttpServer(app, host, port, purpose="the console", capacity=limits.REST_CONNECTIONS_DEFAULT)
    try:
        await server.start()
        say(f"http://{host}:{server.port}")
        await asyncio.Event().wait()
    finally:
        await server.stop()
        await gateway.close()
