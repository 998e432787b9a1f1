"""The AMQP chaos checker detects each kind of violation and tolerates the legal effects of faults."""

from collections import Counter

import pytest

from tests.faults.chaos.amqp_checker import AmqpHistory, check_amqp
from tests.faults.chaos.amqp_load import QUEUES, AmqpLoad
from tests.faults.chaos.amqp_run import ACTIVITIES, ACTIVITY_MIN, AmqpOutcome, Leftovers
from tests.support.checker import FAILED, OK, SETTLE, UNKNOWN, Answer, Delivery, Publish, Report

Event = tuple[str, ...]


def published(tag: str, outcome: str = OK, *, queue: str = "lone", connection: str = "p/0") -> Event:
    return ("publish", tag, queue, outcome, connection)


def delivered(tag: str, *, queue: str = "lone", redelivered: bool = False, ack: str = UNKNOWN) -> Event:
    """`ack` is the outcome of its ack, or empty if there was none."""
    return ("redeliver" if redelivered else "deliver", tag, queue, ack, "c/0")


def report_of(events: list[Event]) -> Report:
    """Check events that happen a second apart. Confirms take long, so all publishes are pipelined."""
    history = AmqpHistory()
    for now, (kind, tag, queue, outcome, connection) in enumerate(events):
        if kind == "publish":
            history.publishes.append(Publish(tag, queue, connection, now, now + 99, outcome, is_in_order=True))
            continue
        history.deliveries.append(Delivery(queue, tag.encode(), connection, now, now, 0, tag))
        if kind == "deliver":
            history.first_deliveries.append(history.deliveries[-1])
        if outcome:
            history.answers.append(Answer(SETTLE, queue, tag.encode(), connection, now, now + 0.5, outcome))
    return check_amqp(history, lone_queues=["lone"], drained=True)


A, B, A_AGAIN = "a/1", "b/1", "a/2"
CASES: dict[str, tuple[list[Event], list[str]]] = {
    "all is well": ([published(A), published(B), delivered(A), delivered(B)], []),
    "a confirmed message never comes": ([published(A)], ["lost"]),
    "a fanout reaches one queue": ([published(A), published(A, queue="shared"), delivered(A)], ["lost"]),
    "an unacked message never returns": ([published(A), delivered(A, ack="")], ["lost"]),
    "an unconfirmed message never comes": ([published(A, UNKNOWN)], []),
    "a nacked or rolled back message comes": ([published(A, FAILED), delivered(A)], ["phantom"]),
    "nobody published it": ([delivered(A)], ["unexpected"]),
    "first deliveries are reversed": ([published(A), published(B), delivered(B), delivered(A)], ["reordered"]),
    "a redelivery comes late": ([published(A), published(B), delivered(B), delivered(A, redelivered=True)], []),
    "two connections overtake": ([published(A), published(B, connection="p/1"), delivered(B), delivered(A)], []),
    "several consumers overtake": (
        [event(tag, queue="shared") for event, tags in ((published, (A, B)), (delivered, (B, A))) for tag in tags],
        [],
    ),
    "a duplicate has no flag": ([published(A), delivered(A), delivered(A)], ["duplicated"]),
    "a duplicate has the flag": ([published(A), delivered(A), delivered(A, redelivered=True)], []),
    "a paused member sends the first delivery last": ([published(A), delivered(A, redelivered=True), delivered(A)], []),
    "an unknown outcome explains a copy": (
        [published(A, UNKNOWN), published(A_AGAIN), delivered(A), delivered(A_AGAIN)],
        [],
    ),
    "nothing explains a copy": ([published(A), published(A_AGAIN), delivered(A), delivered(A_AGAIN)], ["duplicated"]),
    "a committed ack is undone": (
        [published(A), delivered(A, ack=OK), delivered(A, redelivered=True)],
        ["resurrected"],
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_checker_reports_exactly_the_expected_violations_for_each_sample_history(case: str) -> None:
    events, kinds = CASES[case]
    assert [finding.kind for finding in report_of(events).findings] == kinds


def clean_outcome() -> AmqpOutcome:
    load = AmqpLoad([], 1)
    load.activity = Counter(dict.fromkeys(ACTIVITIES, ACTIVITY_MIN))
    outcome = AmqpOutcome(load, report_of([]), Leftovers(15.0, {1: 0.0}, QUEUES), is_drained=True)
    assert outcome.is_clean
    return outcome


@pytest.mark.parametrize(
    ("leftovers", "text"),
    [
        (Leftovers(20.0, {1: 0.0, 2: 1.0}, QUEUES), "member 2 has 1 sessions"),
        (Leftovers(20.0, {1: None}, QUEUES), "member 1 has an unknown number of sessions"),
        (Leftovers(20.0, {1: 0.0}, [*QUEUES, "amq.gen-1"]), "the exclusive queue amq.gen-1 exists"),
    ],
)
def test_leaked_sessions_or_exclusive_queues_fail_the_chaos_run(leftovers: Leftovers, text: str) -> None:
    outcome = clean_outcome()
    outcome.leftovers = leftovers
    assert not outcome.is_clean
    assert text in outcome.summary()


def test_chaos_run_fails_on_lost_messages_or_unexpected_closes_or_undrained_queues_or_unexercised_features() -> None:
    lost, closed, stuck, idle = (clean_outcome() for _ in range(4))
    lost.report = report_of([published(A)])
    closed.load.unexpected_ends.append("541 by the broker: INTERNAL_ERROR")
    stuck.is_drained = False
    idle.load.activity["nacked publishes"] = 0
    assert not any(each.is_clean for each in (lost, closed, stuck, idle))
