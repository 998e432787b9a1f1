"""The leader's record of the sessions that poll each queue (N-6)."""

import pytest

from sybline import limits
from sybline.delivery.polls import (
    PollReportThrottle,
    RecentPolls,
    encode_poll_note,
    encode_poll_query_note,
    has_other_poller,
)
from tests.support.manual_clock import ManualClock

ONE, TWO, THREE = (name.ljust(16, b".") for name in (b"one", b"two", b"three"))
REMEMBERED_S = (limits.POLL_MEMORY_MS + limits.POLL_REPORT_MS) / 1000


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def polls(clock: ManualClock) -> RecentPolls:
    return RecentPolls(clock)


def test_repeated_polls_by_one_consumer_do_not_count_as_another_polling_consumer(polls: RecentPolls) -> None:
    for _ in range(3):
        polls.record_poll("q", ONE)
    assert not polls.has_other_recent_poller("q", ONE)
    assert not polls.has_other_recent_poller("another", ONE)


def test_two_consumers_polling_one_queue_are_both_recorded_as_competing_consumers(
    polls: RecentPolls,
) -> None:
    polls.record_poll("q", ONE)
    polls.record_poll("q", TWO)
    assert polls.has_other_recent_poller("q", ONE)
    assert polls.has_other_recent_poller("q", TWO)
    assert polls.has_other_recent_poller("q", THREE)
    polls.record_poll("q", ONE)
    assert polls.has_other_recent_poller("q", ONE)


def test_poll_record_expires_exactly_at_its_timeout(polls: RecentPolls, clock: ManualClock) -> None:
    polls.record_poll("q", TWO)
    clock.now_s += REMEMBERED_S
    polls.record_poll("q", ONE)
    assert polls.has_other_recent_poller("q", ONE)
    clock.now_s += 0.01
    assert not polls.has_other_recent_poller("q", ONE)
    assert polls.has_other_recent_poller("q", TWO)


def test_members_report_and_query_pollers_through_the_leader(polls: RecentPolls) -> None:
    assert polls.on_note(encode_poll_note("größe", TWO)) == b""
    assert has_other_poller(polls.on_note(encode_poll_query_note("größe", ONE)))
    assert not has_other_poller(polls.on_note(encode_poll_query_note("größe", TWO)))
    assert not has_other_poller(polls.on_note(encode_poll_query_note("other", ONE)))


@pytest.mark.parametrize("note", [b"", b"P", b"X" + ONE + b"q", b"P" + ONE + b"\xff", b"A"])
def test_malformed_poll_report_is_ignored(polls: RecentPolls, note: bytes) -> None:
    assert not has_other_poller(polls.on_note(note))


def test_poll_records_are_bounded(polls: RecentPolls) -> None:
    for number in range(limits.QUEUES_MAX + 5):
        polls.record_poll(f"q{number}", ONE)
    assert len(polls) == limits.QUEUES_MAX
    assert not polls.has_other_recent_poller("q0", TWO)
    assert polls.has_other_recent_poller("q5", TWO)


def test_queues_without_a_recent_poll_are_forgotten(polls: RecentPolls, clock: ManualClock) -> None:
    polls.record_poll("deleted", ONE)
    clock.now_s += 1
    polls.record_poll("recent", ONE)
    clock.now_s += REMEMBERED_S
    polls.record_poll("new", ONE)
    assert len(polls) == 2
    assert polls.has_other_recent_poller("recent", TWO)


def test_polling_consumer_is_reported_to_the_leader_at_once_and_then_once_per_interval(clock: ManualClock) -> None:
    reports = PollReportThrottle(clock)
    assert reports.is_due("q", ONE, 1)
    assert not reports.is_due("q", ONE, 1)
    assert reports.is_due("q", TWO, 1)
    assert reports.is_due("r", ONE, 1)
    clock.now_s += limits.POLL_REPORT_MS / 1000
    assert reports.is_due("q", ONE, 1)


def test_pollers_are_reported_again_to_a_new_leader(clock: ManualClock) -> None:
    reports = PollReportThrottle(clock)
    assert reports.is_due("q", ONE, 1)
    assert reports.is_due("q", ONE, 2)
    assert not reports.is_due("q", ONE, 2)


def test_poll_report_cache_evicts_its_oldest_entry_at_the_limit(
    clock: ManualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "POLL_REPORTS_MAX", 2)
    reports = PollReportThrottle(clock)
    for queue in ("a", "b", "c"):
        assert reports.is_due(queue, ONE, 1)
    assert not reports.is_due("c", ONE, 1)
    assert reports.is_due("a", ONE, 1), "forgotten, so told once more"


def test_poll_reports_of_ended_sessions_are_dropped(clock: ManualClock) -> None:
    reports = PollReportThrottle(clock)
    for consumer in (ONE, TWO, THREE):
        clock.now_s += 0.6 * limits.POLL_REPORT_MS / 1000
        assert reports.is_due("q", consumer, 1)
    assert list(reports._reported_s) == [("q", TWO), ("q", THREE)]
