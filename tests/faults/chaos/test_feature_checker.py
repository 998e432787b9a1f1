"""The checker for delivery features detects each kind of violation and tolerates the legal effects of faults."""

import math

import pytest

from tests.faults.chaos.feature_checker import (
    ABOVE_LIMIT,
    DUPLICATED,
    EARLY,
    EXPIRED,
    LOST,
    NOT_UNIQUE,
    OUT_OF_ORDER,
    UNEXPECTED,
    WRONGLY_DROPPED,
    Ledger,
    Receipt,
    Sent,
    check,
    summarise,
)


def sent(*queues: str, confirmed_s: float = 1.0, **marks: float | str) -> Sent:
    return Sent(queues or ("q",), 0.5, confirmed_s, **marks)


def acked(tag: str, at_s: float, *, queue: str = "q", leased_after_s: float = 0.0, **rest: float | str) -> Receipt:
    return Receipt(tag, queue, **{"id": 1, "at_s": at_s, "leased_after_s": leased_after_s, "acked_s": at_s, **rest})


def nacked(tag: str, at_s: float, *, retry_s: float = 0.0) -> Receipt:
    return acked(tag, at_s, acked_s=math.inf, retry_s=retry_s)


LANE = {"a": sent(lane="g"), "b": sent(lane="g")}
LEVELS = {"low": sent(), "high": sent(priority=2, confirmed_s=2.0)}
CASES: dict[str, tuple[dict[str, Sent], list[Receipt], str | None]] = {
    "one of two queues never delivers": ({"a": sent("q", "r")}, [acked("a", 2)], LOST),
    "a nacked message never returns": ({"a": sent()}, [nacked("a", 2)], LOST),
    "an unconfirmed message is missing": ({"a": sent(confirmed_s=math.inf)}, [], None),
    "a delay is cut short": ({"a": sent(due_s=2.001)}, [acked("a", 2)], EARLY),
    "a backoff is cut short": ({"a": sent()}, [nacked("a", 2, retry_s=4), acked("a", 3, deliveries=2)], EARLY),
    "a backoff passes": ({"a": sent()}, [nacked("a", 2, retry_s=4), acked("a", 4, deliveries=2)], None),
    "a message expires too soon": ({"a": sent(ttl_s=2)}, [acked("a", 2, died_of="expired")], EARLY),
    "a dead letter comes after the TTL": (
        {"a": sent(ttl_s=2)},
        [acked("a", 9, died_of="expired", leased_after_s=8)],
        None,
    ),
    "a lease begins after the TTL": ({"a": sent(ttl_s=2)}, [acked("a", 4, leased_after_s=3.03)], EXPIRED),
    "a message expires on its way": ({"a": sent(ttl_s=2)}, [acked("a", 9, leased_after_s=2.9)], None),
    "a group is reversed": (LANE, [acked("b", 2), acked("a", 3)], OUT_OF_ORDER),
    "a nack is overtaken": (LANE, [nacked("a", 2), acked("b", 3), acked("a", 4)], OUT_OF_ORDER),
    "an ack is lost and overtaken": (
        LANE,
        [acked("a", 2), acked("b", 3), acked("a", 5, leased_after_s=4)],
        OUT_OF_ORDER,
    ),
    "a paused member delivers an old lease": (LANE, [acked("a", 2), acked("b", 3), acked("a", 5)], None),
    "a higher priority waits": (LEVELS, [acked("low", 4, leased_after_s=3), acked("high", 5)], OUT_OF_ORDER),
    "a higher priority comes after the lease": (LEVELS, [acked("low", 4, leased_after_s=1), acked("high", 5)], None),
    "a message is misrouted": ({"a": sent()}, [acked("a", 2), acked("a", 2, queue="r")], UNEXPECTED),
    "a message is stored twice": ({"a": sent()}, [acked("a", 2), acked("a", 3, id=2)], DUPLICATED),
}


@pytest.mark.parametrize("case", CASES)
def test_checker_reports_exactly_the_expected_violation_for_each_sample_history(case: str) -> None:
    messages, receipts, kind = CASES[case]
    assert [found for found, _ in check(Ledger(messages, receipts))] == ([kind] if kind else [])


