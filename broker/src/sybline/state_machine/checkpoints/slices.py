"""Cuts the state into slices of bounded size, which members compare (ADR-0036). Equal states give equal slices.

Each round visits the top-level state, each virtual host and each queue. For each of them, it covers the small fields
whole, and a bounded window of rows from each large list.
"""

from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from msgspec import Struct, msgpack, structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.checkpoints import checkpoint
from sybline.state_machine.checkpoints.rows import DigestibleRows, Expand, Part
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.queue_page import dump_queue
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost

SLICE_BYTES: Final = 64 * limits.KIB
_PART_COST_BYTES: Final = 512  # Even a small part takes time.
_encoder = msgpack.Encoder(order="deterministic")


class Cursor(NamedTuple):
    """The position in the state at which a slice begins. An out-of-range position is not an error."""

    turn: int  # The number of the pass.
    owner: int = 0
    rows: int = 0  # The owner's list, from 1 on. 0 is the owner itself.
    part: int = 0


class StateSlice(NamedTuple):
    """A msgpack-encoded slice of the state, and the cursor of the next slice."""

    parts: list[bytes]
    following: Cursor
    turns: int  # This many passes cover all rows of its lists.


def read_slice(state: State, start: Cursor) -> StateSlice:
    """Return the slice at a cursor. It may read index pages of streams from disk."""
    parts: list[bytes] = []
    left, turns = SLICE_BYTES, 1
    for cursor, part, its_turns in _iter_digest_parts(state, start):
        if cursor < start:
            continue
        if left <= 0:
            return StateSlice(parts, cursor, turns)
        turns = max(turns, its_turns)
        parts.append(_encoder.encode((cursor, part())))
        left -= len(parts[-1]) + _PART_COST_BYTES
    return StateSlice(parts, Cursor(start.turn + 1), turns)


def _iter_digest_parts(state: State, start: Cursor) -> Iterator[tuple[Cursor, Part, int]]:
    for owner, dump in enumerate(_dump_functions(state, start.owner), start.owner):
        lists: list[DigestibleRows] = []
        yield Cursor(start.turn, owner), partial(_structs_to_tuples, dump(lists.append)), 1
        for number, rows in enumerate(lists, 1):
            if (owner, number) >= (start.owner, start.rows):
                parts, turns = rows.digest_rows(start.turn)
                for at, part in enumerate(parts):
                    yield Cursor(start.turn, owner, number, at), part, turns


def _structs_to_tuples(value: object) -> object:
    """Convert structs to tuples of their fields, so that equal values encode equally on all members.

    msgspec omits a field only if it is the very same object as the default, which can differ between members.
    """
    if isinstance(value, bool):  # Caches of options take True for 1.
        return int(value)
    fields = _hashed_fields(value) if isinstance(value, Struct) else value
    return tuple(map(_structs_to_tuples, fields)) if isinstance(fields, tuple) else value


def _hashed_fields(value: Struct) -> tuple[object, ...]:
    """Return all fields, except unused ones that are newer than digests: earlier releases must get the same digest."""
    fields = structs.astuple(value)
    for default in _new_trailing_defaults(type(value)):
        if fields[-1] != default:
            break
        fields = fields[:-1]
    return fields


@cache
def _new_trailing_defaults(cls: type[Struct]) -> tuple[object, ...]:
    fields = reversed(versions.versioned_fields(cls)) if issubclass(cls, versions.Versioned) else ()
    return tuple(each.default for each in takewhile(lambda each: (each.since or 0) > versions.INTEGRITY_CHECKS, fields))


def _dump_functions(state: State, first: int) -> Iterator[Callable[[Expand], tuple[object, ...]]]:
    if not first:
        yield partial(checkpoint.dump_top_level, state)
    owners: Iterator[Vhost | Queue] = chain(state.vhosts.values(), state.queues.values())
    for each in islice(owners, max(first - 1, 0), None):
        yield partial(dump_queue, each) if isinstance(each, Queue) else each.dump
