"""The messages of each ordering group in a queue (F-8). This index is derived, so it is not part of a checkpoint."""

from array import array
from bisect import bisect_left
from hashlib import blake2b

from sybline.util.binary import KEYS


def group_number(name: str) -> int:
    """Return the 64 bits that stand for a group, or 0 for no group. Groups that collide are merely ordered together."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest(), "little") or 1 if name else 0


class Groups:
    """The ascending keys of each group. Only the first of them can be delivered."""

    __slots__ = ("keys",)

    def __init__(self) -> None:
        self.keys: dict[int, array[int]] = {}

    def join(self, group: int, key: int, messages: int) -> bool:
        """Append messages to a group, and return whether it was empty."""
        keys = self.keys.get(group)
        if keys is None:
            self.keys[group] = array(KEYS, range(key, key + messages))
        else:
            keys.extend(range(key, key + messages))
        return keys is None

    def leave(self, group: int, key: int, messages: int) -> int | None:
        """Remove those of the messages that are in the group, and return its first key, or None if it is empty now."""
        keys = self.keys.get(group)
        if keys is None:
            return None
        del keys[bisect_left(keys, key) : bisect_left(keys, key + messages)]
        if keys:
            return keys[0]
        del self.keys[group]
        return None
