"""Scheduling of a member's work on the event loop."""

import asyncio

import pytest
import uvloop

from sybline.replication.turns import IterationScheduler
from sybline.util.fail_stop import ExitOnError
from tests.support.manual_clock import ManualClock


@pytest.mark.parametrize(("wait_s", "is_timer"), [(0.0, False), (0.0003, True)])
def test_scheduler_uses_a_plain_callback_for_a_zero_delay_and_a_timer_for_a_short_delay(
    wait_s: float, is_timer: bool
) -> None:
    async def wait_once() -> asyncio.Handle | None:
        has_run = asyncio.Event()

        def run(now_s: float) -> float:
            has_run.set()
            return now_s + wait_s

        turns = IterationScheduler(clock=ManualClock(), edge=ExitOnError(pytest.fail), run=run)
        turns.wake()
        await has_run.wait()
        turns.stop()
        return turns._timer

    assert hasattr(uvloop.run(wait_once()), "when") == is_timer  # uvloop turns a timer of 0 ms into a plain callback
