"""grpc.aio loses the status of a streaming RPC that ends during a write."""

import asyncio
from unittest.mock import Mock

import grpc
import pytest

from sybline.client.connections.streams import run_duplex
from sybline.v1 import mq_pb2
from tests.support.api_server import Api
from tests.support.python_client import connect


async def test_grpc_internal_error_at_the_normal_end_of_an_rpc_or_after_logout_is_not_treated_as_an_outage(
    api: Api,
) -> None:
    async def read() -> None:
        nothing = grpc.aio.Metadata()
        raise grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, nothing, nothing, details="Internal error from Core")

    async with connect(api) as broker:
        session = await broker._connection.session()
        await run_duplex(session, Mock(), read(), asyncio.sleep(0))
        await broker._connection.call("LogOut", mq_pb2.LogOutRequest())
        with pytest.raises(grpc.aio.AioRpcError, match="UNAUTHENTICATED"):
            await run_duplex(session, Mock(), read(), asyncio.sleep(0))
    with pytest.raises(grpc.aio.AioRpcError, match="INTERNAL"):
        await run_duplex(session, Mock(), read(), asyncio.sleep(0))
