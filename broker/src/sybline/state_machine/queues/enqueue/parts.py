"""Reads the runs of a publish (consecutive messages with one routing key)."""

from array import array
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import NamedTuple

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    NO_DELIVERY_OPTIONS,
    DeliveryOptions,
    Enqueue,
    EnqueueFrame,
    EnqueueRun,
)
from sybline.state_machine.metadata.headers import HeaderColumns, HeaderRows
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.state_machine.queues.enqueue.overflow import Load
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost
from sybline.util.binary import NUMBERS, column_from_bytes


class SameKeyMessages(NamedTuple):
    """Consecutive messages with one routing key, and their options."""

    run: EnqueueRun
    own_sizes: "array[int] | None" = None  # The size of each message, unless all are equal.
    delivery_options: DeliveryOptions = NO_DELIVERY_OPTIONS
    due_ms: int = 0  # In timer time, or 0 if the messages are ready at once.
    header_bytes: int = 0  # See `MessageAttributes`.

    def cut(self, start: int, end: int) -> "SameKeyMessages":
        """Return a part with only the messages in [start, end) of this one."""
        run = EnqueueRun(self.run.key_number, end - start, self.run.size_bytes)
        return self._replace(run=run, own_sizes=self.own_sizes and self.own_sizes[start:end])

    def sizes(self) -> Iterator[tuple[int, int]]:
        """Yield the messages as (count, size) pairs."""
        if self.own_sizes is None:
            yield self.run.count, self.run.size_bytes
        else:
            yield from ((len(list(same)), size_bytes) for size_bytes, same in groupby(self.own_sizes))


def count_messages_and_bytes(parts: Iterable[SameKeyMessages]) -> Load:
    """Return the message count and bytes that these parts add to each of their queues."""
    messages = body_bytes = largest_bytes = scheduled = scheduled_bytes = 0
    for run, own_sizes, _, due_ms, _ in parts:
        run_bytes = run.count * run.size_bytes if own_sizes is None else sum(own_sizes)
        messages += run.count
        body_bytes += run_bytes
        if due_ms:
            scheduled += run.count
            scheduled_bytes += run_bytes
        else:
            largest_bytes = max(largest_bytes, run.size_bytes if own_sizes is None else max(own_sizes))
    return Load(messages, body_bytes, largest_bytes, scheduled, scheduled_bytes)


def split_batch_into_same_key_messages(state: State, command: EnqueueFrame) -> list[SameKeyMessages]:
    """Split a published batch into `SameKeyMessages`. Raise ValueError if it is malformed."""
    own_sizes = _read_per_message_sizes(command)
    if not command.delivery_options:
        return list(map(SameKeyMessages, command.runs, own_sizes))
    return list(
        map(
            SameKeyMessages,
            command.runs,
            own_sizes,
            command.delivery_options,
            _due_times_ms(state, command.delivery_options),
        )
    )


def header_counting_threshold(state: State, vhost: Vhost) -> int | None:
    """Return the size above which a message's headers count toward the virtual host's `max_bytes` (V-4).

    Return None if headers never count.
    """
    if vhost.settings.max_bytes is None or state.version < versions.COUNTED_HEADERS:
        return None
    return 0 if vhost.max_share else limits.UNCOUNTED_HEADERS_BYTES_MAX


def with_header_sizes(
    parts: list[SameKeyMessages], headers: HeaderColumns, uncounted_bytes: int
) -> list[SameKeyMessages]:
    """Return the parts with `header_bytes` set to the average header size per message.

    Headers of at most `uncounted_bytes` count as 0.
    """
    if max(map(len, headers.sets), default=0) <= uncounted_bytes:
        return parts
    rows, number, counted = HeaderRows(headers), 0, []
    for part in parts:
        counted.append(part._replace(header_bytes=average_header_bytes(rows, number, part.run.count, uncounted_bytes)))
        number += part.run.count
    return counted


def average_header_bytes(rows: HeaderRows, number: int, messages: int, uncounted_bytes: int) -> int:
    """Return the average size of the headers of consecutive messages, rounded up. Small ones count as 0."""
    sets = rows.header_runs(number, messages)
    return -(-sum([count * len(stored) for count, stored in sets if len(stored) > uncounted_bytes]) // messages)


def _due_times_ms(state: State, delivery_options: Iterable[DeliveryOptions]) -> Iterator[int]:
    now_ms, to_timer = state.timer_ms, state.calendar.wall_to_timer
    for each in delivery_options:
        due_ms = now_ms + each.delay_ms if each.delay_ms else each.deliver_at_ms and to_timer(each.deliver_at_ms)
        yield due_ms if due_ms > now_ms else 0


def _read_per_message_sizes(command: EnqueueFrame) -> "list[array[int] | None]":
    """Return the body sizes for each sequence of same-key messages, or None where all are equal.

    Raise ValueError if the publish batch is malformed.
    """
    sizes = column_from_bytes(NUMBERS, command.sizes)
    found: list[array[int] | None] = []
    messages = total = at = 0
    for run in command.runs:
        own = None
        if has_mixed_sizes(run.size_bytes):
            own = sizes[at : at + run.count]
            at += run.count
        if run.count <= 0 or run.size_bytes < 0 or not 0 <= run.key_number < len(command.routing_keys):
            raise ValueError("the publish command has an invalid message count, body size or routing key index")
        found.append(own)
        messages += run.count
        total += run.count * run.size_bytes if own is None else sum(own)
    if total != len(command.bodies) or messages > limits.BATCH_MESSAGES_MAX or at != len(sizes):
        raise ValueError("the publish command's sizes do not add up to its bodies, or it has too many messages")
    if len(command.exchanges) not in (0, len(command.routing_keys)) or len(command.delivery_options) not in (
        0,
        len(found),
    ):
        raise ValueError("if set, exchanges must be as long as routing_keys, and delivery_options as long as runs")
    if not all(map(are_options_valid, command.delivery_options)):
        raise ValueError("a priority, TTL or delay is out of range")
    return found


def are_options_valid(options: DeliveryOptions) -> bool:
    """Return whether the priority, TTL, delay and delivery time are in range."""
    is_in_range = 0 <= options.priority <= limits.PRIORITY_MAX and 0 <= options.ttl_ms <= limits.TTL_MS_MAX
    return is_in_range and options.delay_ms >= 0 <= options.deliver_at_ms


def validate_unary_publish(command: Enqueue) -> None:
    """Raise ValueError unless the counts, sizes and key indexes of a unary publish are valid and match its bodies."""
    messages = total = 0
    for run in command.runs:
        if run.count <= 0 or not 0 <= run.size_bytes <= limits.BODY_BYTES_MAX:
            raise ValueError("the publish command has a message count below 1 or a body size out of range")
        if not 0 <= run.key_number < len(command.routing_keys):
            raise ValueError("a routing key index in the publish command is out of range")
        messages += run.count
        total += run.count * run.size_bytes
    if total != len(command.bodies) or messages > limits.BATCH_MESSAGES_MAX:
        raise ValueError("the publish command's sizes do not add up to its bodies, or it has too many messages")


def count_messages(command: Enqueue) -> int:
    """Return the number of messages in a publish. Raise ValueError if it is malformed."""
    if isinstance(command, EnqueueFrame):
        _read_per_message_sizes(command)
    else:
        validate_unary_publish(command)
    return sum(run.count for run in command.runs)
