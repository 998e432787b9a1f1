"""Log time starts from the wall clock and never goes backwards, even across failovers (L-8)."""

from unittest.mock import Mock

import pytest

from sybline.replication.calls.log_time import TICK_INTERVAL_S, TICK_LOST_S, LogTime, TickSource


class ManualClock:
    """A clock moved by the test."""

    def __init__(self, wall_ms: int = 1_700_000_000_000) -> None:
        self.monotonic = 50.0
        self.wall = wall_ms

    def monotonic_s(self) -> float:
        return self.monotonic

    def wall_ms(self) -> int:
        return self.wall


def test_first_timestamp_comes_from_the_wall_clock() -> None:
    clock = ManualClock()
    log_time = LogTime(clock)
    assert log_time.now_ms() == 0
    assert log_time.stamp_ms() == clock.wall


def test_wall_clock_jumps_do_not_affect_log_entry_timestamps() -> None:
    clock = ManualClock()
    log_time = LogTime(clock)
    first = log_time.stamp_ms()
    clock.wall += 7_200_000
    clock.monotonic += 1.5
    assert log_time.stamp_ms() == first + 1500
    clock.wall -= 50_000_000
    clock.monotonic += 0.5
    assert log_time.stamp_ms() == first + 2000


def test_new_leader_continues_from_the_last_applied_timestamp() -> None:
    clock = ManualClock(wall_ms=5)
    log_time = LogTime(clock)
    log_time.resync(1_000_000)
    assert log_time.stamp_ms() == 1_000_000


def test_new_leader_adds_the_idle_time_since_the_last_timestamp() -> None:
    clock = ManualClock()
    log_time = LogTime(clock)
    log_time.resync(1_000_000)
    clock.monotonic += 60
    assert log_time.stamp_ms() == 1_060_000


def test_follower_adopts_the_leaders_time_even_if_it_is_earlier() -> None:
    clock = ManualClock()
    log_time = LogTime(clock)
    log_time.resync(1_000)
    clock.monotonic += 1
    log_time.resync(1_500)
    assert log_time.now_ms() == 1_500
    clock.monotonic += 0.25
    assert log_time.stamp_ms() == 1_750


def test_leader_changes_never_shorten_a_lease() -> None:
    """Two followers apply entries with different delays. A lease from the slower one must last under the faster one."""
    clock = ManualClock()
    first, slow, quick = LogTime(clock), LogTime(clock), LogTime(clock)
    stamp = first.stamp_ms()
    quick.resync(stamp)
    clock.monotonic += 0.1
    slow.resync(stamp)
    granted, granted_s = slow.stamp_ms(), clock.monotonic  # now the slow one leads
    quick.resync(granted)
    clock.monotonic = granted_s + 4.999
    assert quick.stamp_ms() < granted + 5_000
    clock.monotonic = granted_s + 5.0
    assert quick.stamp_ms() == granted + 5_000


class Ticker:
    """A TickSource for which the test sets what is due."""

    def __init__(self) -> None:
        self.due_ms: int | None = None
        self.proposed = 0
        self.source = TickSource(Mock(machine=Mock(next_due_ms=lambda: self.due_ms)))

    def poll(self, now_s: float, log_now_ms: int) -> float:
        """Run one poll of the leader, and return the time of the next."""
        self.proposed += self.source.is_due(now_s, log_now_ms)
        return self.source.next_check_s


def test_tick_command_is_not_proposed_before_the_earliest_timer_is_due() -> None:
    ticker = Ticker()
    ticker.due_ms = 5_000
    now_s = 0.0
    while now_s * 1000 < 4_999:
        now_s = min(ticker.poll(now_s, int(now_s * 1000)), 4.999)
        assert ticker.proposed == 0
    now_s = 5.0 + TICK_INTERVAL_S
    ticker.poll(now_s, int(now_s * 1000))
    assert ticker.proposed == 1


def test_tick_command_is_proposed_within_half_a_second_of_a_timer_expiring() -> None:
    ticker = Ticker()
    now_s = 10.0
    wake_s = ticker.poll(now_s, 10_000)
    ticker.due_ms = 10_001  # declared just after the check
    assert wake_s - now_s <= 0.5
    ticker.poll(wake_s, int(wake_s * 1000))
    assert ticker.proposed == 1


def test_applying_entries_schedules_an_earlier_timer_check_without_a_duplicate_tick() -> None:
    ticker = Ticker()
    ticker.poll(10.0, 10_000)
    ticker.due_ms = 10_025
    for now_s in (10.001, 10.010):
        ticker.source.on_applied(now_s)
    assert ticker.source.next_check_s == 10.001 + TICK_INTERVAL_S
    assert ticker.poll(10.022, 10_022) == pytest.approx(10.025)
    ticker.poll(10.026, 10_026)
    ticker.source.on_applied(10.030)
    ticker.poll(10.100, 10_100)
    assert ticker.proposed == 1


def test_only_one_tick_is_in_flight_and_a_lost_one_is_retried() -> None:
    ticker = Ticker()
    ticker.due_ms = 1
    ticker.poll(1.0, 1_000)
    ticker.poll(1.5, 1_500)
    assert ticker.proposed == 1
    ticker.poll(1.0 + TICK_LOST_S, 3_000)
    assert ticker.proposed == 2
    ticker.source.on_tick_done(3.1)
    ticker.poll(3.1 + TICK_INTERVAL_S, 3_200)  # more was due than one Tick carries out
    assert ticker.proposed == 3


def test_new_leader_checks_for_expired_timers_immediately() -> None:
    ticker = Ticker()
    ticker.due_ms = 1
    ticker.poll(1.0, 1_000)
    ticker.source.reset()
    ticker.poll(1.1, 1_100)
    assert ticker.proposed == 2
