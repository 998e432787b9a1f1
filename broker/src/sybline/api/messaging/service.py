"""The service sybline.v1.Streams. Each RPC runs until the client ends it, its maximum age, or member shutdown."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final

import grpc

from sybline import limits
from sybline.api.dispatch import Dispatcher
from sybline.api.messaging.consume import ConsumeStream
from sybline.api.messaging.publish import PublishStream
from sybline.service.call import Call
from sybline.service.errors import call_error
from sybline.service.member import MemberServices
from sybline.state_machine.accounts.outside import is_external

STREAMS_SERVICE_NAME: Final = "sybline.v1.Streams"
_AGE_JITTER: Final = 0.1  # Jitter, so that streams that started together do not end together.


def max_stream_lifetime_s(age_s: float) -> float:
    """Return the longest lifetime of a streaming RPC: its maximum age plus the time to ack its last messages."""
    return (1 + _AGE_JITTER) * min(age_s, limits.STREAM_AGE_S_MAX) + limits.LEASE_RENEWAL_MS_MAX / 1000


class StreamsService(grpc.GenericRpcHandler):
    """The gRPC service sybline.v1.Streams, which also ends each streaming call at its maximum age."""

    def __init__(self, services: MemberServices, dispatcher: Dispatcher, *, age_s: float) -> None:
        """A streaming RPC is ended after `age_s` seconds, with 10% jitter, and the client then opens a new one."""
        self._services = services
        self._api_context = services.api_context
        self._gate = services.gate
        self._long_calls = services.long_calls
        self._age_s = min(age_s, limits.STREAM_AGE_S_MAX)
        self._handlers = {
            path: dispatcher.stream_handler(path, self._with_max_age(build))
            for path, build in (
                (f"/{STREAMS_SERVICE_NAME}/Publish", PublishStream),
                (f"/{STREAMS_SERVICE_NAME}/Consume", ConsumeStream),
            )
        }

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "grpc.RpcMethodHandler[bytes, bytes] | None":
        """Return the handler of a call, or None if it is for another service."""
        return self._handlers.get(handler_call_details.method)

    def _with_max_age(self, build: type[PublishStream | ConsumeStream]) -> Callable[[Call], Awaitable[None]]:
        async def serve_until_max_age(call: Call) -> None:
            if self._long_calls.has_ended:
                text = "this member is shutting down: open the streaming RPC on another one"
                raise call_error("UNAVAILABLE", text, reason="NOT_APPLIED", retry_after_s=0.0)
            stream = build(self._services, call)
            with self._long_calls.track_call(call.caller, stream.end):
                age_s = self._age_s * random.uniform(1 - _AGE_JITTER, 1 + _AGE_JITTER)
                if is_external(call.caller.consumer):  # The state machine does not know when its token expires.
                    left_ms = await self._gate.token_until_ms(call) - self._api_context.log.now_ms()
                    age_s = min(age_s, left_ms / 1000)
                timer = asyncio.get_running_loop().call_later(age_s, stream.end)
                try:
                    await stream.serve()
                finally:
                    timer.cancel()

        return serve_until_max_age
