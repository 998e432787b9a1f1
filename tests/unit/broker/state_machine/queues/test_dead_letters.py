"""Dead lettering, parking and redrive (N-3, N-8, D-1 to D-7, Q-5, Q-7)."""

from collections.abc import Sequence

import pytest

from sybline import limits
from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.commands import Bind, DeclareQueue, DeleteQueue, Purge, RaiseVersion, Redrive, Unbind
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.losses import Loss
from sybline.state_machine.queues.structures.moves import DeadLetterInfo, MoveRecords
from sybline.state_machine.replies import AckResult, AnyReply, Done, Moved, Reason, Rejected
from tests.support.replicas import LEASE_MS, Replicas, batch, failures_of, ranges_of, reason_of


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def publish_dead_letters(replicas: Replicas, queue: str = "q", count: int = 1, *, body: bytes = b"body") -> list[int]:
    """Publish messages and fail their last attempt, so that they are dead-lettered or parked."""
    sent = replicas.publish(queue, count, body=body)
    assert replicas.fetch(replicas.root, queue) == sent
    assert replicas.give_back(replicas.root, queue, sent) == AckResult(count)
    return sent


def dead_letter_info_of(replicas: Replicas, queue: str) -> list[DeadLetterInfo | None]:
    """Return the dead-letter metadata of messages in a queue."""
    moves = replicas.machine._state.queues[queue].moves
    found = [moves.get(key) for key in moves]
    return [None if origin is None else origin.dead_letter_info for origin in found]


# --- the limit (N-3) ---
def test_at_max_attempts_without_dead_lettering_lease_expiry_requeues_but_nack_drops(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1)
    sent = replicas.publish("q")
    for _ in range(3):
        assert replicas.fetch(replicas.root, "q") == sent
        replicas.tick(LEASE_MS)
    assert replicas.stats("q").counters.over_limit == 3
    replicas.fetch(replicas.root, "q")
    replicas.give_back(replicas.root, "q", sent)
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.stats("q").counters.removed == {"delivery_limit": 1}


@pytest.mark.parametrize(("version", "left"), [(1, 0), (2, 3)])
def test_nack_with_retry_limit_0_drops_messages_only_at_state_version_1(version: int, left: int) -> None:
    replicas = Replicas(version=version)
    replicas.declare("q", retry_limit=0)
    replicas.publish("q", 3)
    for _ in range(5):
        replicas.give_back(replicas.root, "q", replicas.fetch(replicas.root, "q"))
    assert replicas.counts("q") == (left, 0, 0)


def test_nack_with_retry_limit_0_requeues_after_upgrade_to_state_version_2() -> None:
    replicas = Replicas(version=1)
    replicas.declare("q", retry_limit=0)
    sent = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    assert replicas.apply(RaiseVersion(2)) == Done()
    assert replicas.give_back(replicas.root, "q", sent) == AckResult(1)
    assert replicas.fetch(replicas.root, "q") == sent
    assert replicas.declare("q", retry_limit=0) == Done(changed=False)


def test_messages_removed_without_an_ack_are_reported_once_with_queue_and_reason(replicas: Replicas) -> None:
    replicas.declare("limited", retry_limit=1)
    replicas.declare("q", retry_limit=1, dead_letter=True)
    publish_dead_letters(replicas, "limited", 2)
    publish_dead_letters(replicas, "q", 3)
    replicas.publish("q", 4)
    replicas.apply(Purge(replicas.root, "q"))
    replicas.settle(replicas.root, "limited", replicas.publish("limited") and replicas.fetch(replicas.root, "limited"))
    replicas.apply(DeleteQueue(replicas.root, "q"))
    replicas.apply(DeleteQueue(replicas.root, "q-dlq"))
    assert replicas.machine.pop_unacked_removal_counts() == {
        Loss("limited", "delivery_limit"): 2,
        Loss("q", "delivery_limit", "q-dlq"): 3,
        Loss("q", "purged"): 4,
        Loss("q-dlq", "queue_deleted"): 3,
    }
    assert replicas.machine.pop_unacked_removal_counts() == {}


