"""Rare paths on which a mistake would lose a message, or deliver one that is gone."""

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import state
from sybline.state_machine.accounts import login, sessions
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues import timers
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.structures import delays, key_table, runs
from sybline.state_machine.replies import Moved, Reason
from tests.support.command_log import build_log
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import PASSWORD, Replicas, batch, check_live_bodies, frame, ranges_of, reason_of


def declare(log, name, *, size=1_000, max_bytes=0, dlq=False, **features):
    log.apply(c.DeclareQueue(log.root, name, name, size, 3, dlq, max_bytes, QueueFeatures(**features)))


def ids(log, queue):
    return [each.position for each in log.machine.peek(queue, 0)]


def test_purge_of_every_second_message_keeps_the_others_in_order(monkeypatch):
    monkeypatch.setattr(runs, "CHUNK_RUNS", 2)  # The holes make the chunk split.
    log = Replicas()
    log.declare("q")
    published = log.publish("q", 30)
    assert log.apply(c.Purge(log.root, "q", positions=ranges_of(published[1::2]))) == Moved(15)
    check_live_bodies(log.machine)
    assert log.fetch(log.root, "q") == published[::2]


def test_purge_leaves_a_message_expired_that_expired_while_it_was_leased():
    log = Replicas()
    declare(log, "q", dlq=True, message_ttl_ms=1_000)
    log.publish("q")
    leased = log.fetch(log.root, "q")
    log.tick(1_000)
    log.publish("q")
    assert log.apply(c.Purge(log.root, "q")) == Moved(1)
    log.give_back(log.root, "q", leased)
    assert (ids(log, "q"), ids(log, "q-dlq")) == ([], leased)


def test_message_larger_than_a_long_queue_that_drops_is_rejected_and_drops_nothing(monkeypatch):
    monkeypatch.setattr(overflow, "_INSPECTED_MAX", 2)
    log = Replicas()
    declare(log, "q", max_bytes=12, overflow="drop_oldest")
    published = [log.publish("q")[0] for _ in range(3)]
    log.apply(frame(log.root, ("q", bytes(13))))
    assert ids(log, "q") == published


def test_deferred_drops_are_cancelled_when_the_queue_no_longer_drops(monkeypatch):
    monkeypatch.setattr(overflow, "DROPPED_PER_ENTRY_MAX", 1)
    log = Replicas()
    declare(log, "q", max_bytes=12, overflow="drop_oldest")
    published = [log.publish("q")[0] for _ in range(3)] + log.publish("q", body=bytes(12))
    log.apply(c.ConfigureQueue(log.root, "q", 1_000, 3, 12, QueueFeatures(overflow="reject")))
    log.tick()
    assert ids(log, "q") == published[2:]


def test_redrive_stops_at_a_dead_letter_whose_queue_is_gone():
    log = Replicas()
    log.declare("q", dead_letter=True)
    log.apply(c.Bind(log.root, "q-dlq", "shared"))
    declare(log, "gone", dead_letter_routing_key="shared")
    first, second = log.publish("q") + log.publish("gone")
    for name in ("q", "gone"):
        log.discard(log.root, name, log.fetch(log.root, name))
    log.apply(c.DeleteQueue(log.root, "gone"))
    assert log.apply(c.Redrive(log.root, "q-dlq", 10)) == Moved(1)
    assert (ids(log, "q"), ids(log, "q-dlq")) == ([first], [second])


def test_compaction_finds_every_scheduled_body_although_it_asks_for_few_at_a_time(monkeypatch):
    monkeypatch.setattr(key_table, "CHUNK_ROWS", 2)
    log = Replicas()
    log.declare("q")
    for delay_ms in range(1_000, 1_009):
        log.apply(frame(log.root, ("q", b"body"), delivery_options=(c.DeliveryOptions(delay_ms),)))
    found, start, end = [], 0, (log.index + 1) * limits.BATCH_MESSAGES_MAX
    while start < end:
        live = log.machine.live_bodies(start, end, 1)
        found, start = [*found, *live.positions], live.end
    assert found == ids(log, "q")
    assert len(found) == 9


def test_ticks_requeue_the_messages_of_sessions_that_one_command_could_not_end(monkeypatch):
    monkeypatch.setattr(login, "_ENDED_AT_ONCE_MAX", 1)
    log = Replicas()
    log.declare("q")
    published = log.publish("q", 2)
    callers = log.user("ann", "CONSUMER"), log.login("ann", "second")
    for caller in callers:
        log.fetch(caller, "q", 1)
    log.apply(c.DeleteUser(log.root, "ann"))
    assert log.counts("q") == (1, 1, 0)
    assert reason_of(log.settle(callers[1], "q", published[1:])) is Reason.UNAUTHENTICATED
    log.tick()
    assert log.fetch(log.root, "q") == published


