"""Publishing: atomic batches, limits and idempotency keys (P-1 to P-8, O-1, G-5)."""

import pytest

from sybline import limits
from sybline.state_machine.commands import Bind, DeleteQueue, EnqueueRun, SetQueueAccess
from sybline.state_machine.replies import Enqueued, Reason, Rejected
from tests.support.replicas import Replicas, batch, reason_of


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q")
    return replicas


def publish(replicas: Replicas, *, key: str = "once", to: str = "q", body: bytes = b"x") -> bool:
    """Publish with an idempotency key, and return whether it was a duplicate."""
    reply = replicas.apply(batch(replicas.root, (to, body), key=key))
    assert isinstance(reply, Enqueued), reply
    return reply.duplicate


# --- fan-out and order ---
def test_queues_bound_to_one_routing_key_get_the_same_message_ids_in_the_same_order(replicas: Replicas) -> None:
    for name in ("a", "b"):
        replicas.declare(name, key="k")
    replicas.apply(Bind(replicas.root, "b", "only-b"))
    messages = (("k", b"1"), ("only-b", b"22"), ("k", b"333"))
    reply = replicas.apply(batch(replicas.root, *messages))
    assert isinstance(reply, Enqueued)
    first = reply.index * limits.BATCH_MESSAGES_MAX
    assert replicas.fetch(replicas.root, "b") == [first, first + 1, first + 2]
    assert replicas.fetch(replicas.root, "a") == [first, first + 2]


def test_queue_at_its_byte_limit_rejects_the_whole_fanout(replicas: Replicas) -> None:
    replicas.declare("small", key="k", max_bytes=10)
    replicas.apply(Bind(replicas.root, "q", "k"))
    assert replicas.publish("k", body=b"x" * 6)
    reply = replicas.apply(batch(replicas.root, ("k", b"x" * 5)))
    assert reply == Rejected(Reason.QUEUE_BYTES_FULL, "small", (10, 6, 5))
    assert replicas.counts("q") == replicas.counts("small") == (1, 0, 0)
    assert replicas.stats("small").counters.refused == {"queue_bytes_full": 1}


def test_batch_with_different_body_sizes_is_checked_against_queue_limits_as_a_whole(replicas: Replicas) -> None:
    replicas.declare("small", size=3, max_bytes=9)
    mixed = (("small", b"1"), ("small", b"22"), ("small", b"1"))
    replicas.publish("small")
    assert replicas.apply(batch(replicas.root, *mixed)) == Rejected(Reason.QUEUE_FULL, "small", (3, 1, 3))
    heavy = (("small", b"1" * 5), ("small", b"1"))
    assert replicas.apply(batch(replicas.root, *heavy)) == Rejected(Reason.QUEUE_BYTES_FULL, "small", (9, 4, 6))


