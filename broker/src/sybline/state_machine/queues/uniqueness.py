"""Checks, takes and expires the keys of unique jobs (F-19, F-22). `side_tables.py` frees those of messages."""

from collections.abc import Iterator, Mapping
from heapq import merge
from itertools import islice
from typing import Final, TypeAlias

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.metadata.header_values import hash_unique_key
from sybline.state_machine.metadata.unique_rules import UniqueRule, add_expiry, apply_counters, read_unique_rule
from sybline.state_machine.queues.queue import Queue, QueueCounters
from sybline.state_machine.queues.structures.digest_table import DigestRow, DigestTable
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.unique_keys import EXPIRED, UniqueKeys, own_until, row_flags
from sybline.state_machine.replies import Rejected
from sybline.state_machine.state import State
from sybline.state_machine.table_shares import TIMED_UNIQUE_KEYS
from sybline.state_machine.vhosts import shares

DUPLICATE: Final = "duplicate"  # In `QueueCounters.refused`, which cannot get another field.
DELETED_PER_TICK_MAX: Final = 2_000  # Each takes about 2 us.
_EXPIRY_COST: Final = 20  # Freeing the key of a waiting message takes as long as deleting this many.
_KEYS_PER_RANGE: Final = 10
_LISTED_MAX: Final = 1_000  # Of the messages with one key that do not take it, because any number may be parked.
# By digest: the place of the first message with that key, how many neighbours have it, and their rule.
KeyedMessages: TypeAlias = Mapping[bytes, tuple[int, int, UniqueRule]]


def read_rule(state: State, stored: bytes) -> UniqueRule | None:
    """Return the rule of the messages with this header set, or None if they have no key."""
    if state.version < versions.OWN_UNIQUE_RULES:
        digest = hash_unique_key(stored)
        return UniqueRule(digest, is_carried=False) if digest else None
    rule = read_unique_rule(stored)
    if rule and state.version >= versions.RECOGNIZED_RETRIES:
        rule = apply_counters(rule, stored)
    if rule and state.version >= versions.KEY_EXPIRY:
        rule = add_expiry(rule, stored)
    return rule._replace(is_listed=True) if rule and state.version >= versions.LISTED_KEYS else rule


def _until(queue: Queue, own: str | None) -> str:
    return queue.options.unique_until if own is None else own


def _follows_targets(queue: Queue, rule: UniqueRule) -> bool:
    """Otherwise each message of a burst would run, because a worker frees the key before the next one is due."""
    return rule.has_unique_targets and rule.until is None and bool(queue.delays_for)


def applies(queue: Queue, rule: UniqueRule) -> bool:
    """Return whether a message is unique in this queue, by its own rule or by the queue's."""
    for_ms = queue.options.unique_for_ms if rule.for_ms is None else rule.for_ms
    is_unique = for_ms or rule.replaces or _until(queue, rule.until) or _follows_targets(queue, rule)
    return queue.history is None and bool(is_unique)


def _carries(queue: Queue, rule: UniqueRule) -> bool:
    return rule.is_carried and queue.options.routes_dead_letters


def needs(queue: Queue, rule: UniqueRule) -> bool:
    """Return whether a queue needs a message's key, for itself or for the target of its dead letters."""
    return applies(queue, rule) or _carries(queue, rule)


def reads(queue: Queue, rule: UniqueRule) -> bool:
    """Return whether a queue needs a message's key, or at least lists it."""
    return (rule.is_listed and queue.history is None) or needs(queue, rule)


def split_duplicates(counters: QueueCounters) -> tuple[dict[str, int], int]:
    """Return the publishes that a queue had no room for, by reason, and the number of its duplicates."""
    refused = dict(counters.refused)
    return refused, refused.pop(DUPLICATE, 0)


def _find_table(queue: Queue, unique: UniqueKeys, rule: UniqueRule) -> tuple[DigestTable, bytes]:
    """In a holding queue, a rule without a route covers all routes."""
    if queue.delays_for and rule.route_digest:
        return unique.by_route, rule.route_digest
    return unique.of_messages, rule.digest


def find_holders(queue: Queue, rule: UniqueRule) -> Iterator[DigestRow]:
    """Yield the rows that take a key, newest first."""
    if queue.unique is not None:
        table, digest = _find_table(queue, queue.unique, rule)
        yield from table.find_all(digest)


def find_listed(queue: Queue, rule: UniqueRule) -> Iterator[int]:
    """Yield the sort keys of the messages with a key, newest first. Without `is_listed`, only of those that take it."""
    if queue.unique is not None:
        table, digest = _find_table(queue, queue.unique, rule)
        others = islice(table.find_all(digest, is_indexed=False), _LISTED_MAX) if rule.is_listed else ()
        yield from (row[0] for row in merge(table.find_all(digest), others, reverse=True))


def is_duplicate(state: State, queue: Queue, rule: UniqueRule) -> bool:
    """Return whether a queue drops a publish with this key."""
    if queue.delays_for:
        return any(find_holders(queue, rule))
    return queue.unique is not None and queue.unique.is_taken(rule.digest, queue.options, state.timer_ms)


def count_free_keys(queue: Queue) -> int:
    """Return how many more keys a queue may take."""
    return limits.UNIQUE_KEYS_MAX - (0 if queue.unique is None else queue.unique.count)


def count_possible_keys(state: State, queue: Queue) -> int:
    """Return the limit of a queue's keys as of now, without the reserve. It is only for display."""
    if queue.unique is None or not queue.unique.timed_count:
        return limits.UNIQUE_KEYS_MAX
    free = state.rows_max(TIMED_UNIQUE_KEYS) - state.queue_rows.total(TIMED_UNIQUE_KEYS)
    return min(limits.UNIQUE_KEYS_MAX, queue.unique.count + max(0, free))


