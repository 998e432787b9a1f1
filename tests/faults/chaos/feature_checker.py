"""Checks what clients saw of the delivery features. It reports only what is certain from outside.

All times are seconds of the wall clock, which the clients and the members of a run share.

A message may expire between its lease and its receipt, and a fault can make that take seconds. So there is no fixed
allowance for it. Each receipt instead has a time before which its lease cannot have begun, because the consumer had no
credit until then. A message is "expired but delivered" if its TTL had passed by that time, counted from its confirm.
"""

import itertools
import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from tests.frameworks.flow_control.bounds import Interval, needed_burst, peak_concurrency

LOST, EARLY, EXPIRED, OUT_OF_ORDER = "lost", "early", "expired but delivered", "out of order"
UNEXPECTED, DUPLICATED, ABOVE_LIMIT = "unexpected", "duplicated", "above a limit"
NOT_UNIQUE, WRONGLY_DROPPED = "not unique", "wrongly dropped"
KINDS = (LOST, EARLY, EXPIRED, OUT_OF_ORDER, UNEXPECTED, DUPLICATED, ABOVE_LIMIT, NOT_UNIQUE, WRONGLY_DROPPED)
CLOCK_LAG_S = 0.025  # The cluster's clock may be this far behind the wall clock.
SHOWN_MAX = 5  # findings of each kind

Finding = tuple[str, str]  # kind and text
Copy = tuple[str, str]  # a message's tag, and a queue that it was routed to


@dataclass
class Sent:
    """A message, as its publisher saw it."""

    queues: tuple[str, ...]  # that must get it, or may get it if it is not confirmed
    began_s: float
    confirmed_s: float = math.inf
    due_s: float = 0.0  # the earliest time at which it may be delivered
    ttl_s: float = math.inf  # the shorter of its own and its queue's
    lane: str = ""  # Each message of a lane must be acked before the next one is delivered.
    priority: int = 0
    group: str = ""
    unique_key: str = ""
    occurrence: str = ""  # its due time, if it is a periodic job
    duplicate_in: tuple[str, ...] = ()  # the queues that its confirm named as having dropped it


@dataclass
class Receipt:
    """A delivery, and what its consumer did."""

    tag: str
    queue: str  # for a dead letter, the queue that it left
    id: int
    at_s: float
    leased_after_s: float
    deliveries: int = 1
    died_of: str = ""  # the reason of a dead letter
    acked_s: float = math.inf  # when the ack was sent
    removed_s: float = math.inf  # when its ack was confirmed
    retry_s: float = 0.0  # after a confirmed nack: the earliest time of the next delivery


@dataclass
class Ledger:
    """Everything that the clients of a run sent and received."""

    sent: dict[str, Sent] = field(default_factory=dict)  # by tag, in the order of sending
    receipts: list[Receipt] = field(default_factory=list)  # in the order of receipt
    options: dict[str, dict] = field(default_factory=dict)  # of each queue; a rate is per second, and has a burst
    pauses: dict[str, list[Interval]] = field(default_factory=dict)  # when each queue was certainly paused
    exceptions: dict[tuple[str, str], dict] = field(default_factory=dict)  # the own options, by queue and group
    group_pauses: dict[tuple[str, str], list[Interval]] = field(default_factory=dict)


def check(ledger: Ledger) -> list[Finding]:
    """Return the broken promises of a run whose queues were drained."""
    copies: defaultdict[Copy, list[Receipt]] = defaultdict(list)
    findings = []
    for receipt in ledger.receipts:
        sent = ledger.sent.get(receipt.tag)
        if sent is None or receipt.queue not in sent.queues:
            findings.append((UNEXPECTED, f"{receipt.tag} in {receipt.queue}"))
        else:
            copies[receipt.tag, receipt.queue].append(receipt)
    for tag, sent in ledger.sent.items():
        for queue in sent.queues:
            findings += [(kind, f"{tag} in {queue}: {text}") for kind, text in _check_copy(sent, copies[tag, queue])]
    return [
        *findings,
        *_check_lanes(ledger, copies),
        *_check_priorities(ledger, copies),
        *_check_limits(ledger, copies),
        *_check_unique_keys(ledger, copies),
        *_check_occurrences(ledger),
    ]