def test_batch_is_rejected_if_runs_of_equal_body_size_times_target_queues_exceed_the_limit(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PUBLISHED_RUNS_MAX", 6)
    for name in ("a", "b", "c"):
        replicas.declare(name, key="k")
    mixed = [("k", b"x" * size) for size in (1, 2, 1)]
    assert replicas.apply(batch(replicas.root, *mixed)) == Rejected(Reason.BATCH_TOO_MIXED, values=(9, 6))
    assert replicas.counts("a") == (0, 0, 0)
    replicas.apply(batch(replicas.root, *mixed[:2]))
    replicas.apply(batch(replicas.root, *[("k", b"of one size")] * 100))
    assert replicas.counts("a") == replicas.counts("c") == (102, 0, 0)


def test_publish_checks_routing_key_then_access_list_then_capacity(replicas: Replicas) -> None:
    """The order is duplicate, existence, access list, capacity (P-1). `test_access` covers permissions."""
    replicas.declare("full", size=1)
    replicas.publish("full")
    replicas.apply(SetQueueAccess(replicas.root, "full", ("nobody",), ()))
    unknown = batch(replicas.root, ("full", b"x"), ("nowhere", b"x"))
    assert reason_of(replicas.apply(unknown)) is Reason.KEY_NOT_FOUND
    assert reason_of(replicas.apply(batch(replicas.root, ("full", b"x")))) is Reason.FORBIDDEN
    replicas.apply(SetQueueAccess(replicas.root, "full", (), ()))
    assert reason_of(replicas.apply(batch(replicas.root, ("full", b"x")))) is Reason.QUEUE_FULL


def test_publish_whose_declared_sizes_mismatch_its_bodies_is_an_internal_error(replicas: Replicas) -> None:
    good = batch(replicas.root, ("q", b"four"))
    for runs in ((EnqueueRun(0, 1, 5),), (EnqueueRun(0, 2, 4),), (EnqueueRun(1, 1, 4),), (EnqueueRun(0, -1, -4),), ()):
        bad = type(good)(good.caller, good.routing_keys, runs, good.bodies, True)
        assert replicas.apply(bad) == Rejected(Reason.INTERNAL, "ValueError")
    assert replicas.counts("q") == (0, 0, 0)


# --- idempotency keys (P-8) ---
def test_idempotency_key_deduplicates_for_exactly_five_minutes(replicas: Replicas) -> None:
    assert not publish(replicas)
    replicas.now_ms += limits.IDEMPOTENCY_WINDOW_MS - 1
    assert publish(replicas)
    replicas.now_ms += 1
    assert not publish(replicas)
    replicas.tick(limits.IDEMPOTENCY_WINDOW_MS - 1)
    assert publish(replicas)
    assert replicas.counts("q") == (2, 0, 0)


def test_duplicate_publish_succeeds_even_if_the_queue_is_full_or_deleted(replicas: Replicas) -> None:
    replicas.declare("small", size=1)
    assert not publish(replicas, to="small")
    assert publish(replicas, to="small")
    replicas.apply(DeleteQueue(replicas.root, "small"))
    assert publish(replicas, to="small")
    replicas.declare("small", size=1)
    assert publish(replicas, to="small")
    assert replicas.counts("small") == (0, 0, 0)


def test_idempotency_key_reuse_with_another_body_is_rejected_and_the_original_still_deduplicates(
    replicas: Replicas,
) -> None:
    publish(replicas)
    other = batch(replicas.root, ("q", b"other"), key="once")
    assert replicas.apply(other) == Rejected(Reason.IDEMPOTENCY_CONFLICT, "once")
    assert publish(replicas)


def test_rejected_publish_does_not_consume_its_idempotency_key(replicas: Replicas) -> None:
    replicas.declare("small", size=1)
    sent = replicas.publish("small")
    refused = replicas.apply(batch(replicas.root, ("small", b"x"), key="once"))
    assert reason_of(refused) is Reason.QUEUE_FULL
    replicas.fetch(replicas.root, "small")
    replicas.settle(replicas.root, "small", sent)
    assert not publish(replicas, to="small")


def test_idempotency_key_is_scoped_to_its_user_across_sessions(replicas: Replicas) -> None:
    publish(replicas)
    ann = replicas.user("ann", "PRODUCER")
    by_ann = replicas.apply(batch(ann, ("q", b"other"), key="once"))
    assert isinstance(by_ann, Enqueued)
    assert not by_ann.duplicate
    replicas.root = replicas.session("another")
    assert publish(replicas)


def test_at_the_idempotency_key_limit_new_keys_are_rejected_and_old_ones_work(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "IDEMPOTENCY_KEYS_MAX", 2)
    publish(replicas, key="a")
    publish(replicas, key="b")
    third = batch(replicas.root, ("q", b"x"), key="c")
    assert replicas.apply(third) == Rejected(Reason.LIMIT, "idempotency keys", (2,))
    assert publish(replicas, key="a")
    assert replicas.publish("q"), "without a key"
    replicas.tick(limits.IDEMPOTENCY_WINDOW_MS)
    assert not publish(replicas, key="c")
