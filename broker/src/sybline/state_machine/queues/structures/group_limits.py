"""The rate of each group of a queue, and the exceptions that pause a group or give it its own limits (F-20, F-21).

A group that is paused or has no token is in no line of `turns.py`, so it costs nothing while it waits (ADR-0050).
"""

from collections.abc import Collection, Container, Mapping
from heapq import heapify, heappop, heappush
from typing import Any, Final, NamedTuple

from msgspec import msgpack, structs

from sybline import limits
from sybline.queue_options.rates import RATE_OPTIONS, Rate, choose_stricter_rate
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand
from sybline.state_machine.queues.structures.groups import Groups, MessageGroup
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.versions import Stored

_ROWS_PER_PAGE: Final = 256
_REVISITED_PER_NEW_BUCKET: Final = 2  # More than one, so that full buckets are deleted faster than new ones come.
_STALE_ENTRIES: Final = 64
_FULL: Final = Throttle()


class GroupException(Stored, frozen=True):
    """What an administrator has set for one group. With a 0, the queue's value for its groups applies."""

    name: str
    paused_at_ms: int = 0
    rate_limit: int = 0
    rate_period_ms: int = 0
    rate_burst: int = 0
    max_unacked: int = 0

    def with_changes(self, changes: Mapping[str, Any], now_ms: int) -> "GroupException":
        """Return the exception after a change of some options, which have the names of a queue's."""
        values = dict(changes)
        if "paused" in values:
            values["paused_at_ms"] = (self.paused_at_ms or now_ms) if values.pop("paused") else 0
        return structs.replace(self, **values)

    @property
    def options(self) -> dict[str, Any]:
        """The options that are set, by the names of a queue's."""
        values = {"paused": self.paused_at_ms > 0} | {name: getattr(self, name) for name in CommonLimits._fields}
        return {name: value for name, value in values.items() if value}

    @property
    def is_empty(self) -> bool:
        return self == GroupException(self.name)


class CommonLimits(NamedTuple):
    """Limits that refer to every group of a queue."""

    rate_limit: int = 0
    rate_period_ms: int = 0
    rate_burst: int = 0
    max_unacked: int = 0

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> "CommonLimits":
        """Return the limits in a queue's options."""
        return cls(*(options.get(f"group_{name}", 0) for name in cls._fields))


class _Limits(NamedTuple):
    """The effective limits of one group."""

    is_paused: bool
    rate: Rate | None
    slots: int


def _resolve(own: GroupException, common: CommonLimits, ceiling: CommonLimits) -> _Limits:
    """An exception overrides the queue's limits for its groups, but it does not exceed those of an operator policy."""
    rate = {name: getattr(own if own.rate_limit else common, name) for name in RATE_OPTIONS}
    rate["rate_burst"] = own.rate_burst or rate["rate_burst"]
    if own.rate_limit or own.rate_burst:
        rate = choose_stricter_rate(rate, ceiling._asdict())
    slots = own.max_unacked or common.max_unacked or 1
    return _Limits(
        own.paused_at_ms > 0,
        Rate.of(*rate.values()) if rate.get("rate_limit") else None,
        min(slots, ceiling.max_unacked or slots),
    )


class _Bucket(Stored, frozen=True):
    """The token bucket of a group. It outlives the group's messages, and a missing one is full."""

    throttle: Throttle
    rate: Rate  # It is the former one until the sweep after a change has got here.
    serial: int  # It orders the groups that get a token in the same millisecond.
    wakes_ms: int  # When it gets a token, or 0 while it has one.

    @classmethod
    def of(cls, throttle: Throttle, rate: Rate, serial: int) -> "_Bucket":
        return cls(throttle, rate, serial, throttle.next_token_ms(rate))

    def with_rate(self, rate: Rate, now_ms: int) -> "_Bucket":
        if rate == self.rate:
            return self
        return _Bucket.of(Throttle(self.throttle.convert(self.rate, rate, now_ms), now_ms), rate, self.serial)


