"""A change in a member's reachability triggers one reconcile within seconds."""

import asyncio

import pytest

from sybline_operator import limits
from sybline_operator.process.silence import ReachabilityMonitor
from tests.support.ports import free_port
from tests.support.waiting import HANG_S

KEY = ("here", "orders")


async def serve(port: int) -> asyncio.Server:
    """Listen as a member does, and send nothing."""
    return await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", port)


async def test_change_in_member_reachability_triggers_one_reconcile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SILENCE_TIMEOUT_S", HANG_S)  # a port where nothing listens refuses at once
    woken: list[tuple[str, str]] = []
    detector = ReachabilityMonitor()
    ports = [free_port(), free_port()]
    servers = [await serve(port) for port in ports]

    async def check() -> int:
        async with asyncio.timeout(HANG_S):
            await detector.check(lambda *key: woken.append(key))
        return len(woken)

    detector.set_members(KEY, [("127.0.0.1", port) for port in ports])
    assert await check() == 0
    servers[0].close()
    await servers[0].wait_closed()
    assert await check() == 1
    assert await check() == 1, "it is told once"
    servers[0] = await serve(ports[0])
    assert await check() == 2
    servers[1].close()
    await servers[1].wait_closed()
    detector.forget(KEY)
    assert await check() == 2, "a cluster that is gone is not checked"
    servers[0].close()
    assert set(woken) == {KEY}
