"""What release 0.7.0 does where state version 8 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.queues.structures.error_texts import NOT_KEPT
from tests.support.replicas import ranges_of
from tests.support.schedules import occurrence
from tests.unit.broker.state_machine.releases.script import before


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


@before("OWN_UNIQUE_RULES")
def only_the_options_of_the_first_queue_make_a_message_unique(log):
    log.queue("q", unique_until="ack")
    log.queue("delay", message_ttl_ms=1_000, dead_letter_routing_key="q")
    for name in ("delay", "q"):
        log.send(name, (b"job",) * 3, headers={"x-deduplication-header": "k"})
    log.one_tick(2_000)
    assert len(log.ids("q")) == 4


@before("LONG_DELAYS")
def delay_of_more_than_30_days_is_rejected(log):
    log.queue("q")
    log.send("q", deliver_at_ms=log.now_ms + 32 * 86_400_000)
    assert log.ids("q") == []


@before("PRIORITIES_IN_GROUPS")
def group_with_several_slots_ignores_priorities(log):
    log.queue("q", max_priority=9, group_max_unacked=2)
    for priority in (0, 9):
        log.send("q", group="acme", priority=priority)
    assert log.fetch(log.root, "q") == log.ids("q")


@before("ROUTING_WHEN_DUE")
def delayed_exchange_routes_at_the_publish(log):
    log.queue("q")
    log.delayed_exchange("later", "q")
    log.send("q", exchange="later", delay_ms=1_000)
    assert len(log.ids("q")) == 1


@before("SCHEDULES")
def headers_of_a_schedule_are_ordinary_ones(log):
    log.queue("q")
    log.send("q", (b"job",) * 2, headers=occurrence(log.now_ms))
    assert len(log.ids("q")) == 2
