"""The history checker detects each injected defect and reports nothing else."""

import random
from dataclasses import replace

import pytest

from tests.support.checker import (
    FAILED,
    KINDS,
    OK,
    RETURN,
    SETTLE,
    UNKNOWN,
    Answer,
    Delivery,
    Fetch,
    History,
    Publish,
    Report,
    build_body,
    check,
    read_body,
)

LEASE_S = 5.0


def clean_history(messages: int = 20, *, first_at: float = 0.0) -> History:
    """Return a history in which each message is published, fetched and acked in turn."""
    history = History()
    for number in range(messages):
        at = first_at + number
        tag, message_id = f"t{number}", number.to_bytes(16, "big")
        history.publishes.append(Publish(tag, "q", "p", at, at + 0.1, OK))
        history.fetches.append(Fetch("q", "c1", at + 0.2, at + 0.3, OK))
        history.deliveries.append(Delivery("q", message_id, "c1", at + 0.2, at + 0.3, 0, tag))
        history.answers.append(Answer(SETTLE, "q", message_id, "c1", at + 0.4, at + 0.5, OK))
    return history


def checked(history: History, *, drained: bool = True) -> Report:
    return check(history, drained=drained, lease_s=LEASE_S)


def assert_only(report: Report, kind: str, number: int = 1) -> None:
    assert {k: report.number(k) for k in KINDS if report.number(k)} == {kind: number}, str(report)


def test_history_with_every_message_delivered_and_acked_once_has_no_violations() -> None:
    report = checked(clean_history())
    assert report.is_clean, str(report)
    assert report.counts["confirmed"] == 20
    assert report.counts["redeliveries"] == 0


def test_confirmed_but_undelivered_message_is_reported_as_lost() -> None:
    history = clean_history()
    history.publishes.append(Publish("gone", "q", "p", 30, 30.1, OK))
    assert_only(checked(history), "lost")


def test_delivered_message_that_vanishes_without_an_ack_is_reported_as_lost() -> None:
    history = clean_history()
    del history.answers[7]
    assert_only(checked(history), "lost")


def test_message_not_redelivered_after_a_failed_ack_is_reported_as_lost() -> None:
    history = clean_history()
    history.answers[7] = replace(history.answers[7], outcome=FAILED)
    assert_only(checked(history), "lost")


def test_message_with_an_ack_of_unknown_outcome_is_not_reported_as_lost() -> None:
    history = clean_history()
    history.answers[7] = replace(history.answers[7], outcome=UNKNOWN)
    assert checked(history).is_clean


def test_undelivered_message_is_reported_as_stuck_not_lost_if_the_queue_was_not_drained() -> None:
    history = clean_history()
    history.publishes.append(Publish("there still", "q", "p", 30, 30.1, OK))
    assert_only(checked(history, drained=False), "stuck")


def test_redelivery_after_an_ack_is_reported_as_resurrected() -> None:
    history = clean_history()
    history.deliveries.append(replace(history.deliveries[3], start=40.0, end=40.1))
    assert_only(checked(history), "resurrected")


def test_fetch_concurrent_with_an_ack_is_not_a_violation() -> None:
    history = clean_history()
    settle = history.answers[3]
    history.deliveries.append(replace(history.deliveries[3], start=settle.start, end=settle.end + 1))
    assert checked(history).is_clean


def test_delivery_of_a_failed_publish_is_reported_as_a_phantom() -> None:
    history = clean_history()
    history.publishes[5] = replace(history.publishes[5], outcome=FAILED)
    assert_only(checked(history), "phantom")


def test_publish_with_unknown_outcome_may_or_may_not_be_delivered() -> None:
    history = clean_history()
    history.publishes[5] = replace(history.publishes[5], outcome=UNKNOWN)
    history.publishes.append(Publish("never came", "q", "p", 30, 30.1, UNKNOWN))
    assert checked(history).is_clean


def test_message_leased_to_two_consumers_at_once_is_reported() -> None:
    history = clean_history()
    late = replace(history.answers[4], start=8.0, end=8.1)
    history.answers[4] = late
    history.deliveries.append(replace(history.deliveries[4], consumer="c2", start=5.0, end=5.1))
    assert_only(checked(history), "double-held")


@pytest.mark.parametrize(
    "ends_the_hold",
    [
        pytest.param(Answer(RETURN, "q", (4).to_bytes(16, "big"), "c1", 4.5, 4.6, UNKNOWN), id="return"),
        pytest.param(("c1", 4.5), id="session end"),
    ],
)
def test_redelivery_to_another_consumer_after_a_nack_or_session_end_is_not_a_violation(
    ends_the_hold: Answer | tuple[str, float],
) -> None:
    history = clean_history()
    history.answers[4] = replace(history.answers[4], consumer="c2", start=8.0, end=8.1)
    history.deliveries.append(replace(history.deliveries[4], consumer="c2", start=5.0, end=5.1))
    if isinstance(ends_the_hold, Answer):
        history.answers.append(ends_the_hold)
    else:
        history.session_ends.append(ends_the_hold)
    assert checked(history).is_clean