class GroupLimitsPages(Stored, frozen=True):
    """The checkpoint record of `GroupLimits`."""

    exceptions: bytes
    buckets: bytes
    serial: int
    stale_buckets: int


_exceptions_decoder = msgpack.Decoder(list[tuple[int, GroupException]])
_buckets_decoder = msgpack.Decoder(list[tuple[int, _Bucket]])


def _encode_rows(rows: dict[int, Any]) -> bytes:
    return msgpack.encode(list(rows.items()))


class HeldGroups:
    """Sums over the groups whose messages wait for a pause or for a token. They are derived, and only for display."""

    __slots__ = ("_beyond_burst", "_paused", "_waiting", "beyond_burst", "paused_messages", "waiting_backlog")

    def __init__(self) -> None:
        self._paused: dict[int, int] = {}
        self._waiting: dict[int, float] = {}
        self._beyond_burst: dict[int, int] = {}
        self.beyond_burst = 0  # What the groups with a token may soon deliver, after their burst.
        self.paused_messages = 0
        self.waiting_backlog = 0.0  # What the groups without a token will soon deliver, on average.

    @property
    def waiting_groups(self) -> int:
        return len(self._waiting)

    def update(self, number: int, paused_messages: int, backlog: float, beyond_burst: int) -> None:
        """Replace the part of one group."""
        self.paused_messages += paused_messages - self._paused.pop(number, 0)
        self.waiting_backlog += backlog - self._waiting.pop(number, 0.0)
        self.beyond_burst += beyond_burst - self._beyond_burst.pop(number, 0)
        if beyond_burst:
            self._beyond_burst[number] = beyond_burst
        if paused_messages:
            self._paused[number] = paused_messages
        if backlog:
            self._waiting[number] = backlog


