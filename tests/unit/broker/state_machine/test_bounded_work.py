"""No command and no tick does more work as the state grows. Work is counted in function calls, not in time."""

import cProfile
from collections import Counter
from typing import get_args

import pytest

from sybline.state_machine import commands
from tests.support import heavy_loads
from tests.support.plain_log import PlainLog

LARGE = heavy_loads.LARGEST
CALLS_MAX = 200_000  # About 100 ms.
CALLS_PER_ITEM_MAX = 120
_SLACK = 2_000  # A larger state has a few more chunks and pages.


def count_calls(load, size, version=None):
    """Return the most calls that one entry took, by the name of its command."""
    log, most = PlainLog() if version is None else PlainLog(version=version), Counter()
    step = load(log, size)

    def run(command, apply):
        profile = cProfile.Profile()
        reply = profile.runcall(apply)
        name = type(command).__name__
        most[name] = max(most[name], sum(entry.callcount for entry in profile.getstats()))
        return reply

    log.run = run
    heavy_loads.take_step(log, step)
    return most


def grown(load, version=None):
    """Return the commands whose work grows with the state, with their calls at one size and at ten times that size."""
    small, large = (count_calls(load, size, version) for size in (LARGE // 10 + 1, LARGE))
    small["Tick"] = max(small.values())  # At the small size, a command may leave nothing to the ticks.
    return {
        name: (small[name], calls)
        for name, calls in large.items()
        if calls > min(1.5 * small[name] + _SLACK, CALLS_MAX)
    }


@pytest.mark.slow
@pytest.mark.parametrize("load", heavy_loads.BOUNDED)
def test_work_per_log_entry_does_not_grow_with_the_size_of_the_state(load):
    # From version 9 on, this load no longer only waits. The next test has that.
    is_split = load is heavy_loads.many_queues_wait_for_one_queue_of_a_large_fanout
    assert grown(load, version=8 if is_split else None) == {}


@pytest.mark.slow
@pytest.mark.parametrize("size", [LARGE // 10, LARGE])
def test_dead_letters_that_pass_a_full_queue_cost_an_entry_at_most_one_atomic_fanout(size):
    calls = count_calls(heavy_loads.many_queues_wait_for_one_queue_of_a_large_fanout, size)
    assert max(calls.values()) <= max(CALLS_MAX, CALLS_PER_ITEM_MAX * size // 2)


@pytest.mark.slow
@pytest.mark.parametrize("load", heavy_loads.PROPORTIONAL)
def test_cost_of_an_atomic_bulk_command_is_at_most_linear_in_its_item_count(load):
    for size in (LARGE // 100, LARGE // 10):
        assert max(count_calls(load, size).values()) <= CALLS_PER_ITEM_MAX * size


@pytest.mark.slow
def test_cost_measurement_detects_that_publish_cost_grows_with_state_size_at_state_version_3():
    assert set(grown(heavy_loads.large_message_replaces_small_ones, version=3)) == {"Enqueue"}


def test_cpu_cost_tests_cover_every_state_machine_command_except_those_of_upgrades_and_recoveries():
    counted = {
        name
        for load in (
            heavy_loads.small_commands_in_a_large_cluster,
            heavy_loads.all_sessions_end_at_a_restore,
            heavy_loads.a_virtual_host_with_users_is_deleted,
        )
        for name in count_calls(load, 2)
    }
    rare = {"RaiseVersion", "LostEntries", "EndReplay"}  # Once in a release, or in a forced recovery.
    assert {kind.__name__ for kind in get_args(commands.AnyCommand)} - counted == rare
