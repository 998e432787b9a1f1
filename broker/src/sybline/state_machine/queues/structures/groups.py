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

    # Those with a slot, and then the blocked ones, each part ascending. Unlike an array, a bytearray drops its front in
    # constant time. Until the first change they are bytes, which saves 32 bytes for each group of a single message.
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

    def find(self, key: int, start: int, stop: int) -> int:
        """Return the index of the first key from `key` on, within one of the two ascending parts."""
        with memoryview(self.keys).cast(KEYS) as keys:
            return bisect_left(keys, key, start, stop)

    def _swap(self, start: int, middle: int, stop: int) -> None:
        """Put the keys at [middle, stop) before those at [start, middle)."""
        keys, (start, middle, stop) = self.mutable_keys(), (each * _KEY_BYTES for each in (start, middle, stop))
        keys[start:stop] = keys[middle:stop] + keys[start:middle]

    def take_slots(self, messages: int) -> None:
        """Give slots to the first blocked messages, which have consecutive keys."""
        held = self.slots
        self.slots += messages
        if held and self.key_at(held - 1) > (key := self.key_at(held)):  # They have had slots before.
            self._swap(self.find(key, 0, held), held, held + messages)

    def retake_slots(self, key: int, messages: int) -> None:
        """Give slots to consecutive blocked messages, which need not be the first."""
        start = self.find(key, self.slots, self.slots + self.blocked)
        del self.mutable_keys()[start * _KEY_BYTES : (start + messages) * _KEY_BYTES]
        self.insert(self.find(key, 0, self.slots), key, messages)
        self.slots += messages

    def insert(self, index: int, key: int, messages: int) -> None:
        """Insert consecutive keys before the message at `index`."""
        self.mutable_keys()[index * _KEY_BYTES : index * _KEY_BYTES] = array(KEYS, range(key, key + messages))

    def count_blocked_before(self, key: int) -> int:
        """Return how many blocked messages have a lower sort key."""
        return self.find(key, self.slots, self.slots + self.blocked) - self.slots

    def return_slots(self, key: int, messages: int) -> None:
        """Block consecutive messages that have slots."""
        start = self.find(key, 0, self.slots)
        self._swap(start, start + messages, self.find(key, self.slots, self.slots + self.blocked))
        self.slots -= messages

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

    def insert_messages(self, number: int, key: int, messages: int) -> None:
        """Like `add_messages`, for messages that need not be the newest."""
        if (group := self.get(number)) is None:
            self.add_messages(number, key, messages)
        else:
            group.insert(group.slots + group.count_blocked_before(key), key, messages)

    def remove_messages(self, number: int, key: int, messages: int) -> MessageGroup | None:
        """Remove messages from a group and return the group, or None if none of them was in it."""
        group = self.get(number)
        if group is None:
            return None
        start, stop = 0, 1
        if messages > 1 or _KEY.unpack_from(group.keys)[0] != key:
            with memoryview(group.keys).cast(KEYS) as keys:
                first, end = bisect_left(keys, key, group.slots), bisect_left(keys, key + messages, group.slots)
                start, stop = bisect_left(keys, key, 0, group.slots), bisect_left(keys, key + messages, 0, group.slots)
            del group.mutable_keys()[first * _KEY_BYTES : end * _KEY_BYTES]
        del group.mutable_keys()[start * _KEY_BYTES : stop * _KEY_BYTES]
        if start < group.slots:
            group.slots -= stop - start
        if not group.keys:
            del self[number]
        return group

    def load(self, rows: Iterable[tuple[int, int, int]], blocked: Iterator[tuple[int, int]]) -> None:
        """Fill this empty index from ascending (key, count, group) rows, and the (key, count) of the blocked ranges."""
        first = blocked_count = 0
        for row_key, count, number in rows:
            key, end = row_key, row_key + count
            while key < end:
                while first + blocked_count <= key:
                    first, blocked_count = next(blocked, (END, 0))
                stop = end if count == 1 else min(end, first if key < first else first + blocked_count)
                added = _KEY.pack(key) if count == 1 else array(KEYS, range(key, stop))
                slots = stop - key if key < first else 0
                if (group := self.get(number)) is None:
                    self[number] = MessageGroup(bytes(added), slots)
                elif slots:
                    group.mutable_keys()[group.slots * _KEY_BYTES : group.slots * _KEY_BYTES] = added
                    group.slots += slots
                else:
                    group.mutable_keys().extend(added)
                key = stop
