"""grpc.aio loses the status of a streaming RPC that ends during a write."""

import asyncio
from unittest.mock import Mock

import grpc
import pytest

from sybline.client.streams import run_duplex
from sybline.v1 import mq_pb2
from tests.support.api_server import Api
from tests.support.python_client import connect


@pytest.mark.parametrize(("has_ended", "code"), [(True, "UNAUTHENTICATED"), (False, "INTERNAL")])
async def test_an_ended_session_is_not_taken_for_a_broken_connection(api: Api, has_ended: bool, code: str) -> None:
    async def read() -> None:
        nothing = grpc.aio.Metadata()
        raise grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, nothing, nothing, details="Internal error from Core")

    async with connect(api) as broker:
        session = await broker._connection.session()
        if has_ended:
            await broker._connection.call("LogOut", mq_pb2.LogOutRequest())
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await run_duplex(session, Mock(), read(), asyncio.sleep(0))
        assert raised.value.code().name == code
