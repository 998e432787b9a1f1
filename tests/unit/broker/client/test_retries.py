"""The retry policy that all clients share."""

import pytest

from sybline.client.retries import NOT_CONNECTED, Failure, backoff_s


@pytest.mark.parametrize(
    ("failure", "retryable", "transient", "outcome_unknown"),
    [
        (Failure("UNAVAILABLE", "NO_LEADER", has_retry_delay=True), True, True, False),
        (Failure("DEADLINE_EXCEEDED", "NOT_APPLIED"), True, True, False),
        (Failure("UNKNOWN", "OUTCOME_UNKNOWN"), True, True, True),
        (Failure("RESOURCE_EXHAUSTED", "DISK_FULL", has_retry_delay=True), True, False, False),
        (Failure("UNAVAILABLE", text=f"{NOT_CONNECTED} to all addresses"), True, True, False),
        (Failure("UNAVAILABLE", text="Socket closed"), True, True, True),
        (Failure("NOT_FOUND", "QUEUE_NOT_FOUND"), False, False, False),
        (Failure("UNIMPLEMENTED"), False, False, False),
        (Failure("UNAVAILABLE", "MEMBERS_TOO_OLD", has_retry_delay=True), False, False, False),
    ],
)
def test_failures_are_classified_as_retryable_transient_or_unknown_outcome(
    failure: Failure, retryable: bool, transient: bool, outcome_unknown: bool
) -> None:
    assert failure.is_retryable == retryable
    assert failure.is_transient == transient
    assert failure.is_outcome_unknown == outcome_unknown


def test_backoff_doubles_up_to_the_longest_pause_however_long_it_lasts() -> None:
    assert [backoff_s(pauses, (1.0, 5.0)) for pauses in (0, 1, 2, 3, 10**6)] == [1, 2, 4, 5, 5]