class GroupLimits:
    """The exceptions and the token buckets of a queue's groups, by group id. All times are log time."""

    __slots__ = (
        "_buckets",
        "_common",
        "_default",
        "_own",
        "_owner",
        "_paused_at_ms",
        "_serial",
        "_wakes",
        "exceptions",
        "held",
        "stale_buckets",
    )

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        self._owner = owner
        self.exceptions: Table[int, GroupException] = Table(_ROWS_PER_PAGE, _encode_rows)
        self._buckets: Table[int, _Bucket] = Table(_ROWS_PER_PAGE, _encode_rows)
        self._serial = 0
        self.stale_buckets = 0  # So many from the front may still have a former rate.
        # The rest is derived.
        self._common = CommonLimits(), CommonLimits()
        self._default = _Limits(False, None, 1)
        self._own: dict[int, _Limits] = {}
        self._paused_at_ms: dict[int, int] = {}  # In the order of the times.
        self._wakes: list[tuple[int, int, int]] = []  # A heap of `wakes_ms`, `serial` and group, plus stale entries.
        self.held = HeldGroups()

    # --- limits ---
    def configure(self, common: CommonLimits, ceiling: CommonLimits) -> bool:
        """Set the queue's limits for its groups, and those of its operator policy. Return whether they have changed."""
        if (common, ceiling) == self._common:
            return False
        self._common, self._default = (common, ceiling), _resolve(GroupException(""), common, ceiling)
        self._own = {number: _resolve(each, common, ceiling) for number, each in self.exceptions.items()}
        return True

    def put_exception(self, number: int, exception: GroupException, now_ms: int) -> None:
        """Replace a group's exception. An empty one removes it. The caller marks the owner as dirty."""
        if not exception.is_empty:
            self.exceptions.put(number, exception)
            self._own[number] = _resolve(exception, *self._common)
        elif self._own.pop(number, None) is not None:
            self.exceptions.remove(number)
        if exception.paused_at_ms:
            self._paused_at_ms[number] = exception.paused_at_ms
        else:
            self._paused_at_ms.pop(number, None)
        if number in self._buckets:
            self._refresh_bucket(number, now_ms)

    @property
    def pauses(self) -> tuple[int, int | None]:
        """The number of paused groups, and when the longest of their pauses began."""
        return len(self._paused_at_ms), next(iter(self._paused_at_ms.values()), None)

    @property
    def paused(self) -> Collection[int]:
        """The paused groups, as a live view."""
        return self._paused_at_ms.keys()

    def slots_of(self, number: int) -> int:
        """Return how many messages of a group may be unacked."""
        _, _, slots = self._own.get(number, self._default)
        return slots

    def rate_of(self, number: int) -> Rate | None:
        return self._own.get(number, self._default).rate

    def holds_redeliveries(self, number: int) -> bool:
        """Return whether a group is paused or has a rate, so that each of its deliveries needs a turn."""
        own = self._own.get(number, self._default)
        return own.is_paused or own.rate is not None

    def is_held(self, number: int) -> bool:
        """Return whether a group is paused or has no token."""
        bucket = self._buckets.get(number)
        return number in self._paused_at_ms or (bucket is not None and bucket.wakes_ms > 0)

    def count_free_slots(self, number: int, group: MessageGroup) -> int:
        """Return the most messages that a group may start at once, or 0 if it must wait. Also update `held`."""
        is_paused, rate, slots = self._own.get(number, self._default)
        free, is_held = max(0, slots - group.slots), self.is_held(number)
        backlog = 0.0 if is_paused or rate is None else min(free, group.blocked, rate.scaling_backlog)
        beyond_burst = 0 if is_held or rate is None else max(0, int(backlog) - rate.burst)
        self.held.update(number, group.blocked if is_paused else 0, backlog if is_held else 0.0, beyond_burst)
        return 0 if is_held else free if rate is None else min(free, rate.burst)

    def count_allowed(self, number: int, group: MessageGroup, now_ms: int) -> int:
        """Return how many messages a group in the line may start now, even if a sweep has not reached it yet."""
        _, rate, slots = self._own.get(number, self._default)
        if rate is None:
            return slots - group.slots
        return min(slots - group.slots, self.throttle_of(number, rate, now_ms).tokens(rate, now_ms))

    def throttle_of(self, number: int, rate: Rate, now_ms: int) -> Throttle:
        """Return the token bucket of a group with this rate."""
        bucket = self._buckets.get(number)
        return _FULL if bucket is None else bucket.with_rate(rate, now_ms).throttle

    # --- buckets ---
    @property
    def bucket_count(self) -> int:
        return len(self._buckets)

    def lacks_bucket(self, number: int) -> bool:
        """Return whether a delivery of this group would add a bucket."""
        return number not in self._buckets and self.rate_of(number) is not None

    def spend_tokens(self, number: int, messages: int, now_ms: int, in_queue: Container[int]) -> None:
        """Take a group's tokens for these deliveries. `in_queue` has the groups with messages."""
        if (rate := self._own.get(number, self._default).rate) is None:
            return
        self._owner.mark_dirty()
        if (bucket := self._buckets.get(number)) is None:
            self.forget_buckets(_REVISITED_PER_NEW_BUCKET, now_ms, in_queue)
        throttle = Throttle() if bucket is None else bucket.with_rate(rate, now_ms).throttle
        self._serial += 1
        self._put_bucket(number, _Bucket.of(throttle.spend_tokens(rate, messages, now_ms), rate, self._serial))

    def forget_buckets(self, visits: int, now_ms: int, in_queue: Container[int]) -> None:
        """Delete the full ones among the next buckets. The caller marks the owner as dirty.

        Doing that when a new one is needed takes no timer, so an idle queue writes no log entry.
        """
        for _ in range(min(len(self._buckets), visits)):
            number = self._refresh_first_bucket(now_ms)
            if (bucket := self._buckets.get(number)) is None:
                continue
            is_full = not bucket.wakes_ms and bucket.throttle.tokens(bucket.rate, now_ms) == bucket.rate.burst
            if is_full or (len(self._buckets) >= limits.GROUP_BUCKETS_MAX and number not in in_queue):
                self._buckets.remove(number)

    def _put_bucket(self, number: int, bucket: _Bucket) -> None:
        self._buckets.put(number, bucket)
        if bucket.wakes_ms:
            heappush(self._wakes, (bucket.wakes_ms, bucket.serial, number))
            if len(self._wakes) > 2 * len(self._buckets) + _STALE_ENTRIES:
                self._rebuild_wakes()

    def _rebuild_wakes(self) -> None:
        self._wakes = [(each.wakes_ms, each.serial, number) for number, each in self._buckets.items() if each.wakes_ms]
        heapify(self._wakes)

    def _refresh_bucket(self, number: int, now_ms: int) -> None:
        """Give a bucket its group's current rate. The tokens that it has used still count."""
        bucket, rate = self._buckets[number], self._own.get(number, self._default).rate
        if rate is None:
            self._buckets.remove(number)
        elif rate != bucket.rate:
            self._put_bucket(number, bucket.with_rate(rate, now_ms))

    def _refresh_first_bucket(self, now_ms: int) -> int:
        number = next(iter(self._buckets))
        self._buckets.move_to_end(number)
        self._refresh_bucket(number, now_ms)
        return number

    def mark_buckets_stale(self) -> None:
        """Have `refresh_stale_buckets` visit all buckets, after a change of the limits."""
        self.stale_buckets = len(self._buckets)

    def refresh_stale_buckets(self, budget: int, now_ms: int) -> int:
        """Apply changed rates to up to `budget` buckets, and return how many. Their groups must be scheduled later."""
        self.stale_buckets = min(self.stale_buckets, len(self._buckets))
        used = min(budget, self.stale_buckets)
        for _ in range(used):
            self._refresh_first_bucket(now_ms)
        self.stale_buckets -= used
        return used

    def next_wake_ms(self) -> int | None:
        """Return when the next group without a token gets one."""
        while self._wakes:
            wakes_ms, serial, number = self._wakes[0]
            bucket = self._buckets.get(number)
            if bucket is not None and (bucket.wakes_ms, bucket.serial) == (wakes_ms, serial):
                return wakes_ms
            heappop(self._wakes)
        return None

    def wake_next(self) -> int:
        """End the wait of the group that `next_wake_ms` has just found, and return it."""
        self._owner.mark_dirty()
        number = heappop(self._wakes)[2]
        self._buckets.put(number, structs.replace(self._buckets[number], wakes_ms=0))
        return number

    # --- checkpoints ---
    def add_to_checkpoint(self, capture: Capture) -> GroupLimitsPages:
        """Add the tables to a checkpoint, and return their page references."""
        pages = self.exceptions.add_to_checkpoint(capture), self._buckets.add_to_checkpoint(capture)
        return GroupLimitsPages(*pages, self._serial, self.stale_buckets)

    def load_pages(
        self, saved: GroupLimitsPages, reader: PageReader, common: tuple[CommonLimits, CommonLimits], groups: Groups
    ) -> None:
        """Fill the empty tables from checkpoint pages. `common` has the arguments of `configure`."""
        self.configure(*common)
        self.exceptions.load(saved.exceptions, reader, _exceptions_decoder.decode)
        self._buckets.load(saved.buckets, reader, _buckets_decoder.decode)
        self._serial, self.stale_buckets = saved.serial, saved.stale_buckets
        self._own = {number: _resolve(each, *common) for number, each in self.exceptions.items()}
        pauses = sorted((each.paused_at_ms, number) for number, each in self.exceptions.items() if each.paused_at_ms)
        self._paused_at_ms = {number: at_ms for at_ms, number in pauses}
        self._rebuild_wakes()
        for number in (*self._paused_at_ms, *(each[2] for each in self._wakes)):
            if number in groups:
                self.count_free_slots(number, groups[number])

    def dump(self, expand: Expand) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        return expand(self.exceptions), expand(self._buckets), self._serial, self.stale_buckets
