"""Runs the reader and the writer of a bidirectional stream, for publishers and consumers."""

import asyncio
from collections.abc import Coroutine
from typing import Any

import grpc

from sybline.client.connection import CALL_S


async def run_duplex(call: Any, reading: Coroutine[Any, Any, None], writing: Coroutine[Any, Any, None]) -> None:
    """Read and write a stream until it has ended.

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
    finally:
        reader.cancel()
        writer.cancel()
        call.cancel()
        await asyncio.gather(reader, writer, return_exceptions=True)
