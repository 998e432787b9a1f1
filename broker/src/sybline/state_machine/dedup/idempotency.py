"""Idempotency keys (P-8, D-7): a retried publish stores nothing, and a retried redrive moves no extra messages.

A key belongs to a user in a virtual host; see `Accounts.dedup_namespace_of`.

Keys are stored by their hashes. Earlier state versions have the keys themselves in their checkpoints and digests. Those
rows are not converted at the upgrade, because they expire within minutes.
"""

import hashlib
from collections import Counter
from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import PageReader, Table
from sybline.state_machine.dedup.expiring_table import ExpiringTable
from sybline.state_machine.dedup.hashed_keys import DIGEST_BYTES, HASH_BYTES, HashedKeys
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.versions import Stored
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

_SEPARATOR = "\0"  # no user name and no key contains it
_KEYS_PER_PAGE: Final = 512


class KeyRecord(Stored, frozen=True, gc=False):
    """A request that was executed under an idempotency key."""

    digest: bytes  # of the request
    answer: int  # For a publish, the log index that stored it. For a redrive, the number of messages moved.
    expires_ms: int


_decoder = msgpack.Decoder(list[tuple[str, KeyRecord]])


def _encode(rows: dict[str, KeyRecord]) -> bytes:
    return msgpack.encode(list(rows.items()))


def _due_ms(record: KeyRecord) -> int:
    return record.expires_ms


def _vhost_of(name: str) -> int:
    """Return the virtual host from a row's key, which begins with `user/vhost:generation`."""
    return int(name.partition(_SEPARATOR)[0].partition("/")[2].partition(":")[0] or DEFAULT_VHOST)


def _hash(data: bytes, size_bytes: int) -> bytes:
    return hashlib.blake2b(data).digest()[:size_bytes]


class IdempotencyKeys(ExpiringTable[str, KeyRecord]):
    """The live keys, in the order of their expiry: those in `rows`, and then those in `hashed`."""

    __slots__ = ("are_hashed", "counts", "hashed")

    def __init__(self) -> None:
        # New keys expire last, because the window is fixed and log time never goes back.
        super().__init__(Table(_KEYS_PER_PAGE, _encode), _decoder.decode, _due_ms)
        self.hashed = HashedKeys()
        self.are_hashed = False  # Whether new keys go there.
        self.counts = Counter[int]()  # By virtual host.

    def __len__(self) -> int:
        return len(self.rows) + len(self.hashed)

    def find(self, user: str, key: str, digest: bytes, now_ms: int) -> int | Rejected | None:
        """Return a key's stored result, None if it is new or expired, or a rejection if the request digest differs."""
        name = user + _SEPARATOR + key
        if (row := self.hashed.find(_hash(name.encode(), HASH_BYTES))) is not None:
            record, digest = KeyRecord(*row[1:4]), _hash(digest, DIGEST_BYTES)
        elif name in self.rows:
            record = self.rows[name]
        else:
            return None
        if record.expires_ms <= now_ms:
            return None
        return record.answer if record.digest == digest else Rejected(Reason.IDEMPOTENCY_CONFLICT, key)

    def store(self, user: str, key: str, digest: bytes, answer: int, now_ms: int) -> None:
        """Store the result of a request under a key. It overrides any earlier one."""
        name, vhost, expires_ms = user + _SEPARATOR + key, _vhost_of(user), now_ms + limits.IDEMPOTENCY_WINDOW_MS
        self.forget(name)
        self.counts[vhost] += 1
        if self.are_hashed:
            self.hashed.append(
                (_hash(name.encode(), HASH_BYTES), _hash(digest, DIGEST_BYTES), answer, expires_ms, vhost)
            )
        else:
            self.rows.put(name, KeyRecord(digest, answer, expires_ms))

    def forget(self, key: str) -> None:
        if key in self.rows:
            self.rows.remove(key)
            self._subtract(_vhost_of(key))

    def _subtract(self, vhost: int) -> None:
        self.counts[vhost] -= 1
        if not self.counts[vhost]:
            del self.counts[vhost]

    def next_due_ms(self) -> int | None:
        return super().next_due_ms() if self.rows or (row := self.hashed.first()) is None else row[3]

    def expire(self, now_ms: int, budget: int) -> int:
        used = super().expire(now_ms, budget)
        while used < budget and (row := self.hashed.first()) is not None and row[3] <= now_ms:
            self.hashed.remove_first()
            self._subtract(row[4])
            used += 1
        return used

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Load `rows`, after `hashed` was loaded."""
        super().load(pages, reader)
        self.counts = self._count_by_vhost()

    def _count_by_vhost(self) -> Counter[int]:
        return Counter(map(_vhost_of, self.rows)) + Counter(row[4] for row in self.hashed)

    def forget_user(self, user: str) -> None:
        """Drop a deleted user's idempotency keys. Only state versions before 4 need this (U-3)."""
        prefix = user + _SEPARATOR
        for name in [name for name in self.rows if name.startswith(prefix)]:
            self.forget(name)

    def check_invariants(self) -> None:
        """Raise AssertionError if the table is inconsistent."""
        expiries = [record.expires_ms for record in self.rows.values()] + [row[3] for row in self.hashed]
        assert expiries == sorted(expiries)
        assert self.counts == self._count_by_vhost()
        assert all(self.hashed.find(row[0]) for row in self.hashed)
