"""Members with too few open files: clients cannot use up those for storage and peers, and nothing is lost."""

import asyncio
import os
import resource
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from sybline import limits
from tests.integration.storage.stored_member import FAIL_STOP_STATUS, START_STATUS, MemberEnded, require_clear
from tests.support import cluster as cluster_support
from tests.support import raw_http2 as h2
from tests.support.client import Client, logged_in
from tests.support.cluster import Cluster
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = pytest.mark.integration
QUEUE = "files"
CONNECTIONS = 80  # what the limit of these tests leaves for clients


@pytest.fixture
def allow_open_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Set the open file limit for members started from now on, as `ulimit -n` does."""

    def allow(number: int) -> None:
        script = tmp_path / f"sybline-{number}"
        script.write_text(f'#!/bin/sh\nulimit -n {number}\nexec "{cluster_support.SYBLINE}" "$@"\n')
        script.chmod(0o700)
        monkeypatch.setattr(cluster_support, "SYBLINE", script)

    return allow


@pytest.fixture
def flood() -> Iterator[Callable[[int, int], list[socket.socket]]]:
    """Open idle connections."""
    with ExitStack() as opened:

        def connect(port: int, count: int) -> list[socket.socket]:
            return [
                opened.enter_context(socket.create_connection(("127.0.0.1", port), timeout=60)) for _ in range(count)
            ]

        yield connect


def open_files(cluster: Cluster, member: int) -> int:
    process = cluster[member].process
    assert process is not None
    return len(os.listdir(f"/proc/{process.pid}/fd"))


async def publish_numbers(client: Client, numbers: range) -> list[bytes]:
    bodies = [f"{number:04}".encode() for number in numbers]
    for body in bodies:
        await client.publish(QUEUE, body)
    return bodies


async def test_low_open_file_limit_prevents_startup(tmp_path: Path, allow_open_files: Callable[[int], None]) -> None:
    allow_open_files(100)
    with Cluster(tmp_path / "members", members=1) as cluster:
        cluster[1].start()
        await wait_for(lambda: not cluster[1].is_running, what="an end")
        assert cluster[1].wait_stopped() == START_STATUS
        assert "ulimit -n" in cluster[1].log_text().splitlines()[-1]


async def test_client_connections_cannot_exhaust_descriptors_for_storage_and_peers(
    tmp_path: Path, allow_open_files: Callable[[int], None], flood: Callable[[int, int], list[socket.socket]]
) -> None:
    allow_open_files(limits.OWN_OPEN_FILES_MAX + CONNECTIONS)
    with Cluster(tmp_path / "members", settings={"SNAPSHOT_THRESHOLD": "100"}) as cluster:
        leader = await cluster.start_and_wait()
        follower = leader % 3 + 1
        async with await logged_in(cluster[leader].address) as client:
            await client.create_queue(QUEUE)
            before = open_files(cluster, leader)
            held = flood(cluster[leader].grpc_port, 4 * CONNECTIONS)
            taken = await publish_numbers(client, range(150))  # checkpoints among them
            assert open_files(cluster, leader) <= before + CONNECTIONS + 20

            await asyncio.to_thread(cluster[follower].kill)
            taken += await publish_numbers(client, range(150, 200))
            await cluster.restart(follower)  # members can still reach each other
            for connection in held:
                connection.close()
            await wait_until(lambda: can_log_in(cluster[leader].address), what="room for a new client")
            assert await client.drain(QUEUE) == taken


@pytest.mark.parametrize(("wanted", "accepted"), [(20_000, 60), (21, 21)])
async def test_grpcio_accepts_a_connection_for_each_free_file_up_to_its_setting(
    tmp_path: Path,
    allow_open_files: Callable[[int], None],
    flood: Callable[[int, int], list[socket.socket]],
    wanted: int,
    accepted: int,
) -> None:
    """REST takes 20 of the 80 files."""
    allow_open_files(limits.OWN_OPEN_FILES_MAX + CONNECTIONS)
    settings = {"SYBLINE_GRPC__ENGINE": "grpcio", "SYBLINE_GRPC__MAX_CONNECTIONS": str(wanted)}
    with Cluster(tmp_path / "members", members=1, settings=settings) as cluster:
        cluster[1].start()  # A probe of its readiness would take a connection.
        await wait_for(lambda: "member_started" in cluster[1].log_text(), what="the start")
        assert sum(map(is_served, flood(cluster[1].grpc_port, CONNECTIONS))) == accepted


def is_served(connection: socket.socket) -> bool:
    try:
        connection.sendall(h2.PREFACE + h2.settings())
        return bool(connection.recv(1))
    except ConnectionError:
        return False


async def can_log_in(address: str) -> bool:
    try:
        async with await logged_in(address, timeout_s=HANG_S):
            return True
    except grpc.aio.AioRpcError:
        return False


async def test_descriptor_exhaustion_stops_the_member_without_data_loss(tmp_path: Path) -> None:
    """The limit is set to the number of open files, so that not even storage can open one."""
    with Cluster(tmp_path, members=1, settings={"SNAPSHOT_THRESHOLD": "100"}) as cluster:
        await cluster.start_and_wait()
        async with await logged_in(cluster[1].address) as client:
            await client.create_queue(QUEUE)
            taken = await publish_numbers(client, range(50))
            process = cluster[1].process
            assert process is not None
            _, hard = resource.prlimit(process.pid, resource.RLIMIT_NOFILE)
            resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (3, hard))
            number = len(taken)
            while cluster[1].is_running and number < 1000:
                try:
                    taken += await publish_numbers(client, range(number, number + 1))
                except grpc.aio.AioRpcError:
                    break
                number += 1
        await wait_for(lambda: not cluster[1].is_running, what="the end")
        ended = MemberEnded(cluster[1].wait_stopped(), cluster[1].log_text())
        assert ended.status == FAIL_STOP_STATUS
        require_clear(ended, "Too many open files", "a checkpoint")
        require_clear(ended, str(cluster[1].data_dir), "a checkpoint")
        await cluster.restart()
        async with await logged_in(cluster[1].address) as client:
            found = await client.drain(QUEUE)
        assert found[: len(taken)] == taken
