"""State shared by the connections of one port: handlers, open calls, timers and scheduled socket flushes."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import grpc

from sybline.api.engines.interface import Listener
from sybline.api.engines.nghttp2.compression import Decompressor
from sybline.api.engines.nghttp2.headers import StatusError
from sybline.api.engines.nghttp2.session import INITIAL_WINDOW_BYTES
from sybline.api.engines.nghttp2.timers import CoarseTimers
from sybline.util.port_slots import PortUsage
from sybline.util.rate_limited_warnings import RateLimitedWarnings
from sybline.util.turn_budget import ConnectionWorkQueue

if TYPE_CHECKING:
    from sybline.api.engines.nghttp2.lifetime import ConnectionLifetime


class MethodRoute(NamedTuple):
    """The handler of a method. It returns the response of a unary method, and None for a stream."""

    handle: Callable[[None, Any], Awaitable[bytes | None]]
    window_bytes: int  # The window of a call once its handler reads.


class _CallDetails(NamedTuple):
    method: str
    invocation_metadata: tuple[()] = ()


class PortState:
    """The state shared by all connections of one gRPC port."""

    def __init__(self, listener: Listener) -> None:
        self.listener = listener
        self.loop = asyncio.get_running_loop()
        self.lane = ConnectionWorkQueue()
        self.usage = PortUsage("gRPC connections", listener.connections_max)
        self.connections: set[ConnectionLifetime] = set()
        self.warnings = RateLimitedWarnings()
        self.timers = CoarseTimers()
        self.decompressor = Decompressor(listener.request_bytes_max)
        self.calls: set[object] = set()  # A call counts until its stream is closed and its handler has ended.
        self.is_in_callback = False  # A callback of libnghttp2 is running code from outside the engine.
        self._routes: dict[bytes, MethodRoute] = {}
        self._flushes: list[Callable[[], None]] = []

    def find_route(self, path: bytes) -> MethodRoute:
        """Return the handler and receive window size of the method at `path`.

        Raises:
            StatusError: no service implements the method.
        """
        route = self._routes.get(path)
        if route is None:
            route = self._routes[path] = self._build_route(path)
        return route

    def _build_route(self, path: bytes) -> MethodRoute:
        listener = self.listener
        details: Any = _CallDetails(path.decode(errors="replace"))
        for service in (*listener.services, listener.open_services):
            handler: Any = service.service(details)
            if handler is not None:
                window_bytes = INITIAL_WINDOW_BYTES if service is listener.open_services else listener.unread_bytes
                return MethodRoute(handler.stream_unary or handler.stream_stream, window_bytes)
        raise StatusError(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")

    def flush_soon(self, flush: Callable[[], None]) -> None:
        """Call `flush` in the next event loop iteration at the latest, in one callback shared by all connections."""
        if not self._flushes:
            self.loop.call_soon(self.flush)
        self._flushes.append(flush)

    def flush(self) -> None:
        """Flush the connections that have asked for it, unless that would enter libnghttp2 from its own callback."""
        if self.is_in_callback:
            return
        flushes, self._flushes = self._flushes, []
        for flush in flushes:
            flush()
