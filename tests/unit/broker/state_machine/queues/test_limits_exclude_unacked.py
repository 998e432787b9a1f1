"""A queue whose limits do not count leased messages (Q-2, F-7)."""

from typing import Any

import pytest

from sybline.state_machine.commands import Caller, ConfigureQueue, DeclareQueue, EnqueueBatch, Redrive
from sybline.state_machine.declared.stored_options import Overflow, QueueFeatures
from sybline.state_machine.queues.enqueue.overflow import TRIMMED_PER_ENTRY_MAX
from sybline.state_machine.replies import Done, Enqueued, Moved, Reason, Rejected
from tests.support.replicas import Replicas, batch, frame

EXCLUDING = QueueFeatures(limits_exclude_unacked=True)
# Both leave room for one body of four bytes.
ROOM_FOR_ONE = pytest.mark.parametrize(("size", "max_bytes"), [(1, 0), (100, 4)], ids=["messages", "bytes"])


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


@pytest.fixture
def ann(replicas: Replicas) -> Caller:
    return replicas.login("root", "ann")


def declare(replicas: Replicas, size: int, max_bytes: int, *, dead_letter: bool = False, **options: Any) -> None:
    features = QueueFeatures(limits_exclude_unacked=True, **options)
    assert replicas.apply(DeclareQueue(replicas.root, "q", "q", size, -1, dead_letter, max_bytes, features)) == Done()


def hold(replicas: Replicas, consumer: Caller, messages: int) -> list[int]:
    """Publish and lease messages one by one."""
    held: list[int] = []
    for _ in range(messages):
        replicas.publish("q")
        held += replicas.fetch(consumer, "q")
    assert len(held) == messages
    return held


@ROOM_FOR_ONE
@pytest.mark.parametrize("overflow", ["reject", "skip", "drop_oldest"])
def test_limit_counts_ready_but_not_leased_messages(
    replicas: Replicas, ann: Caller, overflow: Overflow, size: int, max_bytes: int
) -> None:
    declare(replicas, size, max_bytes, overflow=overflow)
    hold(replicas, ann, 2)
    first = replicas.publish("q")
    reply = replicas.apply(batch(replicas.root, ("q", b"body")))
    assert isinstance(reply, Rejected if overflow == "reject" else Enqueued)
    assert replicas.counts("q") == (1, 2, 0)
    assert (replicas.fetch(ann, "q") == first) == (overflow != "drop_oldest")


def test_rejection_reports_only_messages_that_count_toward_the_limit(replicas: Replicas, ann: Caller) -> None:
    declare(replicas, 2, 6)
    hold(replicas, ann, 3)
    replicas.publish("q")
    assert replicas.apply(batch(replicas.root, ("q", b"abc"))) == Rejected(Reason.QUEUE_BYTES_FULL, "q", (6, 4, 3))
    replicas.publish("q", body=b"a")
    assert replicas.apply(batch(replicas.root, ("q", b"a"))) == Rejected(Reason.QUEUE_FULL, "q", (2, 2, 1))


def test_only_the_bytes_of_unacked_messages_are_excluded_from_max_bytes_when_body_sizes_differ(
    replicas: Replicas, ann: Caller
) -> None:
    declare(replicas, 100, 9, overflow="skip")
    replicas.apply(frame(replicas.root, ("q", b"12345"), ("q", b"1"), ("q", b"123")))
    replicas.fetch(ann, "q", 1)
    replicas.apply(frame(replicas.root, ("q", b"12"), ("q", b"123"), ("q", b"1")))
    stats = replicas.stats("q")
    assert (stats.ready, stats.bytes, stats.excluded_bytes) == (4, 14, 5)


def test_toggling_limits_exclude_unacked_applies_to_already_leased_messages(replicas: Replicas, ann: Caller) -> None:
    replicas.declare("q", size=2, max_bytes=8)
    hold(replicas, ann, 2)
    replicas.apply(ConfigureQueue(replicas.root, "q", 2, -1, 8, EXCLUDING))
    replicas.publish("q")
    replicas.apply(ConfigureQueue(replicas.root, "q", 2, -1, 8, QueueFeatures()))
    assert replicas.apply(batch(replicas.root, ("q", b"body"))) == Rejected(Reason.QUEUE_FULL, "q", (2, 3, 1))


