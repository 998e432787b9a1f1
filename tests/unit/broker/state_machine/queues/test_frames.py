"""Publish frames: per-key rejection, ordering and deduplication (T-1, T-2)."""

import pytest

from sybline import limits
from sybline.state_machine.commands import Caller, DeleteUser, Renew
from sybline.state_machine.dedup import producers
from sybline.state_machine.replies import AnyReply, Done, Enqueued, KeyRejected, PartlyEnqueued, Reason, Rejected
from tests.support.replicas import LEASE_MS, Replicas, frame, reason_of

PRODUCER = b"p" * 16


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q")
    return replicas


def send(
    replicas: Replicas, first: int, *messages: tuple[str, bytes], by: Caller | None = None, producer: bytes = PRODUCER
) -> AnyReply:
    """Send a frame whose first message has this number."""
    last = first + len(messages) - 1
    command = frame(by or replicas.root, *messages, producer=producer, sequence=last, after=first - 1)
    return replicas.apply(command)


def test_rejected_routing_key_does_not_fail_the_other_messages_of_a_publish_batch(replicas: Replicas) -> None:
    replicas.declare("small", size=1)
    reply = send(replicas, 1, ("q", b"1"), ("nowhere", b"2"), ("small", b"3"), ("small", b"4"), ("q", b"5"))
    assert isinstance(reply, PartlyEnqueued)
    assert reply.keys == (
        KeyRejected(1, Rejected(Reason.KEY_NOT_FOUND, "nowhere", ("nowhere",))),
        KeyRejected(2, Rejected(Reason.QUEUE_FULL, "small", (1, 1, 1)), stored=1),
    )
    first = reply.index * limits.BATCH_MESSAGES_MAX
    assert replicas.fetch(replicas.root, "q") == [first, first + 4]
    assert replicas.fetch(replicas.root, "small") == [first + 2]
    assert replicas.stats("small").counters.refused == {"queue_full": 1}


def test_publish_batch_is_partly_stored_up_to_the_length_limit_of_its_target_queues(replicas: Replicas) -> None:
    replicas.declare("wide", key="k", size=5)
    replicas.declare("narrow", key="k", size=3)
    replicas.declare("other", size=5)
    messages = [("k", b"1"), ("other", b"x"), ("k", b"22"), ("k", b"33"), ("k", b"44"), ("other", b"x"), ("k", b"5")]
    reply = send(replicas, 1, *messages)
    assert isinstance(reply, PartlyEnqueued)
    assert reply.keys == (KeyRejected(0, Rejected(Reason.QUEUE_FULL, "narrow", (3, 3, 1)), stored=3),)
    first = reply.index * limits.BATCH_MESSAGES_MAX
    assert replicas.fetch(replicas.root, "wide") == [first, first + 2, first + 3]
    assert replicas.fetch(replicas.root, "narrow") == [first, first + 2, first + 3]
    assert replicas.fetch(replicas.root, "other") == [first + 1, first + 5]
    assert replicas.stats("narrow").counters.refused == {"queue_full": 2}


def test_publish_batch_is_partly_stored_up_to_the_byte_limit(replicas: Replicas) -> None:
    replicas.declare("small", max_bytes=10)
    reply = send(replicas, 1, *(("small", b"x" * size) for size in (3, 1, 4, 2, 5)))
    assert isinstance(reply, PartlyEnqueued)
    assert reply.keys == (KeyRejected(0, Rejected(Reason.QUEUE_BYTES_FULL, "small", (10, 10, 5)), stored=4),)
    reader = replicas.session("reader")
    some = replicas.fetch(reader, "small", answer_bytes=60)  # two messages, with what surrounds them
    assert len(some) == 2
    replicas.settle(reader, "small", some[:1])
    assert (replicas.counts("small"), replicas.stats("small").bytes) == ((2, 1, 0), 7)


