"""Implements grpc.health.v1.Health.

The library's servicer is not used, because its Watch streams never end and would block a drain.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, TypeAlias

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

_Context: TypeAlias = "grpc.aio.ServicerContext[health_pb2.HealthCheckRequest, health_pb2.HealthCheckResponse]"
_Response = health_pb2.HealthCheckResponse
_SERVING: Final = _Response(status=_Response.SERVING)
_NOT_SERVING: Final = _Response(status=_Response.NOT_SERVING)
_UNKNOWN: Final = _Response(status=_Response.SERVICE_UNKNOWN)


class HealthService(health_pb2_grpc.HealthServicer):
    """Reports one status for the whole member, under each service name and under the empty name."""

    def __init__(self, *services: str) -> None:
        self._names = frozenset(("", *services))
        self._is_serving = False
        self._is_ended = False
        self._changed = asyncio.Event()  # Replaced after each change.

    def set_serving(self, serving: bool) -> None:
        """Change the status and notify all watchers."""
        self._is_serving = serving and not self._is_ended
        self._changed.set()
        self._changed = asyncio.Event()

    def end(self) -> None:
        """Switch to NOT_SERVING permanently, notify the watchers and close their streams."""
        self._is_ended = True
        self.set_serving(False)

    async def Check(self, request: health_pb2.HealthCheckRequest, context: _Context) -> health_pb2.HealthCheckResponse:
        """Return the status of a service of this member."""
        if request.service not in self._names:
            await context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
        return self._status_response(request.service)

    async def Watch(
        self, request: health_pb2.HealthCheckRequest, context: _Context
    ) -> AsyncIterator[health_pb2.HealthCheckResponse]:
        """Yield the status of a service now and whenever it changes."""
        sent = None
        while True:
            changed, is_last, response = self._changed, self._is_ended, self._status_response(request.service)
            if response is not sent:
                yield response
                sent = response
            if is_last:
                return
            await changed.wait()

    def _status_response(self, service: str) -> health_pb2.HealthCheckResponse:
        if service not in self._names:
            return _UNKNOWN
        return _SERVING if self._is_serving else _NOT_SERVING
