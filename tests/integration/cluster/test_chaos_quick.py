"""A short chaos run in every test run; `make test SUITE=chaos` is the long one."""

from pathlib import Path

import pytest

from tests.faults.chaos.guarantees.run import QUICK_FAULTS, run_guarantees
from tests.faults.chaos.rounds import QUICK
from tests.faults.chaos.run import run_chaos

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1500)]  # a minute on two idle cores
SEED = 3


async def test_short_run_with_random_faults_violates_no_delivery_guarantee(tmp_path: Path) -> None:
    outcome = await run_chaos(tmp_path, QUICK, SEED)
    assert outcome.is_clean, outcome.summary()


async def test_documented_guarantees_hold_during_outages_and_file_corruption(tmp_path: Path) -> None:
    done = await run_guarantees(tmp_path, SEED, damages=8, faults=QUICK_FAULTS)
    assert done["running"]
    assert done["stopped"]
