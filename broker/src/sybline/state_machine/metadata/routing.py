"""The routing metadata that consumers receive: destination, priority and group.

Like headers, it stays in the log entry beside the bodies. Compaction keeps it for every live message.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS, DeliveryOptions, Enqueue, EnqueueFrame
from sybline.util.binary import NUMBERS, column_from_bytes

# The key number of a run whose messages compaction has removed. Their size of 0 could also be that of an empty body.
REMOVED: Final = -1


class RoutingMetadata(Struct, frozen=True, gc=False):
    """The destination, priority and group of a message, as published."""

    routing_key: str
    exchange: str = ""
    priority: int = 0
    group: str = ""


def exchanges_of(command: Enqueue) -> tuple[str, ...]:
    """Return the exchange of each routing key of a publish."""
    return (isinstance(command, EnqueueFrame) and command.exchanges) or ("",) * len(command.routing_keys)


def delivery_options_of(command: Enqueue) -> tuple[DeliveryOptions, ...]:
    """Return the delivery options of each run (consecutive messages with one routing key) of a publish."""
    return (isinstance(command, EnqueueFrame) and command.delivery_options) or (NO_DELIVERY_OPTIONS,) * len(
        command.runs
    )


class RoutingMetadataIndex:
    """The routing metadata of one log entry, indexed by message."""

    __slots__ = ("_rows", "firsts", "has_empty", "only", "text_bytes")

    def __init__(self, command: Enqueue) -> None:
        self.firsts: list[int] = []  # The number of the first message of each row.
        self._rows: list[RoutingMetadata | None] = []
        keys, exchanges = command.routing_keys, exchanges_of(command)
        if BY_QUEUE_NAME in exchanges:  # Consumers know it as the default exchange.
            exchanges = tuple(["" if each == BY_QUEUE_NAME else each for each in exchanges])
        self.text_bytes = sum(map(len, keys + exchanges))  # An estimate of the memory that the names take.
        # Without empty bodies, their size identifies removed messages. They then get no rows, because an entry whose
        # messages left in a scattered order would otherwise have hundreds, and crowd others out of the body cache.
        self.has_empty = any(run.key_number != REMOVED for run in command.runs if not run.size_bytes)
        if isinstance(command, EnqueueFrame) and command.sizes:
            self.has_empty |= 0 in column_from_bytes(NUMBERS, command.sizes)
        number, last_key, last_options = 0, None, NO_DELIVERY_OPTIONS
        for run, delivery_options in zip(command.runs, delivery_options_of(command), strict=True):
            key = run.key_number
            is_same = key == last_key and (
                delivery_options is last_options
                or (delivery_options.priority == last_options.priority and delivery_options.group == last_options.group)
            )
            if not is_same and (key != REMOVED or self.has_empty):
                last_key, last_options = key, delivery_options
                row = (
                    None
                    if key == REMOVED
                    else RoutingMetadata(keys[key], exchanges[key], delivery_options.priority, delivery_options.group)
                )
                self.firsts.append(number)
                self._rows.append(row)
                self.text_bytes += len(delivery_options.group)
            number += run.count
        self.only = self._rows[0] if len(self._rows) == 1 else None  # If it is set, it applies to all messages.

    def __len__(self) -> int:
        return len(self._rows)

    def routing_metadata_of(self, number: int, size_bytes: int) -> RoutingMetadata | None:
        """Return the metadata of the message at index `number` in the entry, or None if compaction removed it."""
        if not (size_bytes or self.has_empty):
            return None
        return self._rows[bisect_right(self.firsts, number) - 1]


def split_destinations(destinations: Iterable[tuple[str, str]]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split (routing key, exchange) pairs into the parallel tuples of an `EnqueueFrame`.

    The tuple of exchanges is empty if all are the default exchange.
    """
    pairs = list(destinations)
    exchanges = tuple([exchange for _, exchange in pairs])
    return tuple([key for key, _ in pairs]), exchanges if any(exchanges) else ()
