"""Checks what AMQP clients saw. `tests.support.checker` does most of it; this adds what `redelivered` promises.

AMQP shows no message ids, so every attempt to publish has a tag of its own, `MESSAGE/ATTEMPT`, which is also its id.
An attempt has failed if it was nacked, rolled back or never committed. The producer of a publish is its connection.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace

from tests.support.checker import UNKNOWN, Delivery, Finding, History, Report, check


@dataclass
class AmqpHistory(History):
    """A history that knows which deliveries did not have the flag `redelivered`."""

    first_deliveries: list[Delivery] = field(default_factory=list)  # in the order of receipt; also in `deliveries`


def tag_of(message: str, attempt: int) -> str:
    """Return the tag of one attempt to publish a message."""
    return f"{message}/{attempt}"


def check_amqp(
    history: AmqpHistory, *, lone_queues: Collection[str], drained: bool, digests: dict[int, str] | None = None
) -> Report:
    """Report what must not have happened. `lone_queues` never had two consumers at once."""
    # No lease is certain: it ends with its connection, which the client learns later.
    report = check(history, drained=drained, lease_s=0.0, digests=digests)
    # That check takes the first delivery that a client saw for the first one. Here the flag tells.
    findings = [finding for finding in report.findings if finding.kind != "reordered"]
    findings += [*_find_reordered(history, lone_queues), *_find_unflagged(history), *_find_stored_again(history)]
    counts = {name: count for name, count in report.counts.items() if name != "unknown fetches"}
    counts["duplicates published again"] = sum(len(tags) - 1 for tags in _delivered_attempts(history).values())
    return Report(findings, counts)


def _find_reordered(history: AmqpHistory, lone_queues: Collection[str]) -> list[Finding]:
    firsts = [
        replace(each, consumer="lone", start=place, end=place)
        for place, each in enumerate(history.first_deliveries)
        if each.queue in lone_queues
    ]
    report = check(History(history.publishes, deliveries=firsts), drained=False, lease_s=0.0)
    return [finding for finding in report.findings if finding.kind == "reordered"]


def _find_unflagged(history: AmqpHistory) -> Iterator[Finding]:
    """Find second deliveries without the flag. A paused member may send the first delivery last, so only count."""
    for (queue, tag), count in Counter((each.queue, each.tag) for each in history.first_deliveries).items():
        if count > 1:
            yield Finding("duplicated", queue, tag, f"delivered {count} times without the flag redelivered")


def _find_stored_again(history: AmqpHistory) -> Iterator[Finding]:
    """Find messages of which several attempts came, although the publisher knew the outcome of an earlier one."""
    publishes = {(each.queue, each.tag): each for each in history.publishes}
    for (queue, message), tags in _delivered_attempts(history).items():
        attempts = [publishes[queue, tag] for tag in tags if (queue, tag) in publishes]
        last_start = max((each.start for each in attempts), default=math.inf)
        if any(each.outcome != UNKNOWN and each.start < last_start for each in attempts):
            yield Finding("duplicated", queue, message, f"{len(tags)} copies, which no unknown outcome explains")


def _delivered_attempts(history: History) -> dict[tuple[str, str], set[str]]:
    """Return the tags that were delivered, by queue and message."""
    tags: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for delivery in history.deliveries:
        tags[delivery.queue, delivery.tag.rpartition("/")[0]].add(delivery.tag)
    return tags
