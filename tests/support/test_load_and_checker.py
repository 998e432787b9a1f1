"""The load generator and checker pass a correct broker and detect each injected defect."""

import pytest

from tests.support.checker import KINDS, RETURN, Report, check
from tests.support.load import Load, LoadSettings, running_load
from tests.support.memory_broker import DEFECTS, MemoryBroker
from tests.support.waiting import HANG_S, wait_for

SETTINGS = LoadSettings(
    queues=("one",),
    publishers=2,
    consumers=2,
    publish_every_s=0.002,
    fetch_every_s=0.004,
    pause_s=0.001,
    abandon_share=0.02,
    give_up_share=1.0,
    hold_share=1.0,  # so that what is given out twice comes while the first consumer still has it
    hold_s=0.1,
    lease_s=0.5,
    call_timeout_s=HANG_S,
)


async def run_load(defect: str, seed: int = 5) -> Report:
    async with MemoryBroker(defect=defect, lease_s=SETTINGS.lease_s).serving() as address:
        load = Load([address], SETTINGS, seed=seed)
        async with running_load(load):
            await wait_for(lambda: load.confirmed >= 150 and has_nacked(load), what="150 confirms, and a return")
            await load.stop_publishing()
            await load.stop()
            await load.log_out()
            drained = await load.drain(quiet_s=0.6)
    return check(load.history, drained=drained or defect == "lost", lease_s=SETTINGS.lease_s)


def has_nacked(load: Load) -> bool:
    """Return whether a consumer has nacked a message."""
    return any(answer.kind == RETURN for answer in load.history.answers)


async def test_checker_reports_no_violations_for_a_correct_broker() -> None:
    report = await run_load("")
    assert report.is_clean, str(report)
    assert report.counts["redeliveries"] > 0


@pytest.mark.parametrize("defect", DEFECTS)
async def test_checker_reports_the_matching_violation_for_each_injected_broker_defect(defect: str) -> None:
    assert defect in KINDS
    for seed in range(5, 15):  # some defects show only if two consumers meet, which the machine's speed decides
        report = await run_load(defect, seed)
        if report.number(defect) > 0:
            return
    pytest.fail(str(report))
