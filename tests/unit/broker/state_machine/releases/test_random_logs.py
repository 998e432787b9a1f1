"""The logs that each release has written replay to the same replies and states."""

import pytest

from tests.support.released_logs import SEEDS, recorded, replay, replay_pinned
from tests.support.releases import LATEST_VERSION


def test_golden_log_reproduces_the_replies_and_states_of_release_0_4():
    machine = replay_pinned()
    machine.check_invariants()
    assert machine.version == 4


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("version", range(1, LATEST_VERSION + 1))
def test_random_logs_reproduce_the_replies_and_states_of_each_release(version, seed):
    assert replay(recorded(version, seed).log).version == version