def summarise(findings: list[Finding]) -> str:
    """Return the number of findings of each kind, and the first of them."""
    texts = {kind: [text for each, text in findings if each == kind] for kind in KINDS}
    lines = [", ".join(f"{len(found)} {kind}" for kind, found in texts.items())]
    lines += [f"  {kind}: {text}" for kind, found in texts.items() for text in found[:SHOWN_MAX]]
    return "\n".join(lines)


def _check_copy(sent: Sent, receipts: list[Receipt]) -> Iterator[Finding]:
    if sent.confirmed_s < math.inf and _acked_s(receipts) == math.inf:
        yield LOST, f"never acked, after {len(receipts)} deliveries"
    alive = [each for each in receipts if not each.died_of]
    if len({each.id for each in alive}) > 1:
        yield DUPLICATED, "it has several ids"
    for receipt in receipts:
        if receipt.died_of == "expired" and receipt.at_s < sent.began_s + sent.ttl_s:
            yield EARLY, "it was dead-lettered before its TTL had passed"
    for receipt in alive:
        due_s = max([sent.due_s, *(each.retry_s for each in alive if each.deliveries < receipt.deliveries)])
        if receipt.at_s < due_s:
            yield EARLY, f"delivery {receipt.deliveries} came {(due_s - receipt.at_s) * 1000:.1f} ms early"
        if (over_s := receipt.leased_after_s - sent.confirmed_s - sent.ttl_s) > CLOCK_LAG_S:
            yield EXPIRED, f"it was leased at least {over_s * 1000:.0f} ms after its TTL"


def _check_lanes(ledger: Ledger, copies: dict[Copy, list[Receipt]]) -> Iterator[Finding]:
    lanes: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for tag, sent in ledger.sent.items():
        for queue in sent.queues if sent.lane and sent.confirmed_s < math.inf else ():
            lanes[queue, sent.lane].append(tag)
    for (queue, _), tags in lanes.items():
        for earlier, later in itertools.pairwise(tags):
            came_s, before = _first_s(copies[later, queue]), copies[earlier, queue]
            if came_s < _acked_s(before) or any(each.leased_after_s > came_s for each in before):
                yield OUT_OF_ORDER, f"{later} came before {earlier} had left {queue}"


def _check_priorities(ledger: Ledger, copies: dict[Copy, list[Receipt]]) -> Iterator[Finding]:
    """Find messages that were leased while one of a higher level waited, in queues with one active consumer."""
    levels: defaultdict[tuple[str, int], list[tuple[float, float]]] = defaultdict(list)
    for tag, sent in ledger.sent.items():
        for queue in sent.queues if sent.priority else ():
            levels[queue, sent.priority].append((sent.confirmed_s, _first_s(copies[tag, queue])))
    for (queue, level), times in levels.items():
        times.sort()
        waited_until_s = list(itertools.accumulate((came_s for _, came_s in times), max))
        for receipt in ledger.receipts:
            sent = ledger.sent.get(receipt.tag)
            if receipt.queue != queue or sent is None or sent.priority >= level:
                continue
            confirmed = bisect_left(times, (receipt.leased_after_s,))
            if confirmed and waited_until_s[confirmed - 1] > receipt.at_s:
                yield OUT_OF_ORDER, f"{receipt.tag} came while a message of priority {level} waited in {queue}"


def _check_limits(ledger: Ledger, copies: dict[Copy, list[Receipt]]) -> Iterator[Finding]:
    """Check the bounds of flow control, for each queue and for each of its groups."""
    for queue, options in ledger.options.items():
        received = [receipts for (_, name), receipts in copies.items() if name == queue and receipts]
        yield from _check_bounds(queue, received, options, ledger.pauses.get(queue, ()))
        common = {name.removeprefix("group_"): value for name, value in options.items() if name.startswith("group_")}
        for group in {ledger.sent[receipts[0].tag].group for receipts in received} - {""}:
            of_group = [receipts for receipts in received if ledger.sent[receipts[0].tag].group == group]
            own, pauses = ledger.exceptions.get((queue, group), {}), ledger.group_pauses.get((queue, group), ())
            yield from _check_bounds(f"{group} in {queue}", of_group, common | own, pauses)


