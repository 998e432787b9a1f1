"""Revocations of external sessions, which are stored outside the log in a store such as Redis.

The store knows which tokens exist, and a member checks it before proposing a command. Revocations go into the log,
because the store may lose them in a failover or a restart with older data. There are two kinds:

- A cutoff revokes all of a user's sessions that began before it, except the one that requested it.
- A single session is recorded as revoked until all its tokens have expired.

The consumer id of an external session is one byte shorter than others and contains its start time. Start times and
cutoffs are log times that never coincide: a session begins after every cutoff that its member knew of, and before every
later one (ADR-0011).
"""

import hashlib
from collections import Counter
from heapq import heapify, heappop, heappush
from typing import Final, TypeAlias

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import Caller

RANDOM_BYTES: Final = 9
_PASSWORD_CONSUMERS_MAX: Final = 256  # The most that can be revoked singly between two cutoffs.
_BEGIN_BYTES: Final = 6
EXTERNAL_BYTES: Final = RANDOM_BYTES + _BEGIN_BYTES  # Of the consumer id of such a session.
_ROWS_PER_PAGE: Final = 256
_cuts_decoder = msgpack.Decoder(list[tuple[str, tuple[int, bytes]]])
_Ended: TypeAlias = int | tuple[int, str]  # The expiry of a row, and since `versions.SHARES` also its user.
_ended_decoder = msgpack.Decoder(list[tuple[bytes, _Ended]])
_pages_decoder = msgpack.Decoder(tuple[int, bytes, bytes])


def external_consumer(random: bytes, began_ms: int) -> bytes:
    """Return the consumer id of a session that is stored outside the log."""
    assert len(random) == RANDOM_BYTES
    return began_ms.to_bytes(_BEGIN_BYTES) + random


def is_external(consumer: bytes) -> bool:
    """Return whether the session of this consumer is kept outside the log."""
    return len(consumer) == EXTERNAL_BYTES


def _encode_cutoffs(rows: dict[str, tuple[int, bytes]]) -> bytes:
    return msgpack.encode(list(rows.items()))


def _encode_revoked_sessions(rows: dict[bytes, _Ended]) -> bytes:
    return msgpack.encode(list(rows.items()))


def _expiry(row: _Ended) -> int:
    return row if isinstance(row, int) else row[0]


class Revocations:
    """The revocations of external sessions."""

    __slots__ = ("_counts", "_cuts", "_dues", "_ended", "_newest_cut_ms")

    def __init__(self) -> None:
        self._newest_cut_ms = 0
        # Maps a user to the cutoff time and the spared consumer.
        self._cuts: Table[str, tuple[int, bytes]] = Table(_ROWS_PER_PAGE, _encode_cutoffs)
        self._ended: Table[bytes, _Ended] = Table(_ROWS_PER_PAGE, _encode_revoked_sessions)  # By consumer.
        self._counts = Counter[str]()  # The rows of each user.
        self._dues: list[tuple[int, bytes]] = []  # heap of the same rows

    # --- queries ---
    def next_session_start_ms(self, now_ms: int) -> int:
        """Return the start time for a new external session: now, but later than every revocation cutoff."""
        return max(now_ms, self._newest_cut_ms + 1)

    def consumer_id_for_password_auth(self, user: str, epoch: int) -> bytes | None:
        """Return the session id for a user's password-authenticated requests, or None if all candidates are revoked.

        All members derive the same id, from a fixed number of candidates. The id contains a start time just after the
        user's sessions were last revoked, so the next such revocation covers it. It also depends on the password
        version `epoch`: a password change spares the session that made it, and that session's id must not be used
        afterwards.
        """
        cut_ms, _ = self._cuts.get(user) or (0, b"")
        identity = hashlib.sha256(f"{epoch}:{user}".encode()).digest()[: RANDOM_BYTES - 1]
        for number in range(_PASSWORD_CONSUMERS_MAX):
            consumer = external_consumer(identity + bytes([number]), cut_ms + 1)
            if consumer not in self._ended:
                return consumer
        return None

    def is_revoked(self, caller: Caller) -> bool:
        """Return whether the session of a caller, whose user exists, was revoked."""
        if caller.consumer in self._ended:
            return True
        cut_ms, spared = self._cuts.get(caller.user) or (0, b"")
        return int.from_bytes(caller.consumer[:_BEGIN_BYTES]) <= cut_ms and caller.consumer != spared

    def count_revoked(self, user: str) -> tuple[int, int]:
        """Return the number of individually revoked sessions as (this user's, total)."""
        return self._counts[user], len(self._ended)

    # --- mutations ---
    def revoke_user_sessions(self, user: str, now_ms: int, *, spared: bytes = b"") -> None:
        """Revoke all of a user's external sessions that began before now, except `spared`."""
        self._newest_cut_ms = self.next_session_start_ms(now_ms)
        self._cuts.put(user, (self._newest_cut_ms, spared))

    def forget_user(self, user: str) -> None:
        """Drop a deleted user's revocation cutoff. A new cutoff is set before the name is reused."""
        if user in self._cuts:
            self._cuts.remove(user)

    def revoke_session(self, consumer: bytes, until_ms: int, user: str | None) -> None:
        """Revoke one session, and keep the record until `until_ms`. It counts toward the limit of `user`, if given."""
        assert consumer not in self._ended
        self._ended.put(consumer, until_ms if user is None else (until_ms, user))
        if user is not None:
            self._counts[user] += 1
        heappush(self._dues, (until_ms, consumer))

    # --- time ---
    def next_due_ms(self) -> int | None:
        """Return when the next record of a revoked session expires, or None if there is none."""
        return self._dues[0][0] if self._dues else None

    def expire(self, now_ms: int, budget: int) -> int:
        """Drop up to `budget` revocations whose tokens have all expired, and return how many."""
        used = 0
        while used < budget and self._dues and self._dues[0][0] <= now_ms:
            _, consumer = heappop(self._dues)
            if isinstance(row := self._ended.get(consumer), tuple):
                self._counts[row[1]] -= 1
                if not self._counts[row[1]]:
                    del self._counts[row[1]]
            self._ended.remove(consumer)
            used += 1
        return used

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> bytes:
        """Return the contents in a canonical form, for comparing states."""
        return msgpack.encode((self._newest_cut_ms, expand(self._cuts), expand(self._ended)))

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add the tables to a checkpoint and return their page references, or b"" if nothing was revoked."""
        if not self._newest_cut_ms and not len(self._ended):
            return b""
        return msgpack.encode(
            (self._newest_cut_ms, self._cuts.add_to_checkpoint(capture), self._ended.add_to_checkpoint(capture))
        )

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from checkpoint pages."""
        if pages:
            self._newest_cut_ms, cuts, ended = _pages_decoder.decode(pages)
            self._cuts.load(cuts, reader, _cuts_decoder.decode)
            self._ended.load(ended, reader, _ended_decoder.decode)
            self._dues = [(_expiry(row), consumer) for consumer, row in self._ended.items()]
            heapify(self._dues)
            self._counts = self._count_rows()

    def _count_rows(self) -> Counter[str]:
        return Counter(row[1] for row in self._ended.values() if isinstance(row, tuple))

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        assert 100 * len(self._ended) <= (100 + limits.RESERVE_PERCENT) * limits.ENDED_SESSIONS_MAX
        assert self._counts == self._count_rows()
        assert all(map(is_external, self._ended))
        assert sorted(self._dues) == sorted((_expiry(row), consumer) for consumer, row in self._ended.items())
        assert all(cut_ms <= self._newest_cut_ms for cut_ms, _ in self._cuts.values())
