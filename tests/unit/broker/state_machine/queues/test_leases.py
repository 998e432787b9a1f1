"""The lifecycle of leases, and acks and nacks before and after expiry (L, N, G-4).

The property test also covers most of these rules, but a failure here identifies the broken rule.
"""

import pytest

from sybline import limits
from sybline.state_machine.commands import DeleteQueue, LeaseMessages, Nack
from sybline.state_machine.replies import AckFailure, AckResult, Delivery, Done, Leased, Reason
from tests.support.replicas import LEASE_MS, Replicas, failures_of, ranges_of


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q", retry_limit=5)
    return replicas


def deliveries(replicas: Replicas, amount: int = 10, *, repeated: bool = False) -> tuple[Delivery, ...]:
    reply = replicas.apply(LeaseMessages(replicas.root, "q", amount, limits.MESSAGE_BYTES_MAX, LEASE_MS, repeated))
    assert isinstance(reply, Leased)
    return reply.deliveries


# --- what a fetch brings (L-1, L-2) ---
@pytest.mark.parametrize(("version", "second"), [(1, [0, 1, 2, 3]), (2, [2, 3])])
def test_fetch_omits_messages_already_leased_to_the_session_from_state_version_2(
    version: int, second: list[int]
) -> None:
    """Workers that share a session get different messages, and an unacked message blocks no other."""
    replicas = Replicas(version=version)
    replicas.declare("q")
    sent = replicas.publish("q", 4)
    assert replicas.fetch(replicas.root, "q", 2) == sent[:2]
    assert replicas.fetch(replicas.root, "q", 4) == [sent[at] for at in second]


def test_messages_leased_to_a_session_are_available_to_it_again_only_for_a_retried_fetch(
    replicas: Replicas,
) -> None:
    replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    consumer = replicas.root.consumer
    assert not replicas.machine.has_leasable_messages("q", consumer)
    assert replicas.machine.has_leasable_messages("q", consumer, is_repeated=True)


def test_undelivered_messages_are_requeued_without_counting_a_failure(replicas: Replicas) -> None:
    sent = replicas.publish("q", 3)
    replicas.fetch(replicas.root, "q")
    replicas.settle(replicas.root, "q", sent[:1])
    undelivered = Nack(replicas.root, "q", ranges_of(sent), undelivered=True)
    assert replicas.apply(undelivered) == Done()
    assert replicas.apply(undelivered) == Done(changed=False)
    assert deliveries(replicas) == (Delivery(sent[1], 2, 4, 0, 2),)


# --- how long they last (L-2 to L-5) ---
@pytest.mark.parametrize("version", [1, 2])
def test_a_retried_fetch_returns_the_same_messages_first_and_counts_no_new_delivery(version: int) -> None:
    replicas = Replicas(version=version)
    replicas.declare("q")
    repeated = version > 1  # in version 1, each fetch counts as one
    first, second, third = replicas.publish("q", 3)
    assert deliveries(replicas, 2) == (Delivery(first, 2, 4, 0, 1),)
    replicas.now_ms += LEASE_MS - 1
    assert deliveries(replicas, repeated=repeated) == (Delivery(first, 2, 4, 0, 1), Delivery(third, 1, 4, 0, 1))
    replicas.tick(LEASE_MS - 1)
    assert replicas.counts("q") == (0, 3, 0), "renewed"
    assert replicas.settle(replicas.root, "q", [second]) == AckResult(1)


def test_fetch_renews_only_the_leases_that_it_returns(replicas: Replicas) -> None:
    sent = replicas.publish("q", 5)
    replicas.fetch(replicas.root, "q")
    replicas.now_ms += 1_000
    assert replicas.fetch(replicas.root, "q", 2, repeated=True) == sent[:2]
    replicas.tick(LEASE_MS - 1_000)
    assert replicas.counts("q") == (3, 2, 0)


def test_renewal_never_shortens_a_lease(replicas: Replicas) -> None:
    replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.fetch(replicas.root, "q", lease_ms=1_000, repeated=True)
    replicas.tick(LEASE_MS - 1)
    assert replicas.counts("q") == (0, 1, 0)


