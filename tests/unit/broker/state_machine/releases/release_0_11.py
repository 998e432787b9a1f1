"""What release 0.11.0 does where state version 12 has another rule."""

from sybline.state_machine import commands as c
from tests.support.replicas import batch
from tests.unit.broker.state_machine.releases.script import before


@before("SECONDS_AFTER_DOWNTIME")
def message_after_a_downtime_shares_its_second_with_those_before(log):
    log.queue("q")
    log.do(c.SetClock(0))
    log.now_ms += 100
    log.do(c.SetClock(60_000))
    log.publish("q")


@before("HASHED_IDEMPOTENCY_KEYS")
def state_has_the_idempotency_keys_themselves(log):
    log.queue("q")
    for _ in range(2):
        log.do(batch(log.root, ("q", b"body"), key="once"))
    assert len(log.ids("q")) == 1


@before("TABLE_SHARES", SESSIONS_PER_USER_MAX=20)
def tables_ignore_the_memory_of_the_leader(log):
    log.do(c.AdoptSettings((("spare_memory_bytes", "0"),)))
    log.queue("q")
    log.session("second")
    log.publish("q")
