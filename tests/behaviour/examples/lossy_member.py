"""A proxy in front of a member. It loses the response to the first publish, which programs must survive."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc

from sybline.v1.streams_pb2 import ConsumeRequest
from tests.support.channels import open_channel
from tests.support.client import Metadata
from tests.support.cluster import CHANNEL_OPTIONS

PUBLISH, CONSUME = "/sybline.v1.Messaging/PublishMessage", "/sybline.v1.Streams/Consume"


class LossyMember(grpc.GenericRpcHandler):
    """Forwards every call. The first publish fails although its message is stored."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel
        self.calls: Counter[str] = Counter()  # begun so far, by method
        self.keepalives = 0

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return the handler of any method; it sees bytes."""
        method = handler_call_details.method
        self.calls[method] += 1
        is_first = self.calls[method] == 1

        async def call(request: bytes, context: Any) -> bytes:
            forwarded = self._channel.unary_unary(method)(request, metadata=_session(context))
            try:
                response = await forwarded
            except grpc.aio.AioRpcError as error:
                await context.abort(error.code(), error.details())
            if method == PUBLISH and is_first:
                await context.abort(grpc.StatusCode.UNAVAILABLE, "the confirm was lost")
            headers = await forwarded.initial_metadata()
            await context.send_initial_metadata([each for each in headers if each[0].startswith("syb-")])
            return response

        async def stream(requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
            forwarded = self._channel.stream_stream(method)(
                self._count_keepalives(requests), metadata=_session(context)
            )
            try:
                async for response in forwarded:
                    yield response
            except grpc.aio.AioRpcError as error:
                await context.abort(error.code(), error.details())
            finally:
                forwarded.cancel()

        if method == CONSUME:
            return grpc.stream_stream_rpc_method_handler(stream)
        return grpc.unary_unary_rpc_method_handler(call)

    async def _count_keepalives(self, requests: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for request in requests:
            self.keepalives += ConsumeRequest.FromString(request).keepalive
            yield request


def _session(context: Any) -> Metadata:
    return tuple(each for each in context.invocation_metadata() if each[0].startswith(("authorization", "syb-")))


@asynccontextmanager
async def lossy_member(address: str, port: int) -> AsyncIterator[LossyMember]:
    """Serve on a port for the time of a block."""
    server = grpc.aio.server()
    server.add_insecure_port(f"127.0.0.1:{port}")
    async with open_channel(address, CHANNEL_OPTIONS, None) as channel:
        member = LossyMember(channel)
        server.add_generic_rpc_handlers((member,))
        await server.start()
        try:
            yield member
        finally:
            await server.stop(None)
