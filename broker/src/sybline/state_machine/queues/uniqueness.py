"""Checks, takes and expires the keys of unique jobs (F-19). `side_tables.py` frees those of messages."""

from collections.abc import Mapping
from typing import Final

from sybline import limits
from sybline.state_machine.queues.queue import Queue, QueueCounters
from sybline.state_machine.state import State

DUPLICATE: Final = "duplicate"  # In `QueueCounters.refused`, which cannot get another field.
DELETED_PER_TICK_MAX: Final = 2_000  # Each takes about 2 us.
_KEYS_PER_RANGE: Final = 10


def split_duplicates(counters: QueueCounters) -> tuple[dict[str, int], int]:
    """Return the publishes that a queue had no room for, by reason, and the number of its duplicates."""
    refused = dict(counters.refused)
    return refused, refused.pop(DUPLICATE, 0)


def is_duplicate(state: State, queue: Queue, digest: bytes) -> bool:
    """Return whether a queue drops a publish with this key."""
    return queue.unique is not None and queue.unique.is_taken(digest, queue.options, state.timer_ms)


def count_free_keys(queue: Queue) -> int:
    """Return how many more keys a queue may take."""
    return limits.UNIQUE_KEYS_MAX - (0 if queue.unique is None else queue.unique.count)


def removal_cost(queue: Queue, key: int, end: int) -> int:
    """Return what the unique keys of the messages in [key, end) add to removing them, in the work of one range."""
    return 0 if queue.unique is None else queue.unique.of_messages.count_between(key, end) // _KEYS_PER_RANGE


def take_keys(state: State, queue: Queue, key: int, messages: int, places: Mapping[bytes, int]) -> None:
    """Take the unique keys of published messages, before they are stored, because that may drop them.

    `places` has the place of each digest, counted from the sort key `key`. Only the first `messages` are stored.
    """
    options = queue.options
    if not options.is_unique:
        return
    unique = queue.ensure_unique_keys()
    for digest, place in places.items():
        if place >= messages:
            break
        if options.unique_until:
            unique.of_messages.append(key + place, digest, True)
        if options.unique_for_ms:
            unique.record_publish(digest, state.timer_ms)
    if options.unique_for_ms:  # After a step back of the clock, even the oldest key can be due earlier.
        state.timers.unique_keys.arm(queue)


def delete_expired_keys(state: State) -> None:
    """Delete the next batch of the keys whose `unique_for_ms` has passed."""
    left = DELETED_PER_TICK_MAX
    while left > 0 and (queue := state.timers.unique_keys.first_due(state.timer_ms)) is not None:
        left -= 1 + queue.ensure_unique_keys().delete_expired(queue.options.unique_for_ms, state.timer_ms, left)
