"""Runs the console's HTTP server."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import uvicorn

from sybline import limits
from sybline.addresses import host_and_port
from sybline.client.access import Access
from sybline.clock import Clock, SystemClock
from sybline.console.app import Console
from sybline.console.gateway import Gateway
from sybline.util.acceptor import listen

_BACKLOG: Final = 128
_STOP_S: Final = 2  # Grace period for requests in flight.


class _Server(uvicorn.Server):
    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signals to the command, which cancels `serve`."""
        yield


async def serve(
    access: Access,
    address: str,
    *,
    is_secure: bool,
    name: str = "",
    say: Callable[[str], None],
    clock: Clock | None = None,
) -> None:
    """Serve the console until cancelled.

    Args:
        access: The members' addresses and certificates.
        address: The host and port to listen on.
        is_secure: See `Console`.
        name: See `Console`.
        say: Called with the console's URL once the port is open.
        clock: Default: the system clock.

    Raises:
        OSError: The port cannot be bound.
    """
    host, port = host_and_port(address)
    listener = listen(host, port, purpose="the console", backlog=_BACKLOG)
    gateway = Gateway(access)
    app = Console(gateway, clock or SystemClock(), is_secure=is_secure, name=name).build_app()
    config = uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        server_header=False,
        lifespan="off",
        timeout_graceful_shutdown=_STOP_S,
        timeout_keep_alive=limits.PROXY_KEEP_ALIVE_S,
        ws="none",
    )
    server = _Server(config)
    say(f"http://{host}:{listener.getsockname()[1]}")
    serving = asyncio.create_task(server.serve([listener]))
    try:
        await asyncio.shield(serving)
    finally:
        server.should_exit = True
        await asyncio.wait({serving})
        await gateway.close()