def test_restore_creates_an_administrator_that_the_backup_does_not_have():
    log = Replicas()
    log.declare("q")
    published = log.publish("q")
    log.fetch(log.root, "q")
    log.apply(c.ResetAccess("new", PASSWORD))
    assert log.fetch(log.login("new", "new"), "q") == published


@pytest.mark.parametrize(
    ("limit", "reason"),
    [({"max_bytes": 4}, Reason.QUEUE_BYTES_FULL), ({"size": 1}, Reason.QUEUE_FULL), ({}, Reason.VHOST_FULL)],
)
def test_replay_stops_at_a_limit_and_drops_nothing(limit, reason):
    log = Replicas()
    log.apply(stream_declaration(log.root, "s"))
    declare(log, "q", overflow="drop_oldest", **limit)
    published = log.publish("s", 2)
    log.apply(c.PutVhost(log.root, "", c.VhostSettings(max_bytes=None if limit else 12)))
    stream = log.root, "s", log.machine.queue_number("s")
    messages = tuple(c.ReplayedMessage(each, 4, 0, 0, "") for each in published)
    assert log.apply(c.Replay(*stream, "q", 0, messages)) == Moved(1)
    assert reason_of(log.apply(c.Replay(*stream, "q", 1, messages[1:]))) is reason
    assert ids(log, "q") == published[:1]


def test_stream_cannot_be_redeclared_or_changed_into_a_queue_or_be_the_target_of_a_replay():
    log = Replicas()
    log.declare("q")
    log.apply(stream_declaration(log.root, "s"))
    stream = stream_declaration(log.root, "q")
    assert reason_of(log.apply(stream)) is Reason.QUEUE_EXISTS
    change = c.ConfigureQueue(log.root, "q", stream.size, stream.retry_limit, 0, definition=stream.definition)
    assert reason_of(log.apply(change)) is Reason.OPTION_FIXED
    replay = c.Replay(log.root, "s", log.machine.queue_number("s"), "s", 0, ())
    assert reason_of(log.apply(replay)) is Reason.NOT_FOR_STREAMS


MALFORMED = {
    "a run names no routing key": lambda by, _: frame(by, ("q", b"x"), runs=(c.EnqueueRun(1, 1, 1),)),
    "the sizes exceed the bodies": lambda by, _: frame(by, ("q", b"x"), runs=(c.EnqueueRun(0, 2, 1),)),
    "too many exchanges": lambda by, _: frame(by, ("q", b"x"), exchanges=("", "")),
    "a negative delay": lambda by, _: frame(by, ("q", b"x"), delivery_options=(c.DeliveryOptions(-1),)),
    "more delays than ranges": lambda by, held: c.Nack(by, "q", ranges_of(held), delays_ms=(1, 1)),
    "overlapping ranges": lambda by, held: c.Ack(by, "q", ranges_of(held) * 2),
    "a change by another caller": lambda by, _: c.ChangeBatch(by, (c.Bind(c.Caller("ann", b"x"), "q", "key"),)),
    "more messages than an entry has ids": lambda by, _: c.EnqueueBatch(
        (batch(by, ("q", b"x")), frame(by, ("q", b""), runs=(c.EnqueueRun(0, limits.BATCH_MESSAGES_MAX, 0),)))
    ),
}


@pytest.mark.parametrize("name", MALFORMED)
def test_malformed_command_is_rejected_and_changes_no_queue(name):
    log = Replicas()
    log.declare("q")
    log.publish("q", 2)
    held, before = log.fetch(log.root, "q", 1), log.stats("q")
    assert reason_of(log.apply(MALFORMED[name](log.root, held))) is Reason.INTERNAL
    assert log.stats("q") == before


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_rebuilding_the_heaps_of_timers_loses_no_deadline(seed, monkeypatch):
    def outcomes():
        machine = StateMachine()
        return [(machine.apply(*entry), machine.next_due_ms()) for entry in log], machine.dump()

    log = build_log(seed, 1_500)
    expected = outcomes()
    for module in (delays, key_table, timers):
        monkeypatch.setattr(module, "_STALE_ENTRIES", -(1 << 30))  # Every change then rebuilds its heap.
    for module in (sessions, state):
        monkeypatch.setattr(module, "_STALE_DUES", -(1 << 30))
    assert outcomes() == expected
