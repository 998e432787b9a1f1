"""Builds the command for one publisher's batch. A row is consecutive messages that differ only in their bodies."""

from array import array
from collections.abc import Sequence
from itertools import chain, groupby, repeat
from operator import attrgetter
from typing import Final

from sybline import limits
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS, Caller, DeliveryOptions, EnqueueFrame, EnqueueRun
from sybline.state_machine.metadata.headers import NO_HEADERS, join_headers, shared_headers
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.reads.vhost import VhostReads
from sybline.util.binary import NUMBERS, column_bytes

ROW_MESSAGES: Final = 8  # Below this many messages per row, per-message sizes are more compact.
_key_number = attrgetter("key_number")
_count = attrgetter("count")
_size_bytes = attrgetter("size_bytes")


class ApplyCostBudget:
    """Tracks the estimated cost of applying a publish log entry while it is built, against the per-entry limit."""

    __slots__ = ("_caller", "_costs", "_is_marked", "_steps", "_vhost", "cost")

    def __init__(self, vhost: VhostReads, caller: Caller, *, is_marked: bool) -> None:
        self._vhost, self._caller, self._is_marked = vhost, caller, is_marked
        self._costs: dict[tuple[str, str, bytes], int] = {}  # Of one run.
        self._steps = 0
        self.cost = 0.0

    def spend(self, destination: tuple[str, str, bytes], runs: float) -> bool:
        """Add the cost of publishing to a destination, and return whether the entry is still within its cost limit.

        `destination` is (exchange, routing key, headers). `runs` is the number of groups of consecutive messages
        (`EnqueueRun`) that are sent there.
        """
        cost = self._costs.get(destination)
        if cost is None:
            exchange, key, headers = destination
            if (
                exchange or headers
            ) and self._steps > limits.FRAME_ROUTE_STEPS_MAX // 2:  # Bindings may be added meanwhile.
                return False
            self._steps += self._vhost.routing_cost(key, exchange, headers)
            if exchange and self._costs:  # Most entries have one destination, and the margin above covers it.
                self._steps += self._vhost.permission_match_cost(self._caller, key, exchange, headers)
            cost = self._costs[destination] = self._vhost.enqueue_cost_per_run(
                key, exchange, headers, is_marked=self._is_marked
            )
        self.cost += cost * runs
        return self.cost <= limits.PUBLISH_COST_MAX


def build_batch(  # noqa: PLR0913 - the columns of one command
    caller: Caller,
    keys: tuple[str, ...],
    rows: Sequence[EnqueueRun],
    bodies: memoryview,
    *,
    exchanges: tuple[str, ...] = (),
    headers: Sequence[bytes] = (),
    delivery_options: Sequence[DeliveryOptions] = (),
    numbering: tuple[bytes, int, int] = (b"", 0, 0),
    kind: type[EnqueueFrame] = EnqueueFrame,
) -> EnqueueFrame:
    """Build the EnqueueFrame command for rows that are already validated.

    `headers` and `delivery_options` have one item per row, or are empty.
    `numbering` is (producer id, sequence number before the first message, sequence number of the last).
    """
    producer, after, sequence = numbering
    runs, own_sizes = rows, b""
    run_options: tuple[DeliveryOptions, ...] = ()
    if (
        len(rows) == 1 and bodies and not delivery_options
    ):  # A client that waits for each confirm, as most of a fleet do.
        columns = shared_headers(headers[0]) if headers else NO_HEADERS
    else:
        columns = join_headers(zip(map(_count, rows), headers, strict=True)) if any(headers) else NO_HEADERS
        if delivery_options or not all(map(_size_bytes, rows)):
            runs, own_sizes, run_options = _join_rows_with_options(
                rows, delivery_options or [NO_DELIVERY_OPTIONS] * len(rows)
            )
        else:
            runs, own_sizes = join_rows(rows)
    return kind(
        caller,
        keys,
        tuple(runs),
        bodies,
        producer=producer,
        sequence=sequence,
        after=after,
        headers=columns,
        sizes=own_sizes,
        exchanges=exchanges,
        delivery_options=run_options,
    )


def _join_rows_with_options(
    rows: Sequence[EnqueueRun], delivery_options: Sequence[DeliveryOptions]
) -> tuple[list[EnqueueRun], bytes, tuple[DeliveryOptions, ...]]:
    """Like `join_rows`, but also return each run's delivery options, or () if there are no options or empty bodies.

    Empty bodies get separate runs, because in a mixed-size run the size 0 means that compaction has removed the
    message.
    """
    runs: list[EnqueueRun] = []
    run_options: list[DeliveryOptions] = []
    own_sizes: list[bytes] = []
    is_marked = False
    for (shared, is_empty), group in groupby(
        zip(rows, delivery_options, strict=True), lambda row: (row[1], not row[0].size_bytes)
    ):
        joined, sizes = join_rows([row for row, _ in group])
        runs += joined
        run_options += [shared] * len(joined)
        own_sizes.append(sizes)
        is_marked = is_marked or is_empty or shared != NO_DELIVERY_OPTIONS
    return runs, b"".join(own_sizes), tuple(run_options) if is_marked else ()


def join_rows(rows: Sequence[EnqueueRun]) -> tuple[list[EnqueueRun], bytes]:
    """Run-length encode rows: merge consecutive rows with the same routing key into as few runs as possible.

    Return the runs, and the packed per-message body sizes of those runs whose bodies differ in size.
    """
    if len(rows) == 1:
        return [rows[0]], b""
    runs: list[EnqueueRun] = []
    own_sizes = array(NUMBERS)
    for number, group in groupby(rows, _key_number):
        of_key = list(group)
        messages = sum([row.count for row in of_key])
        if len(of_key) == 1 or messages >= ROW_MESSAGES * len(of_key):
            for size, same in groupby(of_key, _size_bytes):
                runs.append(EnqueueRun(number, sum(row.count for row in same), size))
            continue
        sizes = [row.size_bytes for row in of_key]
        if messages > len(of_key):
            sizes = list(chain.from_iterable(repeat(row.size_bytes, row.count) for row in of_key))
        if min(sizes) == max(sizes):
            runs.append(EnqueueRun(number, messages, sizes[0]))
        else:
            own_sizes.extend(sizes)
            runs.append(EnqueueRun(number, messages, OWN_SIZES | sum(sizes) // messages))
    return runs, column_bytes(own_sizes)
