"""The console's detection of queue problems."""

import re
from typing import Any

import pytest

from sybline.console import troubles
from sybline.console.troubles import Trend, find_queue_problems
from sybline.v1 import queues_pb2 as pb
from tests.support.repository import ROOT

ALERTS = ROOT / "charts/sybline-operator/files/alerts.yaml"


def queue(*, keys: str = "k", most: int = 100, most_bytes: int = 0, overflow: str = "", **counts: Any) -> pb.Queue:
    limits = {"messages": most, "bytes": most_bytes}
    return pb.Queue(
        routing_keys=list(keys), limits=limits, options={"overflow": overflow}, counts={"consumers": 1, **counts}
    )


def test_full_queue_warning_uses_the_effective_length_limit_and_overflow_behaviour() -> None:
    governed = queue(ready=10)
    governed.effective_options.max_messages = 10
    assert [each.text for each in find_queue_problems(governed)] == ["It holds 10 of 10 messages."]
    governed.effective_options.overflow = "drop_oldest"
    assert find_queue_problems(governed) == []


@pytest.mark.parametrize(
    ("given", "kinds"),
    [
        (queue(), []),
        (queue(ready=80, leased=9, oldest_unacked_ms=59_999, last_rejected_ms_ago=300_001), []),
        (queue(unique_keys=79, max_unique_keys=100), []),
        (queue(unique_keys=80, max_unique_keys=100), ["many keys"]),
        (queue(ready=90), ["almost full"]),
        (queue(ready=25, leased=25, delayed=25, waiting=25), ["full"]),
        (queue(delayed=101), ["full"]),
        (queue(scheduled=100), ["full"]),
        (queue(ready=50, blocked=49), []),
        (queue(ready=100, overflow="skip"), []),
        (queue(ready=100, overflow="drop_oldest", last_rejected_ms_ago=1), ["rejecting"]),
        (queue(ready=3, bytes=810, most_bytes=1_000), ["full"]),
        (queue(ready=30, bytes=900, most_bytes=1_000), ["almost full"]),
        (queue(ready=3, bytes=750, most_bytes=1_000), []),
        (queue(last_rejected_ms_ago=300_000), ["rejecting"]),
        (queue(leased=1, oldest_unacked_ms=60_000), ["old unacked"]),
        (queue(ready=100, consumers=0, last_rejected_ms_ago=1), ["full", "rejecting", "no consumer"]),
        (queue(keys="", ready=100, consumers=0), ["full", "dead letters"]),
    ],
)
def test_all_problems_are_found_and_sorted_by_severity(given: pb.Queue, kinds: list[str]) -> None:
    assert [each.kind for each in find_queue_problems(given)] == kinds


def test_unacked_messages_do_not_fill_a_queue_whose_limits_exclude_them() -> None:
    given = queue(ready=1, leased=100, bytes=1_010, excluded_bytes=1_000, most_bytes=1_000)
    given.options.limits_exclude_unacked = True
    assert not list(find_queue_problems(given))


def test_messages_skipped_by_a_full_queue_are_not_counted_as_rejected_publishes() -> None:
    assert troubles.count_rejected(pb.Queue(totals={"refused": {"skipped": 5, "queue_full": 2}})) == 2


def test_problem_description_names_the_limit_that_was_reached() -> None:
    assert find_queue_problems(queue(ready=100, bytes=100, most_bytes=1_000))[0].text == "It holds 100 of 100 messages."
    assert find_queue_problems(queue(ready=3, bytes=810, most_bytes=1_000))[0].text == "It holds 810 of 1,000 bytes."


@pytest.mark.parametrize(("before", "rate_out", "is_growing"), [(1_000, 5, True), (1_900, 5, False), (1_000, 9, False)])
def test_queue_is_reported_as_growing_only_if_its_backlog_rose_enough_and_inflow_exceeds_outflow(
    before: int, rate_out: int, is_growing: bool
) -> None:
    found = find_queue_problems(queue(ready=2_000, most=10_000), Trend(before, 9, rate_out))
    assert [each.kind for each in found] == (["growing"] if is_growing else [])


def test_console_and_alerts_use_the_same_thresholds() -> None:
    expressions = dict(re.findall(r"alert: (\w+)\n +expr: (.*)", ALERTS.read_text()))
    assert expressions["SyblineQueueAlmostFull"].endswith(f">= {troubles.ALMOST_FULL}")
    assert expressions["SyblineUniqueKeysAlmostFull"].endswith(f">= {troubles.MANY_KEYS}")
    assert expressions["SyblineMessageUnacked"].endswith(f">= {troubles.UNACKED_S}")
    assert f"[{troubles.REJECTED_WITHIN_S // 60}m]" in expressions["SyblineQueueRejectsPublishes"]


def test_alerts_exclude_full_queues_whose_overflow_policy_skips_or_drops_messages() -> None:
    text = ALERTS.read_text()
    assert set(re.findall(r"sybline_queue_fill_ratio(\{.*?\}|)", text)) == {'{overflow=""}'}
    assert set(re.findall(r"sybline_publish_refused_total(\{.*?\}|)", text)) == {'{reason!="skipped"}'}
