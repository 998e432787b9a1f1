"""What release 0.9.0 does where state version 10 has another rule."""

from sybline.state_machine import commands as c
from tests.broker.state_machine.releases.script import before


@before("KEY_EXPIRY")
def waiting_message_keeps_its_key_whatever_its_header_says(log):
    log.queue("q", unique_until="ack")
    for _ in range(2):
        log.send("q", headers={"x-deduplication-header": "k", "x-unique-expires": 1_000})
        log.one_tick(2_000)
    assert len(log.ids("q")) == 1


@before("PROBATION")
def suspect_restricts_its_worker_for_as_long_as_it_is_unacked(log):
    log.queue("q", dlq=True)
    log.publish("q", 2)
    for name in "ab":
        worker = log.session(name)
        log.fetch(worker, "q")
        log.fetch(worker, "q")
        log.do(c.CloseSession(worker, is_broken=True))
    assert len(log.fetch(log.root, "q", lease_ms=60_000)) == 1
    log.tick(30_000)
    assert log.fetch(log.root, "q") == []


@before("MEMBER_LOSSES")
def death_of_a_member_fails_the_only_message_of_a_worker(log):
    log.queue("q", attempts=1, dlq=True)
    jobs, holder = log.publish("q"), c.Caller("root", b"consumerprocess1")
    log.do(c.LeaseMessages(holder, "q", 1, 1_000, 15_000, login=log.connect("worker").consumer))
    log.tick(15_000)
    assert log.ids("q-dlq") == jobs