def test_expired_lease_requeues_the_message_at_its_original_position_and_counts_a_failed_attempt(
    replicas: Replicas,
) -> None:
    first, second = replicas.publish("q", 2)
    deliveries(replicas, 1)
    replicas.tick(LEASE_MS - 1)
    assert replicas.counts("q") == (1, 1, 0)
    replicas.tick(1)
    assert deliveries(replicas) == (Delivery(first, 1, 4, 1, 2),), "alone, because it failed"
    assert deliveries(replicas) == (Delivery(second, 1, 4, 0, 1),)


def test_refetching_extends_a_lease_for_at_most_an_hour(replicas: Replicas) -> None:
    other = replicas.session("other")
    sent = replicas.publish("q")
    for _ in range(12):
        assert replicas.fetch(replicas.root, "q", repeated=True) == sent
        replicas.tick(290_000)
    assert replicas.fetch(replicas.root, "q", repeated=True) == sent
    replicas.tick(limits.LEASE_RENEWAL_MS_MAX - 12 * 290_000 - 1)
    assert replicas.fetch(other, "q") == []
    replicas.now_ms += 1
    assert replicas.fetch(replicas.root, "q", repeated=True) == [], "over, though no tick has come yet"
    replicas.tick()
    assert replicas.fetch(other, "q") == sent


# --- afterwards (L-6) ---
def test_consumer_can_ack_after_its_lease_expires_until_the_message_is_redelivered(replicas: Replicas) -> None:
    other = replicas.session("other")
    late, lost = replicas.publish("q", 2)
    replicas.fetch(replicas.root, "q")
    replicas.tick(LEASE_MS)
    assert failures_of(replicas.settle(other, "q", [late])) == {late: Reason.MESSAGE_NOT_FOUND}
    assert replicas.settle(replicas.root, "q", [late]) == AckResult(1)
    assert replicas.fetch(other, "q") == [lost]
    assert failures_of(replicas.settle(replicas.root, "q", [lost])) == {lost: Reason.LEASE_LOST}


def test_nack_after_lease_expiry_counts_no_second_failure(replicas: Replicas) -> None:
    (sent,) = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.tick(LEASE_MS)
    assert replicas.give_back(replicas.root, "q", [sent]) == AckResult(1)
    assert deliveries(replicas) == (Delivery(sent, 1, 4, 1, 2),)


# --- a nacked message and its nacker (N-6) ---
def test_nacked_message_goes_to_another_polling_consumer_without_blocking_later_messages(replicas: Replicas) -> None:
    other = replicas.session("other")
    first, second = replicas.publish("q", 2)
    replicas.fetch(replicas.root, "q", 1)
    replicas.give_back(replicas.root, "q", [first], others_polling=True)
    assert replicas.fetch(replicas.root, "q") == [second], "what is behind it is not held up"
    assert replicas.fetch(other, "q") == [first]


def test_nacked_message_returns_to_the_same_consumer_after_ten_seconds(replicas: Replicas) -> None:
    sent = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.give_back(replicas.root, "q", sent, others_polling=True)
    replicas.now_ms += limits.AVOID_NACKER_MS - 1
    assert replicas.fetch(replicas.root, "q") == []
    replicas.now_ms += 1
    assert replicas.fetch(replicas.root, "q") == sent


def test_nacked_messages_are_temporarily_hidden_from_the_consumer_that_nacked_them_if_others_are_polling(
    replicas: Replicas,
) -> None:
    """Otherwise each poll would write a log entry that leases nothing (Q-8)."""
    root, other, machine = replicas.root, replicas.session("other"), replicas.machine
    sent = replicas.publish("q")
    replicas.fetch(root, "q")
    replicas.give_back(root, "q", sent, others_polling=True)
    until_ms = replicas.now_ms + limits.AVOID_NACKER_MS
    assert not machine.has_leasable_messages("q", root.consumer, until_ms - 1)
    assert machine.has_leasable_messages("q", root.consumer, until_ms)
    assert machine.has_leasable_messages("q", root.consumer), "a caller that cannot tell the time has to try"
    assert machine.has_leasable_messages("q", other.consumer, until_ms - 1)
    replicas.publish("q")
    assert machine.has_leasable_messages("q", root.consumer, until_ms - 1)


