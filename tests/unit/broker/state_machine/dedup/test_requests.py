"""A duplicate proposal is applied once and gets the original reply (P-9, C-3)."""

import pytest

from sybline import limits
from sybline.state_machine import table_shares
from sybline.state_machine.commands import LeaseMessages
from sybline.state_machine.replies import Enqueued, Reason, Rejected
from tests.support.replicas import Replicas, batch, reason_of
from tests.support.table_shares import limit_table

ORIGIN = 9


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q")
    return replicas


def publish(replicas: Replicas, sequence: int, *, answered_below: int = 1, origin: int = ORIGIN):
    """Apply a numbered publish."""
    command = batch(replicas.root, ("q", b"x"))
    return replicas.apply(command, origin=origin, sequence=sequence, answered_below=answered_below)


def test_a_duplicate_publish_is_stored_once_and_gets_the_first_reply(replicas: Replicas) -> None:
    first = publish(replicas, 1)
    second = publish(replicas, 2)
    assert isinstance(first, Enqueued)
    assert publish(replicas, 1) == first
    assert publish(replicas, 2) == second
    assert replicas.counts("q") == (2, 0, 0)
    assert replicas.machine.replies_of(ORIGIN)[1] == first


def test_duplicate_fetch_leases_no_further_messages(replicas: Replicas) -> None:
    replicas.publish("q", 5)
    fetch = LeaseMessages(replicas.root, "q", 2, limits.MESSAGE_BYTES_MAX, 1_000)
    first = replicas.apply(fetch, origin=ORIGIN, sequence=1, answered_below=1)
    replicas.tick(1_000)
    assert replicas.apply(fetch, origin=ORIGIN, sequence=1, answered_below=1) == first
    assert replicas.counts("q") == (5, 0, 0)


def test_duplicate_of_a_rejected_request_is_rejected_again_even_if_it_would_succeed_now(replicas: Replicas) -> None:
    late = batch(replicas.root, ("later", b"x"))
    first = replicas.apply(late, origin=ORIGIN, sequence=1, answered_below=1)
    assert reason_of(first) is Reason.KEY_NOT_FOUND
    replicas.declare("later")
    assert replicas.apply(late, origin=ORIGIN, sequence=1, answered_below=1) == first


def test_equal_sequence_numbers_from_different_processes_are_not_duplicates(replicas: Replicas) -> None:
    publish(replicas, 1)
    publish(replicas, 1, origin=ORIGIN + 1)
    assert replicas.counts("q") == (2, 0, 0)


def test_request_with_a_sequence_number_below_the_proposers_low_water_mark_is_rejected(replicas: Replicas) -> None:
    publish(replicas, 1)
    publish(replicas, 3, answered_below=3)
    for sequence in (1, 2):  # one that was applied and one that was not, which cannot be distinguished
        assert publish(replicas, sequence) == Rejected(Reason.REPLY_FORGOTTEN)
    assert replicas.counts("q") == (2, 0, 0)


def test_stored_replies_are_bounded_and_evicted_oldest_first(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "REPLY_WEIGHT_MAX", 3)
    answers = [publish(replicas, sequence) for sequence in range(1, 6)]
    assert publish(replicas, 2) == Rejected(Reason.REPLY_FORGOTTEN)
    assert publish(replicas, 3) == answers[2]
    assert replicas.counts("q") == (5, 0, 0)


def test_process_with_the_most_replies_loses_its_oldest_beyond_the_share(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit_table(replicas, monkeypatch, table_shares.CACHED_REPLIES, 4)
    busy = [publish(replicas, sequence) for sequence in range(1, 5)]
    quiet = publish(replicas, 1, origin=ORIGIN + 1)
    assert [publish(replicas, 1), publish(replicas, 2)] == [Rejected(Reason.REPLY_FORGOTTEN), busy[1]]
    assert publish(replicas, 1, origin=ORIGIN + 1) == quiet
    assert replicas.counts("q") == (5, 0, 0)


def test_deduplication_state_of_idle_processes_is_evicted_by_age_and_count(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "REQUEST_ORIGINS_MAX", 2)
    for origin in (1, 2, 1, 3):
        publish(replicas, replicas.index, origin=origin)
    kept = [origin for origin in (1, 2, 3) if _is_known(replicas, origin)]
    assert kept == [1, 3], "the longest silent one went"
    replicas.tick(limits.REQUEST_ORIGIN_IDLE_MS)
    assert _is_known(replicas, 3)
    replicas.tick(1)
    assert not _is_known(replicas, 3)


def _is_known(replicas: Replicas, origin: int) -> bool:
    return bool(replicas.machine.replies_of(origin))
