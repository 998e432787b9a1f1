"""One member's API on a real port, in front of a log in memory."""

from collections.abc import AsyncIterator

import pytest

from sybline.auth import session_store
from tests.support.api_server import Api, serving_api
from tests.support.waiting import HANG_S


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with serving_api() as serving:
        yield serving


@pytest.fixture
def redis_has_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests in which Redis answers or refuses connections: a pause of the machine does not make it unreachable."""
    for longest in ("ANSWER_S", "_SOCKET_S"):
        monkeypatch.setattr(session_store, longest, HANG_S)
