"""A broker of the Python client, in front of a member's real gRPC server."""

import asyncio
from collections.abc import AsyncIterator

import pytest

import sybline
from sybline.client.connections.http2 import Http2Channel
from tests.support.api_server import Api
from tests.support.python_client import WAIT_S, connect
from tests.unit.broker.client.relay import Relay


@pytest.fixture
async def broker(api: Api) -> AsyncIterator[sybline.Broker]:
    """A connected broker, and the queue "q"."""
    async with asyncio.timeout(2 * WAIT_S), connect(api) as broker:
        await broker.create_queue("q")
        yield broker


@pytest.fixture(params=[None, Http2Channel], ids=["grpc", "http2"])
async def relay(request: pytest.FixtureRequest, api: Api, broker: sybline.Broker) -> AsyncIterator[Relay]:
    """A relay to the member, for brokers with each kind of channel. The queue "q" exists."""
    relay = Relay(api.address, request.param)
    await relay.start()
    yield relay
    await relay.stop()
