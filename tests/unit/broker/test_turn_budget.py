"""Handshakes and logins of all listeners share a budget in each turn of the event loop."""

import asyncio
import contextlib
import socket
import ssl
import time
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

from sybline.app import MemberProcess
from sybline.config import load_settings
from sybline.tls.streams import attach_protocol
from sybline.util import turn_budget
from sybline.util.turn_budget import STEPS_PER_TURN_MAX, ConnectionWorkQueue
from tests.support.certificates import Authority, client_context, server_credentials
from tests.support.churn import build_cluster, list_ports
from tests.support.engines import require_nghttp2
from tests.support.waiting import HANG_S


async def test_long_backlog_of_callbacks_runs_in_order_and_does_not_starve_other_callers() -> None:
    crowded, ran = ConnectionWorkQueue(), list[object]()
    for number in range(1_000):
        crowded.run(partial(ran.append, number))
    assert 0 < len(ran) <= STEPS_PER_TURN_MAX
    ConnectionWorkQueue().run(partial(ran.append, "probe"))
    await crowded.wait_for_loop_budget()
    assert ran.index("probe") <= 2 * STEPS_PER_TURN_MAX
    assert [each for each in ran if each != "probe"] == list(range(1_000))


@pytest.mark.slow
async def test_tls_handshakes_of_all_listeners_share_one_time_budget_per_loop_iteration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_nghttp2()
    cluster = build_cluster(tmp_path, members=1)
    assert cluster.trust is not None
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        cluster.trust.http_context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    request, turn, by_turn, shake_hands = hello.read(), 0, Counter[int](), ssl.SSLObject.do_handshake
    member = MemberProcess(load_settings(None, cluster[1].environment))
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(HANG_S):
        await member.start()
        stack.push_async_callback(member.stop)
        monkeypatch.setattr(turn_budget, "TURN_S", 1e-9)  # As if each handshake took all the time of a turn.
        monkeypatch.setattr(ssl.SSLObject, "do_handshake", lambda tls: by_turn.update([turn]) or shake_hands(tls))
        ports = [port for name, port in list_ports(cluster[1]).items() if name != "peers"] * 10
        for port in ports:
            stack.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(request)
        while by_turn.total() < len(ports):
            turn += 1
            await asyncio.sleep(0)
    assert max(by_turn.values()) <= 2  # This task counts a turn at another point than the budget does.


@pytest.mark.slow
async def test_tls_handshake_timeout_excludes_the_time_spent_queued(tmp_path: Path) -> None:
    authority, lane, (ours, theirs) = Authority(), ConnectionWorkQueue(), socket.socketpair()
    server, client = server_credentials(authority.issue(), authority).context(), client_context(tmp_path, authority)
    for _ in range(300):
        lane.run(partial(time.sleep, 0.01))
    _, (reader, writer) = await asyncio.gather(
        attach_protocol(ours, asyncio.Protocol(), server, lane, timeout_s=2.5),
        asyncio.open_connection(sock=theirs, ssl=client, server_hostname="localhost"),
    )
    writer.close()
    assert await reader.read() == b""
