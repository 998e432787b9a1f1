"""What release 0.7.0 does where state version 8 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.queues.structures.error_texts import NOT_KEPT
from tests.broker.state_machine.releases.script import before
from tests.support.replicas import ranges_of


@before("ERROR_BUDGET", QUEUE_ERRORS_BYTES_MAX=3_600, new_limits={"ALL_ERRORS_BYTES_MAX": 1_000})
def error_texts_have_only_the_limit_of_their_queue(log):
    whole = [f"KeyError: ä{number:0>448}" for number in range(7)]
    log.queue("q")
    log.publish("q", 9)
    for position, error in zip(log.fetch(log.root, "q"), (*whole, "OSError: 1", whole[0]), strict=True):
        log.do(c.NackWithError(log.root, "q", ranges_of([position]), error=error))
    log.one_tick()
    kept = [each.error for each in log.machine.peek("q", 0)]
    assert kept == [*whole[:5], "KeyError: …", "KeyError: …", NOT_KEPT, whole[0]]


@before("LATE_ACKS_WHILE_WAITING")
def late_ack_fails_in_a_backoff_and_under_a_group_rate(log):
    for name, options in {"backoff": {"retry_delay_ms": 60_000}, "rate": {"group_rate_limit": 5}}.items():
        log.queue(name, **options)
        log.send(name, group="acme")
        held = log.fetch(log.root, name, lease_ms=1_000)
        log.one_tick(2_000)
        assert log.settle(log.root, name, held).failed
        log.do(c.Purge(log.root, name, include_leased=False))
