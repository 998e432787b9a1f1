"""Delivery features at sizes above the budget of one log entry, which the model of single messages does not reach."""

import pytest

from sybline import limits
from sybline.state_machine.commands import (
    Ack,
    ConfigureQueue,
    DeclareQueue,
    DeliveryOptions,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
    Subscribe,
    Tick,
    Unsubscribe,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues import deletion, ttl
from sybline.state_machine.queues.dead_lettering import unparking
from sybline.state_machine.queues.enqueue import overflow, storing
from sybline.state_machine.queues.leases import requeuing
from sybline.state_machine.queues.structures import moves
from sybline.state_machine.replies import Done, Enqueued, Reason
from tests.support.replicas import Replicas, connect, positions_of, ranges_of


@pytest.fixture
def replicas(monkeypatch):
    monkeypatch.setattr(storing, "RELEASED_PER_TICK_MAX", 4)
    monkeypatch.setattr(ttl, "EXPIRED_PER_ENTRY_MAX", 4)
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 6)
    monkeypatch.setattr(unparking, "MOVES_PER_TICK_MAX", 4)
    monkeypatch.setattr(unparking, "TURNS_PER_TICK_MAX", 4)
    return Replicas()


def declare(replicas, name, size=100, *, dead_letter=False, **features):
    command = DeclareQueue(replicas.root, name, name, size, -1, dead_letter, features=QueueFeatures(**features))
    assert replicas.apply(command) == Done()


def publish(replicas, key, *rows):
    """Publish (count, marks) rows, and return the reply and the positions."""
    runs = tuple(EnqueueRun(0, count, 1) for count, _ in rows)
    total = sum(run.count for run in runs)
    reply = replicas.apply(
        EnqueueFrame(replicas.root, (key,), runs, bytes(total), delivery_options=tuple(m for _, m in rows))
    )
    return reply, [reply.index * limits.BATCH_MESSAGES_MAX + number for number in range(total)]


def test_due_delayed_messages_become_ready_in_batches_ordered_by_due_time(replicas):
    declare(replicas, "q")
    _, ids = publish(
        replicas, "q", (9, DeliveryOptions(delay_ms=200)), (3, DeliveryOptions(delay_ms=100)), (1, DeliveryOptions())
    )
    replicas.now_ms += 200
    replicas.apply(Tick())
    assert (replicas.stats("q").ready, replicas.stats("q").scheduled) == (5, 8)
    assert replicas.tick() == 2
    assert replicas.fetch(replicas.root, "q") == [ids[12], *ids[9:12], *ids[:9]]
    assert replicas.stats("q").counters.redelivered == 0


def backlog_of_delays(replicas, name, messages, after_ms):
    publish(replicas, name, (messages, DeliveryOptions(delay_ms=after_ms)))
    return lambda: replicas.stats(name).scheduled


def backlog_of_expiries(replicas, name, messages, after_ms):
    publish(replicas, name, *[(1, DeliveryOptions(ttl_ms=after_ms))] * messages)
    return lambda: replicas.stats(name).ready


def backlog_of_retries(replicas, name, messages, after_ms):
    publish(replicas, name, (messages, DeliveryOptions()))
    replicas.give_back(replicas.root, name, replicas.fetch(replicas.root, name), delays_ms=[after_ms] * messages)
    return lambda: replicas.stats(name).delayed


def backlog_of_leases(replicas, name, messages, after_ms):
    publish(replicas, name, *[(1, DeliveryOptions(priority=n % 2)) for n in range(messages)])
    for _ in range(messages):
        replicas.fetch(replicas.root, name, 1, lease_ms=after_ms)
    return lambda: replicas.stats(name).leased


def backlog_of_dead_letters(replicas, name, messages, after_ms):
    publish(replicas, name, (messages, DeliveryOptions()))
    replicas.apply(ConfigureQueue(replicas.root, name, 100, -1, 0, QueueFeatures(dead_letter_routing_key="later")))
    replicas.discard(replicas.root, name, replicas.fetch(replicas.root, name))
    return lambda: replicas.stats(name).parked


