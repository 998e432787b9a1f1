"""What a job history may lack is part of the stored state (Q-20)."""

from sybline.state_machine import commands as c
from sybline.state_machine import versions
from tests.support.checkpoints import PageStore
from tests.unit.broker.state_machine.releases.script import Script


def test_gap_reaches_the_next_checkpoint_although_nothing_else_has_changed():
    log, disk, gap = Script(versions.KNOWN), PageStore(), c.HistoryGap("alarm", 0, 0, 1, 2)
    log.queue("q")
    log.do(c.SetJobDefaults(log.root, "q", enabled=True, history_ms=5_000))
    disk.write(first := log.machine.begin_checkpoint(1))
    log.do(c.RecordJobRuns(log.root, (), (), memoryview(b""), gaps=((log.machine.job_history("q").number, gap),)))
    disk.write(log.machine.begin_checkpoint(first.next_page))
    assert disk.load().job_history("q").coverage.gaps == (gap,)