@ROOM_FOR_ONE
def test_requeue_may_exceed_the_queue_limit_without_dropping_messages(
    replicas: Replicas, ann: Caller, size: int, max_bytes: int
) -> None:
    declare(replicas, size, max_bytes)
    held = hold(replicas, ann, 3)
    replicas.give_back(ann, "q", held)
    assert replicas.fetch(ann, "q", 2) == held[:2]
    assert isinstance(replicas.apply(batch(replicas.root, ("q", b"body"))), Rejected)
    assert replicas.fetch(ann, "q") == held[2:]
    replicas.publish("q")


@ROOM_FOR_ONE
def test_publish_trims_a_drop_oldest_queue_back_to_its_limit(
    replicas: Replicas, ann: Caller, size: int, max_bytes: int
) -> None:
    declare(replicas, size, max_bytes, dead_letter=True, overflow="drop_oldest")
    replicas.apply(ConfigureQueue(replicas.root, "q-dlq", 100, -1, 0))
    held = hold(replicas, ann, 3)
    replicas.give_back(ann, "q", held)
    newest = replicas.publish("q")
    assert (replicas.fetch(ann, "q"), replicas.fetch(ann, "q-dlq")) == (newest, held)


def test_overflow_drops_per_log_entry_are_bounded(replicas: Replicas, ann: Caller) -> None:
    size = 3 * TRIMMED_PER_ENTRY_MAX
    declare(replicas, size, 0, overflow="drop_oldest")
    replicas.publish("q", size)
    held = replicas.fetch(ann, "q")
    replicas.publish("q", size)
    replicas.give_back(ann, "q", held)
    for excess in (2, 1, 0, 0):
        replicas.apply(EnqueueBatch((batch(replicas.root, ("q", b"a")), batch(replicas.root, ("q", b"bb")))))
        assert replicas.stats("q").ready == size + excess * TRIMMED_PER_ENTRY_MAX


def test_drop_oldest_keeps_a_new_message_when_delayed_messages_exceed_the_limit(
    replicas: Replicas, ann: Caller
) -> None:
    declare(replicas, 1, 0, overflow="drop_oldest")
    held = hold(replicas, ann, 3)
    replicas.give_back(ann, "q", held, delays_ms=(60_000, 60_000, 0))
    newest = replicas.publish("q")
    assert replicas.fetch(ann, "q") == newest


def test_fetch_from_a_full_dead_letter_queue_frees_capacity_for_a_blocked_dead_letter(
    replicas: Replicas, ann: Caller
) -> None:
    replicas.declare("q", dead_letter=True)
    replicas.apply(ConfigureQueue(replicas.root, "q-dlq", 1, -1, 0, EXCLUDING))
    replicas.discard(ann, "q", hold(replicas, ann, 2))
    assert replicas.counts("q") == (0, 0, 1)
    replicas.fetch(ann, "q-dlq")
    replicas.tick()
    assert (replicas.counts("q"), replicas.counts("q-dlq")) == ((0, 0, 0), (1, 1, 0))


@ROOM_FOR_ONE
def test_unacked_messages_of_the_target_do_not_count_toward_its_limit_when_dead_lettering(
    replicas: Replicas, ann: Caller, size: int, max_bytes: int
) -> None:
    declare(replicas, size, max_bytes)
    hold(replicas, ann, 1)
    replicas.apply(DeclareQueue(replicas.root, "in", "in", 9, -1, False, 0, QueueFeatures(dead_letter_routing_key="q")))
    replicas.publish("in", 2)
    replicas.discard(ann, "in", replicas.fetch(ann, "in"))
    assert (replicas.counts("in"), replicas.counts("q")) == ((0, 0, 1), (1, 1, 0))


@ROOM_FOR_ONE
def test_unacked_messages_of_the_target_do_not_count_toward_its_limit_in_a_redrive(
    replicas: Replicas, ann: Caller, size: int, max_bytes: int
) -> None:
    declare(replicas, size, max_bytes, dead_letter=True)
    replicas.apply(ConfigureQueue(replicas.root, "q-dlq", 100, -1, 0))
    replicas.discard(ann, "q", hold(replicas, ann, 3)[:2])
    reply = replicas.apply(Redrive(replicas.root, "q-dlq", 10, "q"))
    assert isinstance(reply, Moved)
    assert (reply.count, replicas.counts("q")) == (1, (1, 1, 0))