@pytest.mark.parametrize(
    "backlog", [backlog_of_delays, backlog_of_expiries, backlog_of_retries, backlog_of_leases, backlog_of_dead_letters]
)
def test_many_due_timers_in_one_queue_delay_the_timers_of_another_queue_by_at_most_two_ticks(
    replicas, backlog, monkeypatch
):
    monkeypatch.setattr(requeuing, "DELAYS_PER_TICK_MAX", 4)
    monkeypatch.setattr(limits, "EXPIRIES_PER_TICK_MAX", 4)
    declare(replicas, "busy")
    declare(replicas, "other")
    busy, other = backlog(replicas, "busy", 24, 100), backlog(replicas, "other", 1, 150)
    declare(replicas, "later")
    for _ in range(2):
        replicas.now_ms += 200
        replicas.apply(Tick())
    assert (other(), busy() > 10) == (0, True)


def test_delayed_messages_are_delivered_by_due_time_and_acks_subtract_the_right_byte_counts(replicas, monkeypatch):
    monkeypatch.setattr(storing, "RELEASED_PER_TICK_MAX", 100)
    monkeypatch.setattr(moves, "CHUNK_RECORDS", 4)
    declare(replicas, "q")
    sizes = [1, 2, 3, 4, 5, 6, 0, 7, 9_000, 8, 8, 9, 10, 11, 12]  # In the order of their due times.
    turns = [number * 4 % len(sizes) for number in range(len(sizes))]
    runs = tuple(EnqueueRun(0, 1, sizes[turn]) for turn in turns)
    marks = tuple(DeliveryOptions(delay_ms=1 + turn) for turn in turns)
    index = replicas.apply(EnqueueFrame(replicas.root, ("q",), runs, bytes(sum(sizes)), delivery_options=marks)).index
    ids = [index * limits.BATCH_MESSAGES_MAX + turns.index(turn) for turn in range(len(sizes))]
    assert replicas.tick(100) == 1
    assert [(each.position, each.size_bytes) for each in replicas.machine.peek("q", -1)] == list(
        zip(ids, sizes, strict=True)
    )
    leased = replicas.apply(LeaseMessages(replicas.root, "q", 14, 1 << 20, 1000))
    assert positions_of(leased) == ids[:14]
    assert [each.size_bytes for each in leased.deliveries if each.position in (ids[6], ids[8])] == [0, 9_000]

    def ack(caller, positions):
        reply = replicas.apply(Ack(caller, "q", ranges_of(positions), True, is_final=True))
        return [each.position + number for each in reply.failed for number in range(each.count)]

    assert ack(replicas.session("other"), ids[:2]) == sorted(ids[:2])
    assert ack(replicas.root, [*ids[1:7], ids[10]]) == []
    assert ack(replicas.root, [ids[0], ids[1], ids[14]]) == sorted([ids[1], ids[14]])
    assert replicas.stats("q").bytes == sum(sizes[7:]) - sizes[10]


def test_expired_messages_are_never_leased_while_their_removal_is_pending(replicas):
    declare(replicas, "q", dead_letter=True)
    _, ids = publish(replicas, "q", *[(1, DeliveryOptions(ttl_ms=100))] * 10, (1, DeliveryOptions()))
    replicas.now_ms += 100
    fetches = [positions_of(replicas.apply(LeaseMessages(replicas.root, "q", 100, 1 << 20, 1000))) for _ in range(3)]
    assert fetches == [[], [], ids[10:]]
    assert replicas.fetch(replicas.root, "q-dlq") == ids[:10]


@pytest.mark.slow
def test_large_batch_without_a_dead_letter_target_expires_in_one_tick(replicas):
    declare(replicas, "q", 100_000, message_ttl_ms=100)
    publish(replicas, "q", (100_000, DeliveryOptions(group="one")))
    assert replicas.tick(100) == 1
    assert replicas.stats("q").counters.removed == {"expired": 100_000}