def test_number_of_messages_withheld_from_the_consumer_that_nacked_them_is_limited(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each poll has to skip all withheld messages."""
    monkeypatch.setattr(limits, "RETURNED_AVOIDING_MAX", 2)
    sent = [position for _ in range(4) for position in replicas.publish("q")]
    replicas.fetch(replicas.root, "q")
    replicas.give_back(replicas.root, "q", sent, others_polling=True)
    assert replicas.fetch(replicas.root, "q") == sent[2:]


def test_nacked_message_returns_to_the_same_consumer_immediately_if_no_other_is_polling(replicas: Replicas) -> None:
    sent = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.give_back(replicas.root, "q", sent)
    assert replicas.fetch(replicas.root, "q") == sent


# --- an answer that is repeated (G-4) ---
def test_ack_after_nack_fails_with_message_not_found(replicas: Replicas) -> None:
    """Success would imply that the message is gone, although it will be redelivered."""
    (sent,) = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.give_back(replicas.root, "q", [sent])
    reply = replicas.settle(replicas.root, "q", [sent])
    assert failures_of(reply) == {sent: Reason.MESSAGE_NOT_FOUND}
    assert replicas.give_back(replicas.root, "q", [sent]) == AckResult(1)
    assert replicas.fetch(replicas.root, "q") == [sent]


def test_nack_after_ack_fails_with_message_not_found(replicas: Replicas) -> None:
    """Success would imply a redelivery, although the message is gone."""
    (sent,) = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.settle(replicas.root, "q", [sent])
    reply = replicas.give_back(replicas.root, "q", [sent])
    assert failures_of(reply) == {sent: Reason.MESSAGE_NOT_FOUND}
    assert replicas.settle(replicas.root, "q", [sent]) == AckResult(1)


def test_a_message_that_is_leased_again_can_be_nacked_again(replicas: Replicas) -> None:
    sent = replicas.publish("q")
    for attempt in range(3):
        assert deliveries(replicas) == (Delivery(sent[0], 1, 4, attempt, attempt + 1),)
        assert replicas.give_back(replicas.root, "q", sent) == AckResult(1)
        assert replicas.give_back(replicas.root, "q", sent) == AckResult(1)


def test_retried_ack_fails_after_the_queue_is_recreated(replicas: Replicas) -> None:
    sent = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.settle(replicas.root, "q", sent)
    replicas.apply(DeleteQueue(replicas.root, "q"))
    replicas.declare("q")
    assert failures_of(replicas.settle(replicas.root, "q", sent))


# --- many at once (B-3, B-4) ---
def test_batch_ack_applies_valid_ids_despite_invalid_ones(replicas: Replicas) -> None:
    other = replicas.session("other")
    sent = replicas.publish("q", 10)
    assert replicas.fetch(replicas.root, "q", 6) == sent[:6]
    assert replicas.fetch(other, "q", 2) == sent[6:8]
    replicas.settle(replicas.root, "q", [sent[1]])
    replicas.give_back(replicas.root, "q", [sent[3]])
    reply = replicas.settle(replicas.root, "q", [*sent, 77])
    assert failures_of(reply) == {
        77: Reason.MESSAGE_NOT_FOUND,
        sent[3]: Reason.MESSAGE_NOT_FOUND,
        sent[6]: Reason.LEASE_LOST,
        sent[7]: Reason.LEASE_LOST,
        sent[8]: Reason.MESSAGE_NOT_FOUND,
        sent[9]: Reason.MESSAGE_NOT_FOUND,
    }
    assert isinstance(reply, AckResult)
    assert reply.settled == 5, "four that it held and one that it settled before"
    assert replicas.counts("q") == (3, 2, 0)
    assert replicas.stats("q").counters.settled == 5
    assert replicas.fetch(replicas.root, "q") == [sent[3], *sent[8:]]
    assert replicas.settle(other, "q", sent[6:8]) == AckResult(2)


def test_repeated_ack_of_a_range_fails_for_the_part_that_another_session_acked() -> None:
    replicas = Replicas()
    replicas.declare("q")
    replicas.publish("q", 2)
    worker = replicas.session("worker")
    [of_another] = replicas.fetch(replicas.root, "q", 1)
    [own] = replicas.fetch(worker, "q", 1)
    replicas.settle(replicas.root, "q", [of_another])
    replicas.settle(worker, "q", [own])
    reply = replicas.settle(worker, "q", [of_another, own])
    assert reply == AckResult(settled=1, failed=(AckFailure(of_another, 1, Reason.MESSAGE_NOT_FOUND),))
