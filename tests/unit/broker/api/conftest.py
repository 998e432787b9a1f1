"""Clients of the member that `api` serves."""

from collections.abc import AsyncIterator

import pytest

from sybline import limits
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.waiting import HANG_S


@pytest.fixture(autouse=True)
def requests_have_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a pause of the machine, requests of callers without a session are read all the same."""
    monkeypatch.setattr(limits, "UNAUTHENTICATED_REQUEST_S_MAX", HANG_S)


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    """The administrator, logged in."""
    async with api.client() as logged_in:
        yield logged_in


@pytest.fixture
async def other(api: Api) -> AsyncIterator[Client]:
    """Another session of the administrator."""
    async with api.client() as logged_in:
        yield logged_in


@pytest.fixture
async def queue(client: Client) -> None:
    """A queue "q"."""
    await client.create_queue("q")
