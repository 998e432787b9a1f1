"""Login throttling: ten failures a minute per user and address, then backoff (wire contract §8)."""

from itertools import count

import pytest

from sybline import limits
from sybline.auth.throttle import LoginThrottle
from tests.support.manual_clock import ManualClock

USER = ("ann", "10.0.0.1")
_numbers = count()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def throttle(clock: ManualClock) -> LoginThrottle:
    return LoginThrottle(clock)


def fail(throttle: LoginThrottle, times: int, *, pair: tuple[str, str] = USER) -> None:
    """Record failed logins, each with a new password."""
    for _ in range(times):
        throttle.failed(*pair, f"guess {next(_numbers)}")


def test_nine_failures_cause_no_backoff(throttle: LoginThrottle) -> None:
    fail(throttle, 9)
    assert throttle.retry_after_s(*USER) == 0.0


def test_the_tenth_failure_within_a_minute_starts_a_backoff(throttle: LoginThrottle, clock: ManualClock) -> None:
    fail(throttle, 10)
    assert throttle.retry_after_s(*USER) == 1.0
    clock.now_s += 0.75
    assert throttle.retry_after_s(*USER) == 0.25
    clock.now_s += 0.25
    assert throttle.retry_after_s(*USER) == 0.0


def test_ten_failures_spread_over_more_than_a_minute_cause_no_backoff(
    throttle: LoginThrottle, clock: ManualClock
) -> None:
    for _ in range(50):
        fail(throttle, 1)
        clock.now_s += 60 / 9
        assert throttle.retry_after_s(*USER) == 0.0


def test_each_failure_after_a_backoff_doubles_it_up_to_a_minute(throttle: LoginThrottle, clock: ManualClock) -> None:
    fail(throttle, 10)
    waits = []
    for _ in range(8):
        waits.append(throttle.retry_after_s(*USER))
        clock.now_s += waits[-1]
        fail(throttle, 1)
    assert waits == [1, 2, 4, 8, 16, 32, 60, 60]


def test_backoff_resets_after_a_minute_without_failures(throttle: LoginThrottle, clock: ManualClock) -> None:
    fail(throttle, 14)
    clock.now_s += throttle.retry_after_s(*USER) + 60
    fail(throttle, 1)
    assert throttle.retry_after_s(*USER) == 0.0


def test_successful_login_resets_the_failure_count(throttle: LoginThrottle) -> None:
    fail(throttle, 12)
    throttle.succeeded(*USER)
    assert throttle.retry_after_s(*USER) == 0.0
    fail(throttle, 9)
    assert throttle.retry_after_s(*USER) == 0.0


def test_retries_with_stale_passwords_never_lock_out_the_correct_one(
    throttle: LoginThrottle, clock: ManualClock
) -> None:
    """Each program retries in a loop, as the legacy client does (wire contract §5, row 2)."""
    for _ in range(100):
        for sleep_s in (5, 10, 15, 20):
            for password in ("of last month", "of last year"):
                throttle.failed(*USER, password)
                assert throttle.retry_after_s(*USER) == 0.0
            clock.now_s += sleep_s


def test_failed_login_counts_toward_the_throttle_if_any_candidate_password_was_not_tried_before(
    throttle: LoginThrottle,
) -> None:
    for number in range(limits.FAILED_LOGINS_PER_MINUTE):
        assert throttle.retry_after_s(*USER) == 0.0
        throttle.failed(*USER, "known", f"new {number}")
    assert throttle.retry_after_s(*USER) > 0


def test_remembered_wrong_passwords_are_bounded_and_hashed(throttle: LoginThrottle) -> None:
    fail(throttle, 100)
    [failures] = throttle._table.values()
    assert len(failures.known) == limits.WRONG_PASSWORDS_KNOWN_MAX
    assert not any(b"guess" in each for each in failures.known)


def test_other_users_and_addresses_are_not_throttled(throttle: LoginThrottle) -> None:
    fail(throttle, 10)
    assert throttle.retry_after_s("ann", "10.0.0.2") == 0.0
    assert throttle.retry_after_s("bob", "10.0.0.1") == 0.0


def test_throttle_table_is_bounded_and_evicts_the_least_recently_failed_user(
    throttle: LoginThrottle, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "FAILED_LOGIN_TABLE_MAX", 3)
    fail(throttle, 10, pair=("a", "x"))
    fail(throttle, 10, pair=("b", "x"))
    fail(throttle, 1, pair=("a", "x"))
    fail(throttle, 1, pair=("c", "x"))
    fail(throttle, 1, pair=("d", "x"))
    assert len(throttle) == 3
    assert throttle.retry_after_s("a", "x") > 0
    assert throttle.retry_after_s("b", "x") == 0.0