def test_poison_message_does_not_block_later_messages(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=3, dead_letter=True)
    poison, *others = replicas.publish("q", 4)
    for other in others:
        assert replicas.fetch(replicas.root, "q", 1) == [poison]
        assert replicas.fetch(replicas.root, "q", 1) == [other]
        replicas.settle(replicas.root, "q", [other])
        replicas.give_back(replicas.root, "q", [poison])
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.fetch(replicas.root, "q-dlq") == [poison]


@pytest.mark.parametrize(("version", "good_ones_lost"), [(1, 9), (2, 0)])
def test_messages_fetched_with_a_poison_message_are_dead_lettered_too_only_at_state_version_1(
    version: int, good_ones_lost: int
) -> None:
    """A consumer fetches ten messages, crashes on the poison message, and restarts (N-5)."""
    replicas = Replicas(version=version)
    replicas.declare("q", retry_limit=3, dead_letter=True)
    poison, *good = replicas.publish("q", 10)
    done: list[int] = []
    for start in range(20):
        worker = replicas.session(f"start {start}")
        while (fetched := replicas.fetch(worker, "q", 10)) and poison not in fetched:
            replicas.settle(worker, "q", fetched)
            done += fetched
        replicas.tick(LEASE_MS)
    dead = replicas.fetch(replicas.root, "q-dlq")
    assert poison in dead
    assert len(dead) - 1 == good_ones_lost
    assert sorted(done) == [message for message in good if message not in dead]


