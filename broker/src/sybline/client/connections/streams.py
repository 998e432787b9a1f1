"""Runs the reader and the writer of a bidirectional streaming RPC, for publishers and consumers."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

import grpc

from sybline.client.connections.connection import CALL_S, SessionChannel

_LOST_STATUS: Final = "Internal error from Core"  # grpc.aio replaces the status of a call that ends during a write.
_SESSION_CHECK_S: Final = 3.0


async def run_duplex(
    session: SessionChannel, call: Any, reading: Coroutine[Any, Any, None], writing: Coroutine[Any, Any, None]
) -> None:
    """Read and write a streaming RPC until it has ended.

    Raises:
        AioRpcError: the member ended it with an error, or the connection broke.
    """
    reader, writer = asyncio.create_task(reading), asyncio.create_task(writing)
    reader.add_done_callback(lambda _: writer.cancel())
    try:
        await asyncio.wait((reader, writer), return_when=asyncio.FIRST_EXCEPTION)
        if not reader.done():
            failed = writer.exception()
            if failed is not None and not isinstance(failed, grpc.aio.AioRpcError | asyncio.InvalidStateError):
                raise failed
            await asyncio.wait((reader,), timeout=CALL_S)  # no write succeeds once a stream has ended; reading says why
        if not reader.done() or reader.cancelled():  # gRPC cancels a call on which it cannot write
            nothing = grpc.aio.Metadata()
            raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, nothing, nothing, details="the connection broke")
        reader.result()
    except grpc.aio.AioRpcError as error:
        if error.details() != _LOST_STATUS or not await _is_session_alive(session):
            raise
    finally:
        reader.cancel()
        writer.cancel()
        call.cancel()
        await asyncio.gather(reader, writer, return_exceptions=True)


async def _is_session_alive(session: SessionChannel) -> bool:
    """Return whether WhoAmI still succeeds for the session.

    If so, the streaming RPC did not end because of an outage, but for example because it reached its maximum age.

    Raises:
        AioRpcError: The session has expired. That needs a new login, and a failover would not help.
    """
    try:
        who_am_i: Any = session.channel.unary_unary("/sybline.v1.Accounts/WhoAmI")
        await who_am_i(b"", metadata=session.metadata, timeout=_SESSION_CHECK_S)
    except (grpc.aio.AioRpcError, grpc.aio.UsageError) as error:  # The latter means that the channel is closed.
        if isinstance(error, grpc.aio.AioRpcError) and error.code() is grpc.StatusCode.UNAUTHENTICATED:
            raise
        return False
    return True
