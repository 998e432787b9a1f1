"""Idempotency keys (P-8, D-7): a retried publish stores nothing, and a retried redrive moves no extra messages.

A key belongs to a user in a virtual host; see `Accounts.dedup_namespace_of`.
"""

from collections import Counter
from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import PageReader, Table
from sybline.state_machine.dedup.expiring_table import ExpiringTable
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


class IdempotencyKeys(ExpiringTable[str, KeyRecord]):
    """The live keys, in the order of their expiry."""

    __slots__ = ("counts",)

    def __init__(self) -> None:
        # New keys expire last, because the window is fixed and log time never goes back.
        super().__init__(Table(_KEYS_PER_PAGE, _encode), _decoder.decode, _due_ms)
        self.counts = Counter[int]()  # By virtual host.

    def find(self, user: str, key: str, digest: bytes, now_ms: int) -> int | Rejected | None:
        """Return a key's stored result, None if it is new or expired, or a rejection if the request digest differs."""
        record = self.rows.get(user + _SEPARATOR + key)
        if record is None or record.expires_ms <= now_ms:
            return None
        return record.answer if record.digest == digest else Rejected(Reason.IDEMPOTENCY_CONFLICT, key)

    def store(self, user: str, key: str, digest: bytes, answer: int, now_ms: int) -> None:
        """Store the result of a request under a key, replacing any earlier one."""
        name = user + _SEPARATOR + key
        self.forget(name)
        self.counts[_vhost_of(name)] += 1
        self.rows.put(name, KeyRecord(digest, answer, now_ms + limits.IDEMPOTENCY_WINDOW_MS))

    def forget(self, key: str) -> None:
        if key in self.rows:
            self.rows.remove(key)
            vhost = _vhost_of(key)
            self.counts[vhost] -= 1
            if not self.counts[vhost]:
                del self.counts[vhost]

    def load(self, pages: bytes, reader: PageReader) -> None:
        super().load(pages, reader)
        self.counts.update(map(_vhost_of, self.rows))

    def forget_user(self, user: str) -> None:
        """Drop a deleted user's idempotency keys. Only state versions before 4 need this (U-3)."""
        prefix = user + _SEPARATOR
        for name in [name for name in self.rows if name.startswith(prefix)]:
            self.forget(name)

    def check_invariants(self) -> None:
        """Raise AssertionError if the table is inconsistent."""
        expiries = [record.expires_ms for record in self.rows.values()]
        assert expiries == sorted(expiries)
        assert self.counts == Counter(map(_vhost_of, self.rows))
