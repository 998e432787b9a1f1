"""What makes a chaos run fail besides the checker's findings."""

import random
from typing import cast

import pytest

from tests.faults.chaos.rounds import KILL, KILL_ALL, PARTITION, PAUSE, QUICK, Chaos, Round
from tests.faults.chaos.run import FAILOVER_S_MAX, Outcome
from tests.support.checker import Report
from tests.support.cluster import Cluster
from tests.support.load import Load, LoadSettings

LATE_S = FAILOVER_S_MAX + 0.25


def outcome_of(*rounds: Round) -> Outcome:
    """Return the outcome of a run with enough traffic and no findings."""
    load = Load([], LoadSettings(), seed=1)
    chaos = Chaos(cast(Cluster, None), load, QUICK, random.Random(1), rounds=list(rounds))
    return Outcome(Report(findings=[], counts={}), chaos, missing_activity=[])


def test_slow_failover_fails_the_chaos_run_and_the_summary_shows_its_round_and_duration() -> None:
    in_time = Round(1, KILL, "leader 2", was_leader=True, gap_s=FAILOVER_S_MAX)
    late = Round(2, KILL, "leader 3", was_leader=True, gap_s=LATE_S)
    assert outcome_of(in_time).is_good
    outcome = outcome_of(in_time, late)
    assert outcome.is_clean
    assert not outcome.is_good
    assert "late failover: round 2, leader 3 killed: 1.25 s" in outcome.summary()
    assert "round 1" not in outcome.summary()


@pytest.mark.parametrize("fault", [PAUSE, KILL_ALL, PARTITION])
def test_failover_time_limit_does_not_apply_to_pauses_partitions_or_killing_all_members(fault: str) -> None:
    assert outcome_of(Round(1, fault, "leader 2", was_leader=True, gap_s=LATE_S)).is_good