def test_messages_whose_leases_expire_together_are_redelivered_in_shrinking_batches(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    sent = replicas.publish("q", 250)
    for group in (250, 25, 2, 1):
        assert replicas.fetch(replicas.root, "q") == sent[:group]
        replicas.tick(LEASE_MS)
    assert replicas.fetch(replicas.root, "q-dlq") == sent[:1]


def test_lease_expiry_dead_letters_a_message_at_max_attempts_if_the_rest_of_its_batch_was_acked(
    replicas: Replicas,
) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    sent = replicas.publish("q", 3)
    replicas.fetch(replicas.root, "q")
    replicas.settle(replicas.root, "q", [sent[0], sent[2]])
    replicas.tick(LEASE_MS)
    assert replicas.fetch(replicas.root, "q-dlq") == [sent[1]]


def test_lease_expiry_of_a_fetched_batch_dead_letters_nothing_even_if_processed_in_several_steps(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRIES_PER_TICK_MAX", 4)
    replicas.declare("q", retry_limit=1, dead_letter=True)
    for count in range(2, 9):
        replicas.apply(batch(replicas.root, *(("q", b"x" * (size + 1)) for size in range(count))))
        assert len(replicas.fetch(replicas.root, "q")) == count
        replicas.tick(LEASE_MS)
        assert replicas.counts("q") == (count, 0, 0), f"{count} messages"
        replicas.apply(Purge(replicas.root, "q"))


def test_dead_letters_with_expired_leases_are_redelivered_in_one_batch(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    sent = publish_dead_letters(replicas, "q", 5)
    for _ in range(3):
        assert replicas.fetch(replicas.root, "q-dlq") == sent
        replicas.tick(LEASE_MS)


@pytest.mark.parametrize("dead_letter", [True, False])
def test_rejected_message_is_removed_immediately_and_counted(replicas: Replicas, dead_letter: bool) -> None:
    replicas.declare("q", retry_limit=9, dead_letter=dead_letter)
    sent = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    assert replicas.discard(replicas.root, "q", sent) == AckResult(1)
    counters = replicas.stats("q").counters
    if dead_letter:
        assert counters.dead_lettered == {"discarded": 1}
        assert replicas.fetch(replicas.root, "q-dlq") == sent
    else:
        assert counters.removed == {"discarded": 1}
    assert replicas.counts("q") == (0, 0, 0)


def test_dead_letter_records_source_reason_and_time(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=2, dead_letter=True)
    sent = replicas.publish("q")
    times = []
    for _ in range(2):
        replicas.fetch(replicas.root, "q")
        replicas.now_ms += 1_000
        replicas.give_back(replicas.root, "q", sent)
        times.append(replicas.now_ms)
    assert dead_letter_info_of(replicas, "q-dlq") == [DeadLetterInfo("q", "delivery_limit", 2, *times)]


def test_dead_letters_keep_the_order_of_their_failures(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    sent = replicas.publish("q", 3)
    replicas.fetch(replicas.root, "q")
    for dying in (sent[2], sent[0], sent[1]):
        replicas.give_back(replicas.root, "q", [dying])
    assert replicas.fetch(replicas.root, "q-dlq") == [sent[2], sent[0], sent[1]]


# --- a full dead-letter queue (D-4) ---
def test_small_dead_letter_does_not_overtake_a_larger_one_that_waits_for_space(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True, max_bytes=100)
    first = publish_dead_letters(replicas, body=b"x" * 60)
    large = publish_dead_letters(replicas, body=b"x" * 60)
    small = publish_dead_letters(replicas, body=b"x" * 10)
    assert replicas.counts("q") == (0, 0, 2)
    assert replicas.fetch(replicas.root, "q-dlq") == first
    replicas.settle(replicas.root, "q-dlq", first)
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.fetch(replicas.root, "q-dlq") == large + small


def test_pending_dead_letter_stays_in_its_source_queue_if_the_dlq_fills_up_again_before_it_is_moved(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """In version 3, only a member that was not restarted remembers that there was room; see `unparking.poll_parked`."""
    replicas = Replicas(version=3)
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    root = replicas.root
    replicas.declare("q", size=6, dead_letter=True)
    for name, key in (("q-dlq", "dead"), ("q", "both"), ("q-dlq", "both")):
        replicas.apply(Bind(root, name, key))
    dead = replicas.publish("dead", 5)
    in_both, alone = replicas.publish("both"), replicas.publish("q", 2)
    assert len(replicas.fetch(root, "q")) == 3
    replicas.discard(root, "q", alone)
    replicas.discard(root, "q", in_both)
    assert replicas.counts("q") == (0, 0, 3)
    replicas.fetch(root, "q-dlq")
    replicas.settle(root, "q-dlq", dead[:3])
    assert replicas.counts("q") == (0, 0, 1), "there is room for it, at the next tick"
    replicas.publish("dead")
    replicas.tick(LEASE_MS)
    assert replicas.counts("q") == (0, 0, 1)


def test_large_rejected_batch_is_dead_lettered_incrementally(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    replicas.declare("q", dead_letter=True)
    positions = replicas.publish("q", 5)
    replicas.fetch(replicas.root, "q")
    replicas.discard(replicas.root, "q", positions)
    assert (replicas.counts("q"), replicas.counts("q-dlq")) == ((0, 0, 3), (2, 0, 0))
    assert replicas.tick() == 2
    assert replicas.fetch(replicas.root, "q-dlq") == positions


def test_many_separately_published_nacked_messages_are_dead_lettered_incrementally(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The bound holds however the messages were published, because a command cannot be interrupted."""
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    replicas.declare("q", retry_limit=1, dead_letter=True)
    positions = [position for _ in range(5) for position in replicas.publish("q")]
    replicas.fetch(replicas.root, "q")
    replicas.give_back(replicas.root, "q", positions)
    assert (replicas.counts("q"), replicas.counts("q-dlq")) == ((0, 0, 3), (2, 0, 0))
    assert replicas.tick() == 2
    assert replicas.fetch(replicas.root, "q-dlq") == positions


def test_metadata_of_removed_dead_letters_is_freed_while_an_older_dead_letter_remains() -> None:
    moves = MoveRecords(Paged())
    for number in range(70_000):  # more than the numbers of one chunk
        moves.add(number + 1, number, DeadLetterInfo("q", "delivery_limit", 1, number, number))
        if number:
            moves.forget(number + 1, 1)
    assert len(moves) == 1
    assert moves.message_id_of(1) == 0
    assert len(moves._chunks[0].dead_letter_info) < 100


def test_purging_a_full_dead_letter_queue_admits_the_messages_that_waited_for_space(replicas: Replicas) -> None:
    replicas.declare("q", size=2, retry_limit=1, dead_letter=True)
    publish_dead_letters(replicas, count=2)
    parked = publish_dead_letters(replicas, count=2)
    assert replicas.apply(Purge(replicas.root, "q-dlq")) == Moved(2)
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.fetch(replicas.root, "q-dlq") == parked


def test_purging_the_source_queue_removes_messages_waiting_for_space_in_the_dead_letter_queue(
    replicas: Replicas,
) -> None:
    replicas.declare("q", size=2, retry_limit=1, dead_letter=True)
    dead = publish_dead_letters(replicas, count=2)
    publish_dead_letters(replicas, count=2)
    assert replicas.apply(Purge(replicas.root, "q")) == Moved(2)
    assert replicas.stats("q").counters.removed == {"purged": 2}
    replicas.fetch(replicas.root, "q-dlq")
    replicas.settle(replicas.root, "q-dlq", dead)
    assert replicas.counts("q-dlq") == (0, 0, 0), "what was purged comes from nowhere"
    assert replicas.publish("q", 2)


def test_deleting_a_queue_drops_messages_waiting_for_dlq_space_and_keeps_those_already_in_the_dlq(
    replicas: Replicas,
) -> None:
    replicas.declare("q", size=2, retry_limit=1, dead_letter=True)
    dead = publish_dead_letters(replicas, count=2)
    publish_dead_letters(replicas)
    assert replicas.apply(DeleteQueue(replicas.root, "q")) == Done()
    assert replicas.machine.deleted_messages == 1
    assert replicas.fetch(replicas.root, "q-dlq") == dead
    replicas.settle(replicas.root, "q-dlq", dead)
    assert replicas.counts("q-dlq") == (0, 0, 0)


# --- the queue without its owner, and with another (Q-5, D-6) ---
def test_empty_dead_letter_queue_is_deleted_with_its_source_queue(replicas: Replicas) -> None:
    replicas.declare("q", dead_letter=True)
    replicas.apply(Bind(replicas.root, "q-dlq", "letters"))
    assert replicas.apply(DeleteQueue(replicas.root, "q")) == Done()
    assert replicas.machine.queue("q-dlq") is None
    assert replicas.machine.vhost(0).queues_of("letters") is None


def test_last_binding_of_a_dead_letter_queue_can_be_removed(replicas: Replicas) -> None:
    replicas.declare("q", dead_letter=True)
    replicas.apply(Bind(replicas.root, "q-dlq", "letters"))
    assert replicas.apply(Unbind(replicas.root, "q-dlq", "letters")) == Done()
    assert replicas.machine.vhost(0).queues_of("letters") is None


def test_dead_letter_queue_shrunk_by_recreating_its_source_accepts_messages_once_below_the_new_limit(
    replicas: Replicas,
) -> None:
    replicas.declare("q", size=5, retry_limit=1, dead_letter=True)
    old = publish_dead_letters(replicas, count=3)
    replicas.apply(DeleteQueue(replicas.root, "q"))
    assert replicas.declare("q", size=2, retry_limit=1, dead_letter=True) == Done()
    new = publish_dead_letters(replicas)
    assert replicas.counts("q") == (0, 0, 1)
    assert replicas.fetch(replicas.root, "q-dlq") == old
    replicas.settle(replicas.root, "q-dlq", old[:1])
    assert replicas.counts("q") == (0, 0, 1), "two of two"
    replicas.settle(replicas.root, "q-dlq", old[1:])
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.fetch(replicas.root, "q-dlq") == new


def test_queue_recreated_without_dead_lettering_is_not_linked_to_its_old_dead_letter_queue(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    publish_dead_letters(replicas)
    replicas.apply(DeleteQueue(replicas.root, "q"))
    replicas.declare("q", retry_limit=1)
    publish_dead_letters(replicas)
    assert replicas.stats("q").counters.removed == {"delivery_limit": 1}
    assert replicas.stats("q-dlq").source == ""
    assert replicas.apply(DeleteQueue(replicas.root, "q-dlq")) == Done()


# --- purge (Q-7) ---
def test_a_purge_keeps_leased_messages_by_default(replicas: Replicas) -> None:
    replicas.declare("q")
    sent = replicas.publish("q", 5)
    replicas.fetch(replicas.root, "q", 2)
    assert replicas.apply(Purge(replicas.root, "q")) == Moved(3)
    assert replicas.settle(replicas.root, "q", sent[:1]) == AckResult(1)
    assert replicas.apply(Purge(replicas.root, "q", True)) == Moved(1)
    reply = replicas.settle(replicas.root, "q", sent[1:2])
    assert failures_of(reply) == {sent[1]: Reason.MESSAGE_NOT_FOUND}


# --- redrive (D-7) ---
def test_redrive_resets_the_attempt_count_and_appends_oldest_first(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=2, dead_letter=True)
    dead = replicas.publish("q", 3)
    for _ in range(2):
        replicas.fetch(replicas.root, "q")
        replicas.give_back(replicas.root, "q", dead)
    waiting = replicas.publish("q")
    assert replicas.apply(Redrive(replicas.root, "q-dlq", 2)) == Moved(2)
    assert replicas.fetch(replicas.root, "q") == [*waiting, *dead[:2]]
    replicas.give_back(replicas.root, "q", dead[:2])
    assert replicas.counts("q") == (2, 1, 0), "one failed attempt of two"


@pytest.mark.parametrize("through_exchange", [False, True])
def test_listing_remembers_the_failed_attempts_before_each_redrive(replicas: Replicas, through_exchange: bool) -> None:
    if through_exchange:
        replicas.declare("q-dlq")
    features = QueueFeatures(dead_letter_routing_key="q-dlq") if through_exchange else None
    replicas.apply(DeclareQueue(replicas.root, "q", "q", 10, 2, not through_exchange, features=features))
    sent = replicas.publish("q")
    for earlier in (2, 4):
        replicas.give_back(replicas.root, "q", replicas.fetch(replicas.root, "q"))
        replicas.discard(replicas.root, "q", replicas.fetch(replicas.root, "q"))
        assert replicas.apply(Redrive(replicas.root, "q-dlq", 1, positions=ranges_of(sent))) == Moved(1)
        assert [(each.failures, each.earlier_failures) for each in replicas.machine.peek("q", 0)] == [(0, earlier)]


def test_retried_redrive_moves_no_more_than_the_original_count(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    replicas.declare("small", size=2)
    dead = publish_dead_letters(replicas, count=5)

    def redrive(amount: int, target: str = "small", messages: Sequence[int] = ()) -> AnyReply:
        return replicas.apply(
            Redrive(replicas.root, "q-dlq", amount, target, ranges_of(messages), idempotency_key="once")
        )

    assert redrive(3) == redrive(3) == Moved(2), "there is no room for the third"
    replicas.settle(replicas.root, "small", replicas.fetch(replicas.root, "small"))
    assert redrive(3) == redrive(3) == redrive(3, messages=dead[3:]) == Moved(3)
    assert replicas.counts("q-dlq") == (2, 0, 0)
    assert reason_of(redrive(3, "q")) is Reason.IDEMPOTENCY_CONFLICT
    replicas.tick(limits.IDEMPOTENCY_WINDOW_MS)
    assert redrive(1, "q") == Moved(1)


def test_a_redrive_into_a_queue_without_room_loses_nothing(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    replicas.declare("small", size=2)
    dead = publish_dead_letters(replicas, count=5)
    assert replicas.apply(Redrive(replicas.root, "q-dlq", 5, "small")) == Moved(2)
    assert replicas.apply(Redrive(replicas.root, "q-dlq", 5, "small")) == Moved(0)
    assert replicas.fetch(replicas.root, "small") == dead[:2]
    assert replicas.fetch(replicas.root, "q-dlq") == dead[2:]


def test_dead_lettering_does_not_duplicate_a_message_already_in_the_target(replicas: Replicas) -> None:
    replicas.declare("q", key="k", retry_limit=1, dead_letter=True)
    replicas.apply(Bind(replicas.root, "q-dlq", "k"))
    sent = replicas.publish("k", 2)
    replicas.fetch(replicas.root, "q")
    assert replicas.give_back(replicas.root, "q", sent) == AckResult(2)
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.stats("q-dlq").counters.merged == 2
    assert replicas.fetch(replicas.root, "q-dlq") == sent


def test_redrive_from_an_ordinary_or_unknown_queue_is_rejected(replicas: Replicas) -> None:
    replicas.declare("q")
    reply = replicas.apply(Redrive(replicas.root, "q", 1))
    assert reply == Rejected(Reason.NOT_DEAD_LETTER, "q")
    assert reason_of(replicas.apply(Redrive(replicas.root, "x", 1))) is Reason.QUEUE_NOT_FOUND


@pytest.mark.parametrize(("version", "reply"), [(3, Rejected(Reason.NOT_DEAD_LETTER, "failures")), (4, Moved(1))])
def test_redrive_from_a_dead_letter_exchange_target_needs_state_machine_version_4(version: int, reply: object) -> None:
    replicas = Replicas(version=version)
    replicas.declare("failures")
    features = QueueFeatures(dead_letter_routing_key="failures")
    replicas.apply(DeclareQueue(replicas.root, "q", "q", 10, -1, False, features=features))
    sent = replicas.publish("q")
    replicas.discard(replicas.root, "q", replicas.fetch(replicas.root, "q"))
    assert replicas.apply(Redrive(replicas.root, "failures", 1, positions=ranges_of(sent))) == reply


def test_retried_dead_lettering_into_a_full_drop_oldest_queue_evicts_only_one_message(replicas: Replicas) -> None:
    root = replicas.root
    features = QueueFeatures(overflow="drop_oldest", limits_exclude_unacked=True, dead_letter_routing_key="both")
    replicas.apply(DeclareQueue(root, "q", "q", 2, -1, False, features=features))
    replicas.apply(DeclareQueue(root, "full", "full", 1, -1, False))
    replicas.publish("full")
    for queue in ("q", "full"):
        replicas.apply(Bind(root, queue, "both"))
    rejected = replicas.publish("q")
    replicas.fetch(root, "q")
    _oldest, kept = replicas.publish("q", 2)
    replicas.discard(root, "q", rejected)
    assert replicas.stats("q").parked == 1
    replicas.apply(DeleteQueue(root, "full"))
    replicas.tick()
    assert replicas.fetch(root, "q") == [kept, *rejected]


def test_redrive_needs_an_explicit_target_if_the_source_queue_is_deleted(replicas: Replicas) -> None:
    replicas.declare("q", retry_limit=1, dead_letter=True)
    dead = publish_dead_letters(replicas)
    replicas.apply(DeleteQueue(replicas.root, "q"))
    assert replicas.apply(Redrive(replicas.root, "q-dlq", 1)) == Rejected(Reason.QUEUE_NOT_FOUND, "q")
    replicas.declare("other")
    assert replicas.apply(Redrive(replicas.root, "q-dlq", 1, "other")) == Moved(1)
    assert replicas.fetch(replicas.root, "other") == dead


def test_messages_waiting_for_dlq_space_are_moved_in_bounded_batches_after_the_dlq_is_purged(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    replicas.declare("q", size=5, retry_limit=1, dead_letter=True)
    publish_dead_letters(replicas, count=5)
    replicas.tick()
    parked = publish_dead_letters(replicas, count=5)
    assert reason_of(replicas.apply(batch(replicas.root, ("q", b"x")))) is Reason.QUEUE_FULL
    replicas.apply(Purge(replicas.root, "q-dlq"))
    assert replicas.counts("q") == (0, 0, 3)
    replicas.tick()
    assert replicas.counts("q") == (0, 0, 0)
    assert replicas.fetch(replicas.root, "q-dlq") == parked
