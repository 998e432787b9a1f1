"""The checker's input for each step of the broker: the requests, and the resulting state of the queues."""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.simulation.conservation.options import Options
from tests.simulation.conservation.routing import Topology

Place = tuple[str, int]  # A queue and a message id.
Deaths = tuple[tuple[str, str, int], ...]  # `dead_letter.deaths`: queue, reason and count, the latest first.
Tally = Counter[tuple[str, str]]  # Messages that left a queue, by counter and reason.
UNIQUE_KEYS = "uvw"
MERGED = "merged"  # No counter has it, because the queue has the message all the same.
SPLIT = "split"  # Some targets have a dead letter. It counts once the last one has it.
REMOVED, DEAD_LETTERED, REDRIVEN, ACKED = "removed", "dead-lettered", "redriven", "acked"
LOST, UNEXPECTED, STUCK, MISCOUNTED = "lost", "unexpected", "stuck", "miscounted"


class Finding(Exception):
    """A promise of the manual is broken."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(kind, text)
        self.kind, self.text = kind, text


class Published(NamedTuple):
    """A message and the outcome that its publisher received."""

    id: int
    exchange: str
    key: str
    size: int
    ready_ms: int  # After its delay.
    ttl_ms: float
    priority: int
    is_unroutable: bool = False
    skipped_by: frozenset[str] = frozenset()
    cc: tuple[str, ...] = ()  # The routing keys in CC and BCC.
    group: str = ""
    unique_key: str = ""
    duplicate_in: frozenset[str] = frozenset()
    unique_until: str = ""  # Its own rule.
    is_retry: bool = False
    replaces: bool = False

    @property
    def may_be_duplicate(self) -> bool:
        return bool(self.unique_key) and not (self.is_retry or self.replaces)


class Listed(NamedTuple):
    """A message as `queues peek` shows it."""

    id: int
    message: int  # The id that it was published with. The second copy in a queue has another one.
    state: str
    size: int
    deaths: Deaths


class Listing(NamedTuple):
    """A queue as `queues show` and `queues peek` show it."""

    options: Options
    messages: tuple[Listed, ...]  # In the order of the queue.
    consumers: int
    counted: Tally


class Purge(NamedTuple):
    queue: str
    ids: frozenset[int]  # Empty for all.
    includes_leased: bool
    purged: int


class Redrive(NamedTuple):
    queue: str
    target: str  # Empty for the source queue.
    ids: frozenset[int]  # Empty for any.
    moved: int


@dataclass
class Step:
    """One atomic step. It has only the requests that succeeded; their order within the step is unknown."""

    name: str
    now_ms: int  # Delays and TTLs follow this clock, which may jump.
    uptime_ms: int  # Leases and idle times follow this one.
    queues: Mapping[str, Listing]  # A queue that has not changed has the same object as in the step before.
    has_lanes: bool = field(default=True, kw_only=True)  # Dead letters pass parked ones, as from release 0.5.0 on.
    is_idle: bool  # The broker has nothing left to do for now.
    published: list[Published] = field(default_factory=list)
    delivered: dict[Place, list[tuple[bytes, int]]] = field(default_factory=dict)  # The consumer and its lease time.
    acked: set[Place] = field(default_factory=set)
    nacked: set[Place] = field(default_factory=set)
    rejected: set[Place] = field(default_factory=set)
    closed: set[bytes] = field(default_factory=set)  # Consumers that ended in an orderly way.
    used: set[str] = field(default_factory=set)  # Queues that were fetched from or declared.
    subscribed: set[str] = field(default_factory=set)
    deleted: set[str] = field(default_factory=set)
    exceptions: dict[str, Any] = field(default_factory=dict)  # By queue: groups with their changed limits.
    cancelled: set[tuple[str, str]] = field(default_factory=set)  # Queues with unique keys.
    cancelled_jobs: set[Place] = field(default_factory=set)  # In any state.
    run_now: set[Place] = field(default_factory=set)
    purge: Purge | None = None
    redrive: Redrive | None = None
    changes: list[Callable[[Topology], Topology]] = field(default_factory=list)
