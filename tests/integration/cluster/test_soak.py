"""The short form of `make bench ONLY=soak`, and a job that outlives its member."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import sybline
from tests.faults.soak import run
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster

pytestmark = pytest.mark.integration


def test_one_soak_round_with_timeouts_restarts_and_rotations_finds_no_violations(tmp_path: Path) -> None:
    command = sys.executable, "-m", run.__name__, "--rounds", "1", "--minutes", "0"
    subprocess.run(command, cwd=run.ROOT, env=os.environ | {"TMPDIR": str(tmp_path)}, check=True)


@pytest.mark.parametrize(
    ("effects", "finding"),
    [
        ("start group0/1 7", "never handled"),
        ("start group0/1 7,start group0/1 8,done group0/1 7", "2 times"),
        ("start group0/1 7,start group0/2 8,done group0/1 7", "overlapped"),
        ("done group0/1 7,event e 7,event e 7,event e 8", "2 times"),
        ("done group0/1 7,crash p 1,crash p 2,crash p 3", "3 times"),
    ],
)
def test_soak_checker_reports_each_kind_of_violation(effects: str, finding: str) -> None:
    (found,) = run.judge([each.split() for each in effects.split(",")], {"group0/1"})
    assert finding in found


async def test_message_acked_after_its_member_is_killed_is_not_redelivered(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue("q", single_active_consumer=True)
            await broker.publish_many("q", [b"1", b"2"])
            broker._connection.members.current = leader - 1
            async with broker.consume("q", prefetch=1) as consumer:
                job = await anext(consumer)
                cluster[leader].kill()
                await job.ack()
                assert (await anext(consumer)).body == b"2"
