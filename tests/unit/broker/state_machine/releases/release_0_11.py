"""What release 0.11.0 does where state version 12 has another rule."""

from sybline.state_machine import commands as c
from tests.unit.broker.state_machine.releases.script import before


@before("SECONDS_AFTER_DOWNTIME")
def message_after_a_downtime_shares_its_second_with_those_before(log):
    log.queue("q")
    log.do(c.SetClock(0))
    log.now_ms += 100
    log.do(c.SetClock(60_000))
    log.publish("q")
