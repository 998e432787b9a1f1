"""Power losses of real members on real files: nothing acknowledged is lost. `make test SUITE=power` is the long run."""

import asyncio
import random
from pathlib import Path

import pytest

from tests.faults.chaos.power import Power
from tests.faults.chaos.rounds import POWER_QUICK
from tests.faults.chaos.run import run_chaos
from tests.support.checker import check
from tests.support.cluster import Cluster
from tests.support.load import Load, LoadSettings, running_load
from tests.support.power_loss import NOTHING, lose_power
from tests.support.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1500)]  # a minute on two idle cores
SEED = 4


async def test_power_losses_lose_no_confirmed_messages(tmp_path: Path) -> None:
    outcome = await run_chaos(tmp_path, POWER_QUICK, SEED, power=True)
    assert outcome.is_clean, outcome.summary()


async def test_checker_detects_message_loss_when_fsync_is_disabled(tmp_path: Path) -> None:
    """This shows that the run above would fail if the broker did not sync."""
    settings = LoadSettings(queues=("power",), consumers=0)
    with Cluster(tmp_path) as cluster:
        power = Power(cluster, random.Random(SEED))
        await cluster.start_and_wait()
        # The first checkpoint follows the state version. If it were ahead of the log, the member would not start.
        members = cluster.members.values()
        await wait_for(lambda: all("checkpoint_written" in each.log_text() for each in members), what="checkpoints")
        load = Load(cluster.addresses, settings, seed=SEED)
        async with running_load(load):
            for shim in power.shims.values():
                shim.fail(only="/log-", lose_syncs=1)
            await wait_for(lambda: load.confirmed >= 50, what="confirms")
            await asyncio.to_thread(cluster.kill_all)
            for shim in power.shims.values():
                shim.heal()
                lose_power(shim, power.rng, kept=(NOTHING,))
            await cluster.restart()
            await load.stop()
            drained = await load.drain(quiet_s=1.0)
    report = check(load.history, drained=drained, lease_s=settings.lease_s)
    assert report.number("lost") >= 25, report
