"""The README's table of guarantees as assertions. They use only what clients and administrators can see."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice

EXAMPLES_MAX = 5


@dataclass(frozen=True)
class Received:
    """One delivery. A tag is `producer:number`, and each producer sends rising numbers to one queue."""

    tag: str
    consumer: str  # one AMQP channel, or one consumer of the Python client
    subscribed_s: float  # none of the consumer's leases began earlier
    is_first: bool = True  # it is not marked as redelivered
    is_intact: bool = True
    offset: int | None = None  # in the stream
    delivery_count: int = 0  # only gRPC reports it


@dataclass
class Evidence:
    """What a run has seen. At its end, all queues are drained, and the stream is read on every member."""

    sent: set[str] = field(default_factory=set)
    confirmed: dict[str, float] = field(default_factory=dict)  # the time, by tag
    streamed: set[str] = field(default_factory=set)  # the tags that were sent to the stream
    received: list[Received] = field(default_factory=list)
    acks_sent: set[str] = field(default_factory=set)
    acks_confirmed: list[tuple[str, float]] = field(default_factory=list)
    acked_by: dict[str, str] = field(default_factory=dict)  # the gRPC consumer whose ack was confirmed, by tag
    nacks_confirmed: int = 0  # of those with a delay that outlasts the run
    delayed: int = 0  # the messages that still wait for such a delay at the end
    last_readings: dict[int, list[str]] = field(default_factory=dict)  # of the stream, by member
    declared: set[str] = field(default_factory=set)  # the queues whose creation was confirmed
    listed: set[str] = field(default_factory=set)  # the queues at the end
    confirmed_by_one_disk: list[str] = field(default_factory=list)  # sent and confirmed while the other disks hung
    outages: list[tuple[str, int]] = field(default_factory=list)  # of one member, each with the confirms meanwhile
    crashed_s: float = 0.0  # when all members last lost power
    errors_at_limits: list[tuple[str, str]] = field(default_factory=list)  # the limit, and the error or ""
    unsound: list[str] = field(default_factory=list)  # the output of each `log verify` that failed
    false_alarms: list[str] = field(default_factory=list)  # errors that members without damage have logged

    def lost(self) -> list[str]:
        """Return the confirmed messages that no consumer got, or that the stream lacks on a member."""
        missing = self.confirmed.keys() - self.streamed - {each.tag for each in self.received}
        for reading in self.last_readings.values():
            missing |= (self.confirmed.keys() & self.streamed) - set(reading)
        return sorted(missing)


def _repeated(tags: Iterable[str]) -> list[str]:
    return [tag for tag, count in Counter(tags).items() if count > 1]


def _durability(seen: Evidence) -> Iterator[str]:
    yield from (f"{tag} is lost" for tag in seen.lost())
    yield from (f"the queue {name} is lost" for name in sorted(seen.declared - seen.listed))
    yield from (f"{tag} was confirmed without a majority of disks" for tag in seen.confirmed_by_one_disk)
    if seen.delayed < seen.nacks_confirmed:
        yield f"{seen.nacks_confirmed} nacks with a delay were confirmed, but {seen.delayed} messages are delayed"
    acked = dict(seen.acks_confirmed)
    for each in seen.received:
        if each.tag in acked and each.subscribed_s > acked[each.tag]:
            yield f"{each.tag} came back after its ack was confirmed"


def _at_least_once(seen: Evidence) -> Iterator[str]:
    unacked = {each.tag for each in seen.received} - seen.streamed - seen.acks_sent
    yield from (f"{tag} was neither acked nor redelivered" for tag in sorted(unacked))
    yield from (f"two consumers have acked {tag}" for tag in _repeated(tag for tag, _ in seen.acks_confirmed))
    leases = [each for each in seen.received if each.delivery_count and each.offset is None]
    for lease in _repeated(f"{each.delivery_count} of {each.tag}" for each in leases):
        yield f"lease {lease} was granted twice"
    last_holders = {each.tag: each.consumer for each in sorted(leases, key=lambda each: each.delivery_count)}
    for tag, consumer in seen.acked_by.items():
        if last_holders[tag] != consumer:
            yield f"{consumer} has acked {tag}, although {last_holders[tag]} has leased it later"


def _fault_tolerance(seen: Evidence) -> Iterator[str]:
    yield from (f"nothing was confirmed while {outage}" for outage, confirms in seen.outages if not confirms)


def _crash_recovery(seen: Evidence) -> Iterator[str]:
    yield from (f"{tag} is gone after all crashed" for tag in seen.lost() if seen.confirmed[tag] < seen.crashed_s)


def _safe_retries(seen: Evidence) -> Iterator[str]:
    firsts = [each.tag for each in seen.received if each.is_first and each.offset is None]
    for tags in (firsts, *seen.last_readings.values()):
        yield from (f"{tag} was stored twice" for tag in _repeated(tags))


def _ordering(seen: Evidence) -> Iterator[str]:
    newest: dict[tuple[str, str], int] = defaultdict(int)
    for each in seen.received:
        if each.is_first and each.tag in seen.sent:
            producer, _, number = each.tag.partition(":")
            if int(number) < (before := newest[each.consumer, producer]):
                yield f"{each.consumer} got {each.tag} after number {before}"
            newest[each.consumer, producer] = int(number)


def _bounded_resources(seen: Evidence) -> Iterator[str]:
    for limit, error in seen.errors_at_limits:
        if limit not in error:
            yield f"the limit {limit} is not enforced or not named: {error!r}"


def _no_silent_corruption(seen: Evidence) -> Iterator[str]:
    yield from seen.unsound
    yield from (f"false alarm: {line}" for line in seen.false_alarms)
    tags: dict[int, str] = {}
    due: dict[str, int] = defaultdict(int)  # every reader starts at the first offset
    for each in seen.received:
        if not each.is_intact or each.tag not in seen.sent:
            yield f"{each.consumer} got an altered body of {each.tag}"
        if each.offset is not None:
            if tags.setdefault(each.offset, each.tag) != each.tag:
                yield f"offset {each.offset} is both {tags[each.offset]} and {each.tag}"
            if each.offset != due[each.consumer]:
                yield f"{each.consumer} got offset {each.offset} instead of {due[each.consumer]}"
            due[each.consumer] = each.offset + 1


GUARANTEES: dict[str, Callable[[Evidence], Iterator[str]]] = {
    "Durability": _durability,
    "At least once": _at_least_once,
    "Fault tolerance": _fault_tolerance,
    "Crash recovery": _crash_recovery,
    "Safe retries": _safe_retries,
    "Ordering": _ordering,
    "Bounded resources": _bounded_resources,
    "No silent corruption": _no_silent_corruption,
}


def find_violations(seen: Evidence) -> dict[str, list[str]]:
    """Return examples for each guarantee that was broken."""
    return {name: found for name, check in GUARANTEES.items() if (found := list(islice(check(seen), EXAMPLES_MAX)))}
