"""Whichever way a connection ends, on any listener, nothing of it stays in memory, even without the garbage collector.

The member runs in this process, on the event loop that it uses in production, so that its objects can be counted.
"""

import asyncio
import contextlib
import gc
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from itertools import product
from pathlib import Path

import pytest
import uvloop

from sybline import limits
from sybline.app import MemberProcess
from sybline.client.connections.access import Access
from sybline.config import load_settings
from sybline.console.serving import serve
from sybline.replication.peers import transport
from sybline.state_machine.queues.queue_page import PagedQueue
from tests.support.churn import ENDINGS, SILENT_ENDINGS, Churn, build_cluster, list_ports
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, WaitTimedOut, wait_for

pytestmark = pytest.mark.integration

_COUNTED = (
    *("sybline.amqp.", "sybline.api.", "sybline.http.", "sybline.rest.", "sybline.management.", "sybline.tls.streams"),
    *("sybline.delivery.", "sybline.service.call", "sybline.replication.peers.", "sybline.state_machine.queues.queue"),
    *("uvicorn.protocols", "h11._connection", "starlette.requests"),
)
_CACHED = ("MethodRoute", "UnauthenticatedCalls", "EntryBodies", "_MetricsMiddleware", "QueueCounters")


def count_objects() -> Counter[str]:
    objects = gc.get_objects()
    names = {f"{kind.__module__}.{kind.__name__}": count for kind, count in Counter(map(type, objects)).items()}
    counts = Counter(
        {name: count for name, count in names.items() if name.startswith(_COUNTED) and not name.endswith(_CACHED)}
    )
    counts["TLS sessions"] = sum(type(each) is ssl.SSLObject and each.server_side for each in objects)
    return counts


@contextlib.asynccontextmanager
async def serving_all_listeners(directory: Path, *, has_tls: bool) -> AsyncIterator[Churn]:
    cluster = build_cluster(directory, members=1, has_tls=has_tls)
    ports = list_ports(cluster[1]) | {"console": free_port()}
    member = MemberProcess(load_settings(None, cluster[1].environment))
    await member.start()
    access = Access((cluster[1].address,), "", "")
    console = asyncio.create_task(serve(access, f"127.0.0.1:{ports['console']}", is_secure=False, say=print))
    try:
        await member.become_ready()
        yield Churn(ports, cluster.trust)
    finally:
        console.cancel()
        await asyncio.wait([console])
        await member.stop()


async def expect_nothing_beyond(before: Counter[str], ending: str) -> None:
    with contextlib.suppress(WaitTimedOut):
        await wait_for(lambda: not count_objects() - before, what="no objects", deadline_s=HANG_S / 4, poll_s=0.1)
    assert not (left := count_objects() - before), f"after {ending}: {dict(left)}"


def shorten_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("GRPC_HANDSHAKE_S", "GRPC_KEEPALIVE_S", "GRPC_PING_TIMEOUT_S", "AMQP_LOGIN_S_MAX"):
        monkeypatch.setattr(limits, name, 1.0)
    for name in ("HTTP_TLS_S", "HTTP_STUCK_S", "PROXY_KEEP_ALIVE_S"):
        monkeypatch.setattr(limits, name, 1.0)
    monkeypatch.setattr(transport, "TLS_TIMEOUT_S", 1.0)
    monkeypatch.setattr(transport, "HANDSHAKE_TIMEOUT_S", 2.0)


async def retry_if_disconnected(step: Callable[[], Awaitable[None]]) -> None:
    """On a busy machine, a timeout of the member may end a connection before its work is done."""
    for _ in range(10):
        with contextlib.suppress(AssertionError, ConnectionError, EOFError, RuntimeError, ssl.SSLError):
            return await step()
    return await step()


async def end_connections(directory: Path, rounds: Sequence[Sequence[str]], *, has_tls: bool) -> None:
    async with serving_all_listeners(directory, has_tls=has_tls) as churn:
        gc.collect()
        before = count_objects() + Counter({f"{PagedQueue.__module__}.PagedQueue": 1})  # That of `prepare`.
        await retry_if_disconnected(churn.prepare)
        for endings in rounds:
            cases = product(churn.ports, endings, (False, True))
            visits = [partial(churn.visit, listener, ending, is_busy=is_busy) for listener, ending, is_busy in cases]
            await asyncio.gather(*map(retry_if_disconnected, visits))
            await expect_nothing_beyond(before, " and ".join(endings))


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("ended_by", ["client", "member"])
def test_closed_connection_leaks_no_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ended_by: str, has_tls: bool
) -> None:
    if ended_by == "member":  # Otherwise the timeouts stay long, because they would hide what a timer holds.
        shorten_timeouts(monkeypatch)
    rounds = [SILENT_ENDINGS] if ended_by == "member" else [[each] for each in ENDINGS]
    gc.disable()
    try:
        uvloop.run(end_connections(tmp_path, rounds, has_tls=has_tls))
    finally:
        gc.enable()