def test_message_with_an_expired_lease_may_go_to_another_consumer() -> None:
    history = clean_history()
    start = history.deliveries[4].start + LEASE_S
    history.answers[4] = replace(history.answers[4], consumer="c2", start=start + 1, end=start + 2)
    history.deliveries.append(replace(history.deliveries[4], consumer="c2", start=start, end=start + 0.1))
    assert checked(history).is_clean


def test_message_stored_twice_is_reported_as_duplicated() -> None:
    history = clean_history()
    twin = bytes(15) + b"\xee"
    history.deliveries.append(replace(history.deliveries[19], message_id=twin, start=30.0, end=30.1))
    history.answers.append(replace(history.answers[19], message_id=twin, start=30.2, end=30.3))
    assert_only(checked(history), "duplicated")


def test_retry_without_deduplication_may_be_stored_twice() -> None:
    history = clean_history()
    twin = bytes(15) + b"\xee"
    history.publishes[19] = replace(history.publishes[19], copies_max=2)
    history.deliveries.append(replace(history.deliveries[19], message_id=twin, start=30.0, end=30.1))
    assert checked(history).is_clean


def test_out_of_order_first_deliveries_are_reported() -> None:
    history = clean_history()
    one, other = history.deliveries[10], history.deliveries[11]
    history.deliveries[10] = replace(one, start=20.0, end=20.1)
    history.answers[10] = replace(history.answers[10], start=20.2, end=20.3)
    assert other.end < 20.0
    assert_only(checked(history), "reordered", 9)  # everything after it came before it


def test_reordering_within_a_response_is_reported() -> None:
    history = clean_history(2)
    for number, place in ((0, 1), (1, 0)):
        history.deliveries[number] = replace(history.deliveries[number], start=2.0, end=2.1, place=place)
        history.answers[number] = replace(history.answers[number], start=2.2, end=2.3)
    assert_only(checked(history), "reordered")


@pytest.mark.parametrize("is_in_order", [True, False])
def test_reordering_of_concurrent_publishes_is_reported_only_if_they_are_marked_as_ordered(is_in_order: bool) -> None:
    history = clean_history(2)
    for number in range(2):
        history.publishes[number] = replace(history.publishes[number], end=1.15, is_in_order=is_in_order)
        history.deliveries[number] = replace(history.deliveries[number], start=2.0, end=2.1, place=1 - number)
        history.answers[number] = replace(history.answers[number], start=2.2, end=2.3)
    assert checked(history).number("reordered") == is_in_order


def test_reordering_is_not_reported_after_a_lost_fetch_response() -> None:
    history = clean_history()
    history.deliveries[10] = replace(history.deliveries[10], start=20.0, end=20.1)
    history.answers[10] = replace(history.answers[10], start=20.2, end=20.3)
    history.fetches.append(Fetch("q", "c2", 10.05, 10.2, UNKNOWN))
    assert checked(history).is_clean


def test_reordering_is_not_reported_if_a_timed_out_fetch_could_have_run_when_a_partition_healed() -> None:
    """A partitioned member forwarded the fetch after the partition healed, long after the client timed out."""
    history = clean_history()
    history.deliveries[10] = replace(history.deliveries[10], start=20.0, end=20.1)
    history.answers[10] = replace(history.answers[10], start=20.2, end=20.3)
    history.fetches.append(Fetch("q", "c2", 5.05, 8.05, UNKNOWN))
    history.recoveries = [4.0, 10.5, 15.0]
    assert checked(history).is_clean
    history.recoveries = [4.0, 9.5, 15.0]
    assert_only(checked(history), "reordered", 9)


def test_unpublished_message_is_reported_as_unexpected() -> None:
    history = clean_history()
    del history.publishes[5]
    assert_only(checked(history), "unexpected")


def test_damaged_body_is_reported_as_corrupted() -> None:
    history = clean_history()
    history.deliveries[5] = replace(history.deliveries[5], intact=False)
    assert_only(checked(history), "corrupted")


def test_different_member_state_digests_are_reported_as_diverged() -> None:
    report = check(clean_history(), drained=True, lease_s=LEASE_S, digests={1: "a", 2: "a", 3: "b"})
    assert_only(report, "diverged")


def test_equal_member_state_digests_are_not_a_violation() -> None:
    report = check(clean_history(), drained=True, lease_s=LEASE_S, digests={1: "a", 2: "a"})
    assert report.is_clean


def test_generated_message_body_round_trips_its_id_and_reveals_a_flipped_bit() -> None:
    for size in (0, 30, 100, 1024):
        body = build_body("w3-17", size)
        assert len(body) >= size
        assert read_body(body) == ("w3-17", True)
    body = bytearray(build_body("w3-17", 200))
    rng = random.Random(1)
    for _ in range(100):
        at = rng.randrange(len(body))
        body[at] ^= 1 << rng.randrange(8)
        tag, intact = read_body(bytes(body))
        assert not intact or tag != "w3-17"
        body = bytearray(build_body("w3-17", 200))


def test_longest_time_without_a_confirmed_publish_is_measured_within_the_interval() -> None:
    history = clean_history(10)
    assert history.longest_gap_s(2.0, 5.5) == pytest.approx(1.0)
    assert history.longest_gap_s(2.0, 14.0) == pytest.approx(14.0 - 9.1)