def check_window(state: State, queue: Queue, rule: UniqueRule) -> Rejected | None:
    """Return a rejection if a publish would take its key for a time, and such keys have used up their memory (Z-9)."""
    for_ms = queue.options.unique_for_ms if rule.for_ms is None else rule.for_ms
    if not for_ms or rule.is_retry or queue.delays_for or queue.history is not None:
        return None
    return shares.check_queue_table(state, TIMED_UNIQUE_KEYS, queue)


def removal_cost(queue: Queue, key: int, end: int) -> int:
    """Return what the unique keys of the messages in [key, end) add to removing them, in the work of one range."""
    return 0 if queue.unique is None else queue.unique.of_messages.count_between(key, end) // _KEYS_PER_RANGE


def take_keys(state: State, queue: Queue, key: int, messages: int, keyed: KeyedMessages) -> None:
    """Take the unique keys of published messages, before they are stored, because that may drop them.

    The places are counted from the sort key `key`. Only the first `messages` are stored.
    """
    for place, count, rule in keyed.values():
        if place >= messages or not reads(queue, rule):
            continue
        unique, until = queue.ensure_unique_keys(), rule.until
        if rule.replaces:
            unique.end_windows(rule.digest)
            until = until if _until(queue, until) else "delivery"  # The next replacement must find it.
        is_taken = bool(_until(queue, until)) or _follows_targets(queue, rule)
        is_needed = is_taken or _carries(queue, rule)
        if is_needed or rule.is_listed:
            flags = row_flags(until if is_needed else "", is_taken=is_taken)  # Else no later queue takes it either.
            for each in range(key + place, key + min(messages, place + count)):
                unique.of_messages.append(each, rule.digest, flags)
                _carry(queue, each, rule)
                if queue.delays_for and (is_taken or rule.is_listed):
                    unique.by_route.append(each, rule.route_digest, is_taken)
            if rule.expires_ms is not None:
                set_expiry(state, queue, key + place, min(count, messages - place), state.timer_ms + rule.expires_ms)
        # The time counts from the job's first publish, or from when a delayed exchange routes it.
        if not (rule.is_retry or queue.delays_for):
            _open_window(state, queue, rule)
    if queue.unique is not None and queue.options.unique_for_ms:
        state.timers.unique_keys.arm(queue)  # After a step back of the clock, even the oldest key can be due earlier.


def set_expiry(state: State, queue: Queue, key: int, count: int, due_ms: int) -> None:
    """Let new messages free their unique keys at a time, or with EXPIRED, at once."""
    queue.ensure_unique_keys().expiries.append(key, count, state.timer_ms if due_ms == EXPIRED else due_ms)
    state.timers.unique_keys.arm(queue)


def _open_window(state: State, queue: Queue, rule: UniqueRule) -> None:
    if rule.for_ms:
        queue.ensure_unique_keys().record_own_window(rule.digest, state.timer_ms + rule.for_ms)
        state.timers.unique_keys.arm(queue)
    elif rule.for_ms is None and queue.options.unique_for_ms:
        queue.ensure_unique_keys().record_publish(rule.digest, state.timer_ms)


def flags_after_move(target: Queue, flags: int) -> int:
    """Return the flags of the row of a dead letter or a redriven message in its new queue."""
    until = own_until(flags)
    return row_flags(until, is_taken=bool(_until(target, None if target.dead_letter_of else until)))


# --- delay queues ---
def _carry(queue: Queue, key: int, rule: UniqueRule) -> None:
    if _carries(queue, rule) and rule.may_be_dropped:
        queue.ensure_unique_keys().carried.append(key, 1, 0 if rule.for_ms is None else rule.for_ms + 1)


def carried_rule(state: State, queue: Queue, key: int) -> UniqueRule | None:
    """Return the rule of an expired message if its next queue must treat it as a publish."""
    if queue.unique is None or (row := queue.unique.carried.at(key)) is None:
        return None
    if queue.has_job_defaults and state.version >= versions.EXPIRED_JOBS_KEPT:
        return None
    _, digest, flags = next(queue.unique.of_messages.between(key, key + 1))
    return UniqueRule(digest, own_until(flags), row[2] - 1 if row[2] else None)


def drops_carried(state: State, target: Queue, rule: UniqueRule | None) -> bool:
    """Return whether a message with this `carried_rule` is a duplicate in its next queue."""
    return rule is not None and applies(target, rule) and is_duplicate(state, target, rule)


def admit_carried(rule: UniqueRule, state: State, target: Queue, key: int) -> None:
    """Do what `take_keys` does beyond the row that follows every dead letter."""
    _carry(target, key, rule)
    # Nobody is there to take a rejection, so the message enters without its time.
    if count_free_keys(target) > 0 and check_window(state, target, rule) is None:
        _open_window(state, target, rule)
        state.timers.unique_keys.arm(target)


def delete_expired_keys(state: State) -> None:
    """Delete the next batch of the keys whose `unique_for_ms` has passed, and free those of expired messages."""
    left = DELETED_PER_TICK_MAX
    while left > 0 and (queue := state.timers.unique_keys.first_due(state.timer_ms)) is not None:
        unique = queue.ensure_unique_keys()
        left -= 1 + unique.delete_expired(queue.options.unique_for_ms, state.timer_ms, left)
        while left > 0 and (row := unique.expiries.first_due(state.timer_ms)) is not None:
            left -= _EXPIRY_COST
            unique.expiries.set_due_time(key := row[0], EXPIRED)
            if queue.leased.at(key) is None:  # A running job keeps its key.
                unique.free([MessageRange(key, 1, 0, 0)])