def test_summary_counts_every_kind_of_violation() -> None:
    assert summarise(check(Ledger({"a": sent()}))).splitlines() == [
        "1 lost, 0 early, 0 expired but delivered, 0 out of order, 0 unexpected, 0 duplicated, 0 above a limit, "
        "0 not unique, 0 wrongly dropped",
        "  lost: a in q: never acked, after 0 deliveries",
    ]


@pytest.mark.parametrize(
    ("options", "pauses", "is_broken"),
    [
        ({"rate_limit": 1, "rate_burst": 1}, [], True),
        ({"max_unacked": 2}, [], True),
        ({"group_max_unacked": 1}, [], True),
        ({}, [(1.5, 3.5)], True),
        ({"rate_limit": 1, "rate_burst": 2, "max_unacked": 3, "group_max_unacked": 2}, [(2.5, 9)], False),
    ],
)
def test_checker_reports_deliveries_that_violate_a_rate_limit_unacked_limit_or_pause(
    options: dict, pauses: list, is_broken: bool
) -> None:
    messages = {"a": sent(group="g"), "b": sent(group="g"), "c": sent()}
    receipts = [acked(tag, 3, leased_after_s=2, acked_s=4) for tag in messages]
    findings = check(Ledger(messages, receipts, {"q": options}, {"q": pauses}))
    assert [kind for kind, _ in findings] == [ABOVE_LIMIT] * is_broken


@pytest.mark.parametrize(
    ("options", "exception", "pauses", "is_broken"),
    [
        ({"group_rate_limit": 1, "group_rate_burst": 2}, {}, [], False),
        ({"group_rate_limit": 0.5, "group_rate_burst": 1}, {}, [], True),
        ({"group_rate_limit": 0.5, "group_rate_burst": 1}, {"rate_burst": 2}, [], False),
        ({"group_max_unacked": 2}, {"max_unacked": 1}, [], True),
        ({}, {}, [(1, 5)], True),
    ],
)
def test_checker_reports_deliveries_beyond_the_limits_of_a_group(options, exception, pauses, is_broken) -> None:
    messages = {"a": sent(group="g"), "b": sent(group="g"), "c": sent(group="other")}
    receipts = [acked(tag, 3, leased_after_s=2, acked_s=4) for tag in messages]
    findings = check(Ledger(messages, receipts, {"q": options}, {}, {("q", "g"): exception}, {("q", "g"): pauses}))
    assert [kind for kind, _ in findings] == [ABOVE_LIMIT] * is_broken


@pytest.mark.parametrize("options", [{"unique_until": "ack"}, {"unique_for_ms": 3_000}])
@pytest.mark.parametrize(
    ("began_s", "is_stored", "kinds"),
    [(2, True, [NOT_UNIQUE]), (2, False, []), (5, True, []), (5, False, [WRONGLY_DROPPED])],
)
def test_checker_reports_a_second_message_with_a_taken_key_and_a_drop_for_a_free_one(
    options, began_s, is_stored, kinds
) -> None:
    queues, dropping = (("q",), ()) if is_stored else ((), ("q",))
    second = Sent(queues, began_s, began_s + 0.1, unique_key="k", duplicate_in=dropping)
    receipts = [acked("a", 3, removed_s=3.5), *[acked("b", 6, removed_s=6.5)] * is_stored]
    findings = check(Ledger({"a": sent(unique_key="k"), "b": second}, receipts, {"q": options}))
    assert [kind for kind, _ in findings] == kinds


@pytest.mark.parametrize(("stored", "kinds"), [("a", []), ("ab", [NOT_UNIQUE]), ("", [WRONGLY_DROPPED])])
def test_occurrence_must_run_exactly_once(stored: str, kinds: list[str]) -> None:
    published = {tag: Sent(("q",) if tag in stored else (), 0.5, 1.0, occurrence="1") for tag in "ab"}
    assert [kind for kind, _ in check(Ledger(published, [acked(tag, 2.0) for tag in stored]))] == kinds
