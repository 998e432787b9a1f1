"""What clients and administrators see of a real member whose state differs from the others'."""

import asyncio
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import sybline
from sybline.state_machine import versions
from tests.support.admin_cli import run_members
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster
from tests.support.waiting import HANG_S, wait_until
from tests.upgrades.mixed.released_output import wait_for_version

pytestmark = pytest.mark.integration
# SIGUSR1 changes a counter of its streams. It demands no snapshot before SIGUSR2.
FAULTY = """#!{python}
import runpy, signal
from sybline.replication.raft.snapshot_demand import FullSnapshotRequests
from sybline.replication.state_check import StateCheck

checks, init, step = [], StateCheck.__init__, FullSnapshotRequests.step
StateCheck.__init__ = lambda self, **parts: checks.append(self) or init(self, **parts)
FullSnapshotRequests.step = lambda *_: None

def corrupt(*_):
    for stream in checks[0]._state.machine._state.streams.values():
        stream.counters.published += 100

signal.signal(signal.SIGUSR1, corrupt)
signal.signal(signal.SIGUSR2, lambda *_: setattr(FullSnapshotRequests, "step", step))
runpy.run_module("sybline", run_name="__main__")
"""


async def test_diverged_member_delivers_no_stream_messages_until_it_is_repaired(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = own_cluster(settings=STEADY)
    cluster[3].program = program = tmp_path / "faulty"
    program.write_text(FAULTY.format(python=sys.executable))
    program.chmod(0o755)
    await cluster.start_and_wait()
    await wait_for_version(cluster, versions.KNOWN)

    async def is_listed(text: str) -> bool:
        return text in (await run_members(cluster[1].address, "list")).out

    login = {"username": ADMIN, "password": ADMIN_PASSWORD, "timeout": HANG_S}
    async with (
        sybline.connect(cluster[1].address, **login) as sound,
        sybline.connect(cluster[3].address, **login) as faulty,
    ):
        await sound.create_queue("ledger", queue_type="stream")
        await sound.publish("ledger", b"before")
        async with faulty.consume("ledger", start="first") as reader, asyncio.timeout(HANG_S):
            await (await reader.receive()).ack()
            cluster[3].signal(signal.SIGUSR1)
            await wait_until(lambda: is_listed("Unhealthy: its state differs"), what="the verdict")
            await sound.publish("ledger", b"after")
            assert (await cluster.http_get(3, "/readyz"))[0] == 503
            assert (await cluster.metrics(3))["sybline_state_divergences_total"] == 1
            await wait_until(lambda: is_listed("(member-3): state divergences since its start: 1"), what="the count")
            receiving = asyncio.create_task(reader.receive())
            await asyncio.wait([receiving], timeout=1)
            assert not receiving.done()
            cluster[3].signal(signal.SIGUSR2)
            message = await receiving
            assert (message.offset, message.body) == (1, b"after")
    await cluster.wait_serving(3)
