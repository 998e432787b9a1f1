"""The product's replication under every fault configuration, on a virtual clock."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.configurations import CONFIGURATIONS
from tests.simulation.schedules import SCHEDULES
from tests.simulation.simulation import simulate
from tests.support.repository import ROOT

pytestmark = pytest.mark.simulation
SEEDS = (range(1), pytest.param(range(1, 14), marks=pytest.mark.slow))  # of each configuration
DAMAGE_SEEDS_MAX = 4  # These runs go on until files were compacted and repaired, so they take longer.
SHARE = 1 / 2  # of a configuration's time under faults: more runs find more than longer ones
REGRESSIONS = Path(__file__).parent / "regressions/seeds.txt"
FINGERPRINTS = """
from tests.simulation.simulation import simulate
for name in ("everything", "product-state", "membership"):
    outcome = simulate(name, 7)
    print(name, outcome.fingerprint, sorted(outcome.totals.items()))
"""


def must_pass(name: str, seed: int, seconds: float | None = None) -> None:
    outcome = simulate(name, seed, seconds)
    if outcome.violation is not None:
        again = f"make test SUITE=sim SEED={seed} CONFIG={name}" + (f" VIRTUAL_S={seconds:g}" if seconds else "")
        pytest.fail(f"{name}, seed {seed}: {outcome.violation}\nagain: {again}")
    assert outcome.totals["acknowledged"], "nothing was written: the run proves nothing"
    assert outcome.totals["elections"]
    faults = sum(number for what, number in outcome.totals.items() if what.startswith("fault "))
    assert faults or not CONFIGURATIONS[name].faults


@pytest.mark.parametrize("seeds", SEEDS, ids=["one seed", "more seeds"])
@pytest.mark.parametrize("name", CONFIGURATIONS)
def test_random_simulation_runs_violate_no_invariant(name: str, seeds: range) -> None:
    seconds = round(CONFIGURATIONS[name].seconds * SHARE, 1)
    for seed in seeds[:DAMAGE_SEEDS_MAX] if CONFIGURATIONS[name].has_damage else seeds:
        must_pass(name, seed, seconds)


def regressions() -> list[tuple[str, int]]:
    lines = [
        line.split("|")
        for line in REGRESSIONS.read_text(encoding="utf-8").splitlines()
        if line and not line.startswith("#")
    ]
    return [(name.strip(), int(seed)) for name, seed, _ in lines]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "seed"), regressions())
def test_regression_seeds_pass(name: str, seed: int) -> None:
    must_pass(name, seed)


@pytest.mark.parametrize("name", SCHEDULES)
def test_scripted_fault_scenario_violates_no_invariant(name: str) -> None:
    SCHEDULES[name]()


@pytest.mark.slow
def test_a_seed_gives_the_same_run_in_every_process() -> None:
    printed = []
    for hash_seed in ("0", "12345"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)}
        done = subprocess.run(
            [sys.executable, "-c", FINGERPRINTS],
            cwd=ROOT,
            env=environment,
            capture_output=True,
            text=True,
            check=True,
            timeout=500,
        )
        printed.append(done.stdout)
    assert printed[0] == printed[1]
    assert "everything" in printed[0]


@pytest.mark.parametrize("seed", [2001535, 2001725])
def test_undetected_disconnect_causes_no_false_invariant_violation(seed: int) -> None:
    assert simulate("membership-partitions", seed, 4.0).violation is None
