"""Logs of earlier releases replay to the same result, so mixed-version clusters stay consistent."""

import pytest

from tests.support.released_logs import RANDOM, replay, replay_pinned, write_log
from tests.support.releases import BY_STATE_VERSION


def test_golden_log_reproduces_the_replies_and_states_of_release_0_4():
    machine = replay_pinned()
    machine.check_invariants()
    assert machine.version == 4


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 5))
@pytest.mark.parametrize(("version", "commit"), BY_STATE_VERSION.items())
def test_random_logs_reproduce_the_replies_and_states_of_each_release(commit, version, seed):
    assert replay(write_log(commit, RANDOM.format(seed=seed, length=1_500))).version == version