def test_a_message_behind_a_batch_that_has_expired_is_delivered_at_once(replicas):
    declare(replicas, "q", dead_letter=True)
    _, ids = publish(replicas, "q", (50, DeliveryOptions(ttl_ms=100)), (1, DeliveryOptions()))
    replicas.now_ms += 100
    assert replicas.fetch(replicas.root, "q") == ids[50:]
    replicas.tick()
    assert replicas.fetch(replicas.root, "q-dlq") == ids[:50]


def test_drop_oldest_queue_accepts_large_bursts_while_its_dead_letter_target_has_space(replicas):
    declare(replicas, "dead", 38)
    declare(replicas, "q", 2, overflow="drop_oldest", dead_letter_routing_key="dead")
    (first, ids), (second, more) = (publish(replicas, "q", (20, DeliveryOptions())) for _ in range(2))
    assert (type(first), type(second)) == (Enqueued, Enqueued)
    assert [each.refused.reason for each in publish(replicas, "q", (1, DeliveryOptions()))[0].keys] == [
        Reason.QUEUE_FULL
    ]
    replicas.tick()
    assert (replicas.fetch(replicas.root, "dead"), replicas.fetch(replicas.root, "q")) == (ids + more[:18], more[18:])


@pytest.mark.parametrize(("acked", "dropped"), [(0, 10), (5, 5)])
def test_drop_oldest_evicts_in_batches_and_evicts_fewer_if_acks_free_space(replicas, monkeypatch, acked, dropped):
    monkeypatch.setattr(overflow, "DROPPED_PER_ENTRY_MAX", 2)
    monkeypatch.setattr(overflow, "_INSPECTED_MAX", 2)
    declare(replicas, "q", 10, overflow="drop_oldest")
    for _ in range(10):
        replicas.publish("q")
    ids = replicas.publish("q", 10)
    assert replicas.counts("q") == (17, 0, 0)
    if acked:
        replicas.settle(replicas.root, "q", replicas.fetch(replicas.root, "q", acked))
    replicas.tick()
    assert (replicas.fetch(replicas.root, "q"), replicas.stats("q").counters.removed) == (ids, {"overflow": dropped})


@pytest.mark.parametrize("option", ["auto_delete", "exclusive"])
def test_auto_delete_or_exclusive_queue_finishes_dead_lettering_before_it_is_deleted(replicas, option):
    declare(replicas, "dead")
    declare(replicas, "q", overflow="skip", dead_letter_routing_key="dead", **{option: True})
    ids, root = replicas.publish("q", 30), replicas.root
    replicas.apply(Subscribe(root, "q", root.consumer, ""))
    replicas.discard(root, "q", replicas.fetch(root, "q"))
    replicas.apply(Unsubscribe("q", root.consumer, 0))
    replicas.tick()
    replicas.tick(1)
    assert (replicas.machine.queue("q"), replicas.fetch(root, "dead")) == (None, ids)


def test_exclusive_queues_of_a_connection_are_deleted_in_batches(replicas, monkeypatch):
    monkeypatch.setattr(deletion, "RETIRED_PER_ENTRY_MAX", 2)
    connection = connect(replicas, "client")
    for name in "abcde":
        features = QueueFeatures(exclusive=True, overflow="skip")
        assert replicas.apply(DeclareQueue(connection, name, name, 1, -1, False, features=features)) == Done()
    replicas.logout(connection)
    counts = [replicas.machine.queue_count()]
    for _ in range(2):
        replicas.tick(1)
        counts.append(replicas.machine.queue_count())
    assert (counts, replicas.machine.session_count()) == ([3, 1, 0], 1)


def test_dead_letter_cycle_longer_than_the_recorded_death_history_is_stopped(replicas, monkeypatch):
    monkeypatch.setattr(limits, "DEATHS_MAX", 2)
    for name, following in ("ab", "bc", "ca"):
        declare(replicas, name, message_ttl_ms=100, dead_letter_routing_key=following)
    replicas.publish("a")
    for _ in range(4):
        replicas.tick(100)
    assert [replicas.stats(name).counters.removed for name in "abc"] == [{}, {"cycle": 1}, {}]
