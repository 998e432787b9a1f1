"""Delivery features at sizes above the budget of one log entry, which the model of single messages does not reach."""

import pytest

from sybline import limits
from sybline.state_machine.commands import Ack, Checkout, DeclareQueue, EnqueueFrame, EnqueueRun, Marks, Tick
from sybline.state_machine.policy import QueuePolicy
from sybline.state_machine.queues import moves, storing, ttl
from sybline.state_machine.replies import Done, Reason
from tests.support.replicas import Replicas, positions_of, ranges_of


@pytest.fixture
def replicas(monkeypatch):
    monkeypatch.setattr(storing, "RELEASED_PER_TICK_MAX", 4)
    monkeypatch.setattr(ttl, "EXPIRED_PER_ENTRY_MAX", 4)
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 6)
    return Replicas()


def declare(replicas, name, size=100, *, dead_letter=False, **policy):
    command = DeclareQueue(replicas.root, name, name, size, -1, dead_letter, policy=QueuePolicy(**policy))
    assert replicas.apply(command) == Done()


def publish(replicas, key, *rows):
    """Publish (count, marks) rows, and return the reply and the positions."""
    runs = tuple(EnqueueRun(0, count, 1) for count, _ in rows)
    total = sum(run.count for run in runs)
    reply = replicas.apply(EnqueueFrame(replicas.root, (key,), runs, bytes(total), marks=tuple(m for _, m in rows)))
    return reply, [reply.index * limits.BATCH_MESSAGES_MAX + number for number in range(total)]


def test_due_messages_move_over_several_ticks_in_the_order_of_their_times(replicas):
    declare(replicas, "q")
    _, ids = publish(replicas, "q", (9, Marks(delay_ms=200)), (3, Marks(delay_ms=100)), (1, Marks()))
    replicas.now_ms += 200
    replicas.apply(Tick())
    assert (replicas.stats("q").ready, replicas.stats("q").scheduled) == (5, 8)
    assert replicas.tick() == 2
    assert replicas.fetch(replicas.root, "q") == [ids[12], *ids[9:12], *ids[:9]]
    assert replicas.stats("q").counters.redelivered == 0


def test_a_queue_with_a_backlog_of_due_messages_delays_another_by_one_tick(replicas):
    declare(replicas, "busy")
    declare(replicas, "other")
    publish(replicas, "busy", (4, Marks(delay_ms=100)), (40, Marks(delay_ms=102)))
    publish(replicas, "other", (1, Marks(delay_ms=101)))
    replicas.now_ms += 200
    replicas.apply(Tick())
    replicas.apply(Tick())
    assert replicas.stats("other").ready == 1
    assert replicas.stats("busy").scheduled > 30


def test_scattered_due_messages_of_mixed_sizes_keep_their_order_and_sizes_through_acks(replicas, monkeypatch):
    monkeypatch.setattr(storing, "RELEASED_PER_TICK_MAX", 100)
    monkeypatch.setattr(moves, "CHUNK_RECORDS", 4)
    declare(replicas, "q")
    sizes = [1, 2, 3, 4, 5, 6, 0, 7, 9_000, 8, 8, 9, 10, 11, 12]  # In the order of their due times.
    turns = [number * 4 % len(sizes) for number in range(len(sizes))]
    runs = tuple(EnqueueRun(0, 1, sizes[turn]) for turn in turns)
    marks = tuple(Marks(delay_ms=1 + turn) for turn in turns)
    index = replicas.apply(EnqueueFrame(replicas.root, ("q",), runs, bytes(sum(sizes)), marks=marks)).index
    ids = [index * limits.BATCH_MESSAGES_MAX + turns.index(turn) for turn in range(len(sizes))]
    assert replicas.tick(100) == 1
    assert [(each.position, each.size_bytes) for each in replicas.machine.peek("q", -1)] == list(
        zip(ids, sizes, strict=True)
    )
    leased = replicas.apply(Checkout(replicas.root, "q", 14, 1 << 20, 1000))
    assert positions_of(leased) == ids[:14]
    assert [each.size_bytes for each in leased.deliveries if each.position in (ids[6], ids[8])] == [0, 9_000]

    def ack(caller, positions):
        reply = replicas.apply(Ack(caller, "q", ranges_of(positions), True, is_final=True))
        return [each.position + number for each in reply.failed for number in range(each.count)]

    assert ack(replicas.session("other"), ids[:2]) == sorted(ids[:2])
    assert ack(replicas.root, [*ids[1:7], ids[10]]) == []
    assert ack(replicas.root, [ids[0], ids[1], ids[14]]) == sorted([ids[1], ids[14]])
    assert replicas.stats("q").bytes == sum(sizes[7:]) - sizes[10]


def test_no_expired_message_is_leased_while_more_have_expired_than_one_entry_removes(replicas):
    declare(replicas, "q", dead_letter=True)
    _, ids = publish(replicas, "q", (10, Marks(ttl_ms=100)), (1, Marks()))
    replicas.now_ms += 100
    fetches = [positions_of(replicas.apply(Checkout(replicas.root, "q", 100, 1 << 20, 1000))) for _ in range(3)]
    assert fetches == [[], [], ids[10:]]
    assert replicas.fetch(replicas.root, "q-dlq") == ids[:10]


@pytest.mark.slow
def test_a_run_without_a_dead_letter_target_expires_in_one_step(replicas):
    declare(replicas, "q", 100_000, message_ttl_ms=100)
    publish(replicas, "q", (100_000, Marks(group="one")))
    assert replicas.tick(100) == 1
    assert replicas.stats("q").counters.removed == {"expired": 100_000}


def test_a_frame_dead_letters_its_overflow_up_to_the_budget_and_the_rest_is_rejected(replicas):
    declare(replicas, "dead")
    declare(replicas, "q", 2, overflow="drop_oldest", dead_letter_routing_key="dead")
    reply, ids = publish(replicas, "q", (20, Marks()))
    assert [(each.refused.reason, each.stored) for each in reply.keys] == [(Reason.QUEUE_FULL, 8)]
    assert replicas.counts("q") == (2, 0, 0)
    assert (replicas.fetch(replicas.root, "dead"), replicas.fetch(replicas.root, "q")) == (ids[:6], ids[6:8])


def test_a_cycle_longer_than_the_history_is_stopped(replicas, monkeypatch):
    monkeypatch.setattr(limits, "DEATHS_MAX", 2)
    for name, following in ("ab", "bc", "ca"):
        declare(replicas, name, message_ttl_ms=100, dead_letter_routing_key=following)
    replicas.publish("a")
    for _ in range(4):
        replicas.tick(100)
    assert [replicas.stats(name).counters.removed for name in "abc"] == [{}, {"cycle": 1}, {}]