def test_resent_publish_batch_is_stored_once_and_gets_the_same_rejections(replicas: Replicas) -> None:
    whole = (("q", b"1"), ("q", b"2"))
    assert isinstance(send(replicas, 1, *whole), Enqueued)
    partly = send(replicas, 3, ("q", b"3"), ("nowhere", b"4"))
    assert send(replicas, 1, *whole) == Enqueued(0, duplicate=True)
    assert send(replicas, 3, ("q", b"3"), ("nowhere", b"4")) == partly
    assert replicas.counts("q") == (3, 0, 0)


def test_publish_batch_after_a_gap_in_producer_sequence_numbers_is_rejected(replicas: Replicas) -> None:
    send(replicas, 1, ("q", b"1"))
    assert send(replicas, 3, ("q", b"3")) == Rejected(Reason.FRAME_MISSING, values=(1, 2))
    assert isinstance(send(replicas, 2, ("q", b"2")), Enqueued)
    assert isinstance(send(replicas, 3, ("q", b"3")), Enqueued)
    assert replicas.counts("q") == (3, 0, 0)


def test_deduplication_is_per_user_and_skips_batches_without_a_producer_id(replicas: Replicas) -> None:
    ann = replicas.user("ann", "PRODUCER")
    for by in (replicas.root, ann):
        assert isinstance(send(replicas, 1, ("q", b"1"), by=by), Enqueued)
    for _ in range(2):
        assert isinstance(send(replicas, 1, ("q", b"1"), producer=b""), Enqueued)
    assert replicas.counts("q") == (4, 0, 0)


def test_producer_deduplication_state_is_dropped_after_an_idle_day_or_when_its_user_is_deleted(
    replicas: Replicas,
) -> None:
    ann = replicas.user("ann", "PRODUCER")
    for by in (replicas.root, ann):
        send(replicas, 1, ("q", b"1"), by=by)
    assert replicas.apply(DeleteUser(replicas.root, "ann")) == Done()
    assert isinstance(send(replicas, 1, ("q", b"1"), by=replicas.user("ann", "PRODUCER")), Enqueued)
    assert replicas.counts("q") == (3, 0, 0)
    replicas.tick(limits.PRODUCER_IDLE_MS)
    assert reason_of(send(replicas, 2, ("q", b"2"))) is Reason.FRAME_MISSING
    assert isinstance(send(replicas, 1, ("q", b"1")), Enqueued)


def test_least_recently_used_producer_is_evicted_from_a_full_deduplication_table(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PRODUCERS_MAX", 2)
    monkeypatch.setattr(producers, "RESEND_MS", 0)
    for name, number in ((b"a", 1), (b"b", 1), (b"a", 2), (b"c", 1)):  # `b` is silent for longest
        send(replicas, number, ("q", b"1"), producer=name)
    assert send(replicas, 1, ("q", b"1"), producer=b"a") == Enqueued(0, duplicate=True)
    assert reason_of(send(replicas, 2, ("q", b"1"), producer=b"b")) is Reason.FRAME_MISSING


def test_publish_batch_from_an_unauthorized_or_logged_out_session_stores_nothing(replicas: Replicas) -> None:
    consumer = replicas.user("ann", "CONSUMER")
    reply = send(replicas, 1, ("q", b"1"), by=consumer)
    assert isinstance(reply, PartlyEnqueued)
    assert [each.refused.reason for each in reply.keys] == [Reason.FORBIDDEN]
    replicas.logout(consumer)
    assert reason_of(send(replicas, 2, ("q", b"1"), by=consumer)) is Reason.UNAUTHENTICATED
    assert replicas.counts("q") == (0, 0, 0)


def test_lease_renewal_prevents_redelivery(replicas: Replicas) -> None:
    replicas.publish("q", 3)
    one, other = replicas.session("one"), replicas.session("other")
    replicas.fetch(one, "q", 2)
    for _ in range(3):
        replicas.tick(LEASE_MS - 1)
        assert replicas.apply(Renew(one, "q", LEASE_MS)) == Done()
    assert len(replicas.fetch(other, "q")) == 1
    replicas.tick(LEASE_MS)
    assert replicas.apply(Renew(one, "q", LEASE_MS)) == Done(changed=False)
    assert replicas.counts("q") == (3, 0, 0)
