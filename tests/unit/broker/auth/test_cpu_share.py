"""A login gets a share of the CPU, and a flood of them yields to the event loop."""

import itertools
import os

import pytest

from sybline.auth.cpu_share import CpuShare
from sybline.util.operating_system import IS_LINUX
from tests.support.manual_clock import ManualClock


@pytest.mark.skipif(not IS_LINUX, reason="only Linux can renice a thread")
def test_password_hashing_runs_at_low_priority_only_after_exceeding_its_cpu_budget() -> None:
    clock, normal = ManualClock(), os.nice(0)
    share, low = CpuShare(clock, itertools.count(0, 0.6).__next__), min(normal + 10, 19)
    assert [share.run(lambda: os.nice(0)) for _ in range(4)] == [normal, normal, low, low]
    clock.now_s += 2
    assert [share.run(lambda: os.nice(0)) for _ in range(2)] == [normal, low]