def _check_bounds(
    whose: str, received: list[list[Receipt]], options: dict, pauses: Iterable[Interval]
) -> Iterator[Finding]:
    """Only the last delivery of a message was certainly leased until its ack."""
    leases = [(each.leased_after_s, each.at_s) for receipts in received for each in receipts]
    if (per_s := options.get("rate_limit")) and (burst := needed_burst(leases, per_s)) > options["rate_burst"]:
        yield ABOVE_LIMIT, f"{whose} exceeded its rate by {burst - options['rate_burst']:.1f} deliveries"
    for from_s, until_s in pauses:
        if any(from_s < after_s and at_s < until_s for after_s, at_s in leases):
            yield ABOVE_LIMIT, f"{whose} delivered while it was paused"
    lasts = (max(receipts, key=lambda each: each.deliveries) for receipts in received)
    if (peak := peak_concurrency((each.at_s, each.acked_s) for each in lasts)) > options.get("max_unacked", peak):
        yield ABOVE_LIMIT, f"{whose} had {peak} unacked messages, and its limit is {options['max_unacked']}"


def _check_unique_keys(ledger: Ledger, copies: dict[Copy, list[Receipt]]) -> Iterator[Finding]:
    """Check that no two stored messages had a key at once, and that each dropped one met a message with its key."""
    for queue, options in ledger.options.items():
        for_s, is_until_ack = options.get("unique_for_ms", 0) / 1000, options.get("unique_until") == "ack"
        # By key: each stored message, and until when it has certainly and possibly taken the key.
        stored: defaultdict[str, list[tuple[str, float, float]]] = defaultdict(list)
        for tag, sent in ledger.sent.items():
            if sent.unique_key and queue in sent.queues and (receipts := copies[tag, queue]):
                acked_s = _acked_s(receipts) if is_until_ack else 0.0
                removed_s = min(each.removed_s for each in receipts) if is_until_ack else 0.0
                until_s = max(acked_s, sent.began_s + for_s - CLOCK_LAG_S)
                stored[sent.unique_key].append((tag, until_s, max(removed_s, sent.confirmed_s + for_s + CLOCK_LAG_S)))
        for messages in stored.values():
            for (one, one_until_s, _), (other, other_until_s, _) in itertools.combinations(messages, 2):
                if ledger.sent[other].confirmed_s < one_until_s and ledger.sent[one].confirmed_s < other_until_s:
                    yield NOT_UNIQUE, f"{queue} stored both {one} and {other}"
        for tag, sent in ledger.sent.items():
            if (
                queue in sent.duplicate_in
                and not sent.occurrence
                and not any(
                    ledger.sent[other].began_s < sent.confirmed_s and sent.began_s < free_s
                    for other, _, free_s in stored[sent.unique_key]
                )
            ):
                yield WRONGLY_DROPPED, f"no message had the key of {tag} in {queue}"


def _check_occurrences(ledger: Ledger) -> Iterator[Finding]:
    """Of the messages for one occurrence, exactly one is delivered once any is confirmed."""
    received = {each.tag for each in ledger.receipts}
    runs = Counter(sent.occurrence for tag, sent in ledger.sent.items() if tag in received)
    for due in {each.occurrence for each in ledger.sent.values() if each.occurrence and each.confirmed_s < math.inf}:
        if runs[due] != 1:
            yield NOT_UNIQUE if runs[due] else WRONGLY_DROPPED, f"the occurrence {due} ran {runs[due]} times"


def _first_s(receipts: list[Receipt]) -> float:
    return receipts[0].at_s if receipts else math.inf


def _acked_s(receipts: list[Receipt]) -> float:
    return min((each.acked_s for each in receipts), default=math.inf)
