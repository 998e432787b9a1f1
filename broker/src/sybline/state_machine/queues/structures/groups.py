"""The messages of each ordering group in a queue (F-8). This index is derived, so it is not part of a checkpoint."""

import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from sybline.state_machine.queues.structures.key_table import END
from sybline.util.binary import KEYS

_KEY: Final = struct.Struct(KEYS)
_KEY_BYTES: Final = _KEY.size


def hash_group_name(name: str) -> int:
    """Hash a group name to 64 bits, or return 0 for no group. A collision only makes two groups share one order."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest(), "little") or 1 if name else 0


class MessageGroup(Struct, gc=False):
    """The messages of one ordering group. `slots` counts the leading messages that may be delivered; the rest wait."""

    # Ascending. Unlike an array, a bytearray drops its front in constant time. Until the first change they are bytes,
    # which saves 32 bytes for each group of a single message.
    keys: bytes | bytearray
    slots: int = 0
    ticket: int = 0  # Its place in a line of `GroupRoundRobin`, or 0 if it is in none.
    deliverable: int = 0  # Its part of `GroupRoundRobin.deliverable`.

    @property
    def blocked(self) -> int:
        return len(self.keys) // _KEY_BYTES - self.slots

    def mutable_keys(self) -> bytearray:
        """Return the keys as a bytearray that the caller may change in place."""
        if not isinstance(self.keys, bytearray):
            self.keys = bytearray(self.keys)
        return self.keys

    def key_at(self, index: int) -> int:
        """Return the sort key of the group's message at `index`."""
        key: int = _KEY.unpack_from(self.keys, index * _KEY_BYTES)[0]
        return key

    def count_consecutive(self) -> int:
        """Return how many of the group's leading blocked messages have consecutive sort keys."""
        first = self.key_at(self.slots)
        return bisect_left(range(self.blocked), True, key=lambda at: self.key_at(self.slots + at) > first + at)


class Groups(dict[int, MessageGroup]):
    """The non-empty ordering groups, by group id. The iteration order differs between members."""

    __slots__ = ()

    def add_messages(self, number: int, key: int, messages: int) -> MessageGroup:
        """Append messages to a group as blocked ones, and return the group."""
        added = _KEY.pack(key) if messages == 1 else array(KEYS, range(key, key + messages))
        if number in self:
            group = self[number]
            group.mutable_keys().extend(added)
        else:
            group = self[number] = MessageGroup(bytes(added))
        return group

    def remove_messages(self, number: int, key: int, messages: int) -> MessageGroup | None:
        """Remove messages from a group and return the group, or None if none of them was in it."""
        group = self.get(number)
        if group is None:
            return None
        start, stop = 0, 1
        if messages > 1 or _KEY.unpack_from(group.keys)[0] != key:
            with memoryview(group.keys).cast(KEYS) as keys:
                start, stop = bisect_left(keys, key), bisect_left(keys, key + messages)
        del group.mutable_keys()[start * _KEY_BYTES : stop * _KEY_BYTES]
        if start < group.slots:
            group.slots -= (stop if stop < group.slots else group.slots) - start
        if not group.keys:
            del self[number]
        return group

    def load(self, rows: Iterable[tuple[int, int, int]], blocked: Iterator[tuple[int, int]]) -> None:
        """Fill this empty index from ascending (key, count, group) rows, and the (key, count) of the blocked ranges."""
        first = blocked_count = 0
        for key, count, number in rows:
            while first + blocked_count <= key:
                first, blocked_count = next(blocked, (END, 0))
            added = _KEY.pack(key) if count == 1 else array(KEYS, range(key, key + count))
            slots = 0 if first <= key else min(count, first - key)
            if (group := self.get(number)) is None:
                self[number] = MessageGroup(bytes(added), slots)
            else:
                if slots and not group.blocked:
                    group.slots += slots
                group.mutable_keys().extend(added)
