"""Successful and failed startups, and unauthenticated clients on the peer port."""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from sybline.state_machine import versions
from tests.support.client import Client, logged_in
from tests.support.cluster import SYBLINE, Cluster
from tests.support.connections import dialled
from tests.support.ports import free_port
from tests.support.upgrades import membership
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.integration


def run_until_exit(environment: dict[str, str], *arguments: str, directory: Path) -> tuple[int, str]:
    """Run `sybline`, which must end by itself; return its exit code and all it printed."""
    done = subprocess.run(
        [str(SYBLINE), *arguments],
        cwd=directory,
        env={"PATH": os.environ["PATH"], "LISTEN_HOST": "127.0.0.1", **environment},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """A valid environment for a single member."""
    return {
        "RAFT_NODE_ID": "1",
        "SERVER_PORT": str(free_port()),
        "PROM_PORT": str(free_port()),
        "RAFT_PORT": str(free_port()),
        "DATA_DIR": str(tmp_path / "data"),
        "SYBLINE_ADMIN_PASSWORD": "password",
        "CLUSTER_SECRET": "secret",
    }


@pytest.mark.parametrize(
    ("name", "value", "said"),
    [
        ("SERVER_PORT", "70000", "70000"),
        ("RAFT_NODE_ID", "zero", "zero"),
        ("ELECTION_TIMEOUT", "-1", "-1"),
        ("TLS_VERIFY_SKIP", "true", "TLS_VERIFY_SKIP"),
        ("NODES", "2,3", "ADDRESSES"),
        ("SYBLINE_ADMIN_PASSWORD", "", "SYBLINE_ADMIN_PASSWORD"),
    ],
)
def test_a_bad_setting_fails_startup_and_is_reported(
    environment: dict[str, str], tmp_path: Path, name: str, value: str, said: str
) -> None:
    changed = {**environment, name: value}
    if not value:
        del changed[name]
    code, text = run_until_exit(changed, "serve", directory=tmp_path)
    assert code != 0
    assert said in text
    assert "Traceback" not in text


def test_admin_password_is_required_outside_development(environment: dict[str, str], tmp_path: Path) -> None:
    del environment["SYBLINE_ADMIN_PASSWORD"]
    code, text = run_until_exit(environment, "serve", directory=tmp_path)
    assert code != 0
    assert "SYBLINE_ADMIN_PASSWORD" in text
    assert not (tmp_path / "data").exists(), "nothing was begun"


@pytest.mark.parametrize("port", ["SERVER_PORT", "PROM_PORT", "RAFT_PORT"])
def test_a_port_in_use_fails_startup(environment: dict[str, str], tmp_path: Path, port: str) -> None:
    with socket.create_server(("127.0.0.1", int(environment[port]))):
        code, text = run_until_exit(environment, "serve", directory=tmp_path)
    assert code != 0
    assert environment[port] in text
    assert "Traceback" not in text


def test_a_data_directory_that_cannot_be_made_fails_startup(environment: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "file").write_text("in the way")
    changed = {**environment, "DATA_DIR": str(tmp_path / "file")}
    code, text = run_until_exit(changed, "serve", directory=tmp_path)
    assert code != 0
    assert str(tmp_path / "file") in text
    assert "Traceback" not in text


def healthcheck(cluster: Cluster) -> tuple[int, str]:
    """Return how the health check of an image with the first member's environment ends."""
    return run_until_exit(cluster[1].environment, "healthcheck", "--timeout=60", directory=cluster.directory)


async def test_single_member_keeps_its_data_across_a_restart(own_cluster: Callable[..., Cluster]) -> None:
    cluster = own_cluster(members=1)
    assert await cluster.start_and_wait() == 1
    async with await logged_in(cluster.addresses[0]) as client:
        await client.create_queue("alone")
        await client.publish("alone", b"a")
    assert healthcheck(cluster) == (0, "")
    cluster[1].kill()
    assert "Connection refused" in healthcheck(cluster)[1]
    await cluster.restart()
    async with await logged_in(cluster.addresses[0]) as client:
        assert await client.drain("alone") == [b"a"]
    assert cluster[1].stop() == 0


async def test_unauthenticated_traffic_on_the_peer_port_has_no_effect(
    cluster: Cluster, own_cluster: Callable[..., Cluster], client: Client
) -> None:
    leader = await cluster.wait_leader()
    for noise in (b"GET / HTTP/1.1\r\n\r\n", os.urandom(4096), b"\xff" * 64, b""):
        async with dialled(cluster[leader].peer_port) as (reader, writer):
            writer.write(noise)
            writer.write_eof()
            async with asyncio.timeout(HANG_S):
                with contextlib.suppress(ConnectionError):
                    await reader.read()  # whatever it answers, it closes
    foreign = own_cluster(settings={"CLUSTER_SECRET": "another secret"})
    peers = {m: f"127.0.0.1:{cluster[m].peer_port}" for m in (1, 2)}
    foreign[3].environment |= {"NODES": "1,2", "ADDRESSES": ",".join(peers.values())}
    await asyncio.to_thread(cluster[3].kill)
    refused = await _handshakes_refused(cluster)
    foreign[3].start()
    try:
        await wait_until(lambda: _more_are_refused(cluster, refused), what="a rejected handshake")
        assert await foreign.says_leader(3, timeout_s=5.0) in (False, None)
        status, _ = await foreign.http_get(3, "/readyz")
        assert status != 200
    finally:
        foreign[3].kill()
    await cluster.wait_leader(among={1, 2})
    await client.create_queue("s2")


async def _handshakes_refused(cluster: Cluster) -> float:
    pages = [await cluster.metrics(member) for member in (1, 2)]
    return sum(page["sybline_peer_handshakes_refused_total"] for page in pages)


async def _more_are_refused(cluster: Cluster, before: float) -> bool:
    return await _handshakes_refused(cluster) > before


# As on a busy machine, the leader's first check of the versions comes later than a password hash would end.
LATE_CHECK = """#!{python}
import functools, runpy
from sybline.replication.calls.state_version import StateVersion

check, first_call_s = StateVersion.upgrade_target, functools.cache(lambda self: self._clock.monotonic_s())
StateVersion.upgrade_target = lambda self, now_s: check(self, now_s) if now_s > first_call_s(self) + 3 else None
runpy.run_module("sybline", run_name="__main__")
"""


async def test_new_cluster_is_ready_only_with_the_newest_state_version(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = own_cluster(members=1)
    cluster[1].program = program = tmp_path / "late"
    program.write_text(LATE_CHECK.format(python=sys.executable))
    program.chmod(0o755)
    await cluster.start_and_wait()
    assert (await membership(cluster, 1)).state_version == versions.KNOWN
