"""Reconciles against the real gRPC API of a member in this process, and an API server in memory."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from sybline.client.connections.access import Access
from sybline_operator.topology.brokers import Brokers
from tests.support.api_server import serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.unit.operator.topology_world import World


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    async with serving_api() as api:
        access = Access((api.address,), ADMIN, ADMIN_PASSWORD)
        monkeypatch.setattr(Brokers, "_read_access", lambda *_, **__: access)
        world = World(api)
        try:
            yield world
        finally:
            await asyncio.to_thread(world.close)
