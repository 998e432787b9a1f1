"""Sessions that are kept outside the log, in a store such as Redis: which of them have ended.

The store knows which tokens exist, and a member has asked it before it proposes a command. The end of a session is in
the log, because a store may lose it: by a failover, or by a restart with older data. There are two kinds of ends.

- A cut ends all sessions of a user that began before it, except the one that asked for it.
- A single session is remembered as ended until no token of it can exist any more.

The consumer id of such a session is a byte shorter than others, and says when the session began. Times of beginnings
and cuts are log times that never repeat: a session begins after every cut that its member knew of, and before every
later cut (ADR-0011).
"""

import hashlib
from heapq import heapify, heappop, heappush
from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.commands import Caller
from sybline.state_machine.pages import Capture, PageReader, Table

SINCE_VERSION: Final = 2  # of the state; before, all sessions are in the log
RANDOM_BYTES: Final = 9
_PASSWORD_CONSUMERS_MAX: Final = 256  # that are ended singly between two cuts
_BEGIN_BYTES: Final = 6
_ROWS_PER_PAGE: Final = 256
_cuts_decoder = msgpack.Decoder(list[tuple[str, tuple[int, bytes]]])
_ended_decoder = msgpack.Decoder(list[tuple[bytes, int]])
_pages_decoder = msgpack.Decoder(tuple[int, bytes, bytes])


def outside_consumer(random: bytes, began_ms: int) -> bytes:
    """Return the consumer id of a session that is kept outside the log."""
    assert len(random) == RANDOM_BYTES
    return began_ms.to_bytes(_BEGIN_BYTES) + random


def is_outside(consumer: bytes) -> bool:
    """Return whether the session of this consumer is kept outside the log."""
    return len(consumer) == RANDOM_BYTES + _BEGIN_BYTES


def _encode_cuts(rows: dict[str, tuple[int, bytes]]) -> bytes:
    return msgpack.encode(list(rows.items()))


def _encode_ended(rows: dict[bytes, int]) -> bytes:
    return msgpack.encode(list(rows.items()))


class OutsideSessions:
    """The ends of these sessions."""

    __slots__ = ("_cuts", "_dues", "_ended", "_newest_cut_ms")

    def __init__(self) -> None:
        self._newest_cut_ms = 0
        self._cuts: Table[str, tuple[int, bytes]] = Table(_ROWS_PER_PAGE, _encode_cuts)  # time, and the spared consumer
        self._ended: Table[bytes, int] = Table(_ROWS_PER_PAGE, _encode_ended)  # consumer -> when this is forgotten
        self._dues: list[tuple[int, bytes]] = []  # heap of the same rows

    # --- asking ---
    def next_begin_ms(self, now_ms: int) -> int:
        """Return when a session begins whose password is checked against this state."""
        return max(now_ms, self._newest_cut_ms + 1)

    def password_consumer(self, user: str, epoch: int) -> bytes | None:
        """Return the consumer id that all members use for a user's requests with a password; None: all have ended.

        It begins right after the user's last cut, so the next cut ends it. It changes with the `epoch` of the
        user's password, because a change of the password spares the session that made it.
        """
        cut_ms, _ = self._cuts.get(user) or (0, b"")
        identity = hashlib.sha256(f"{epoch}:{user}".encode()).digest()[: RANDOM_BYTES - 1]
        for number in range(_PASSWORD_CONSUMERS_MAX):
            consumer = outside_consumer(identity + bytes([number]), cut_ms + 1)
            if consumer not in self._ended:
                return consumer
        return None

    def has_ended(self, caller: Caller) -> bool:
        """Return whether the session of a caller has ended; its user exists."""
        if caller.consumer in self._ended:
            return True
        cut_ms, spared = self._cuts.get(caller.user) or (0, b"")
        return int.from_bytes(caller.consumer[:_BEGIN_BYTES]) <= cut_ms and caller.consumer != spared

    @property
    def is_full(self) -> bool:
        """Return whether no further single session can be remembered."""
        return len(self._ended) >= limits.ENDED_SESSIONS_MAX

    # --- steps of changes ---
    def cut(self, user: str, now_ms: int, *, spared: bytes = b"") -> None:
        """End all sessions of a user, except that of one consumer."""
        self._newest_cut_ms = self.next_begin_ms(now_ms)
        self._cuts.put(user, (self._newest_cut_ms, spared))

    def forget_user(self, user: str) -> None:
        """Forget a user that is deleted. If the name is used again, a cut comes first."""
        if user in self._cuts:
            self._cuts.remove(user)

    def end(self, consumer: bytes, until_ms: int) -> None:
        """End one session, and remember that until then."""
        assert consumer not in self._ended
        self._ended.put(consumer, until_ms)
        heappush(self._dues, (until_ms, consumer))

    # --- time ---
    def next_due_ms(self) -> int | None:
        """Return when the next ended session is forgotten; None: there is none."""
        return self._dues[0][0] if self._dues else None

    def expire(self, now_ms: int, budget: int) -> int:
        """Forget up to `budget` ended sessions of which no token is left; return how many."""
        used = 0
        while used < budget and self._dues and self._dues[0][0] <= now_ms:
            self._ended.remove(heappop(self._dues)[1])
            used += 1
        return used

    # --- checkpoints ---
    def dump(self) -> bytes:
        """Return everything, in order."""
        return msgpack.encode((self._newest_cut_ms, self._cuts.dump(), self._ended.dump()))

    def capture(self, capture: Capture) -> bytes:
        """Include everything and return what leads to the pages; b"": no session has ended."""
        if not self._newest_cut_ms and not len(self._ended):
            return b""
        return msgpack.encode((self._newest_cut_ms, self._cuts.capture(capture), self._ended.capture(capture)))

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from pages."""
        if pages:
            self._newest_cut_ms, cuts, ended = _pages_decoder.decode(pages)
            self._cuts.load(cuts, reader, _cuts_decoder.decode)
            self._ended.load(ended, reader, _ended_decoder.decode)
            self._dues = [(until_ms, consumer) for consumer, until_ms in self._ended.items()]
            heapify(self._dues)

    def check_invariants(self) -> None:
        """Raise AssertionError when the tables contradict themselves."""
        assert len(self._ended) <= limits.ENDED_SESSIONS_MAX
        assert all(map(is_outside, self._ended))
        assert sorted(self._dues) == sorted((until_ms, consumer) for consumer, until_ms in self._ended.items())
        assert all(cut_ms <= self._newest_cut_ms for cut_ms, _ in self._cuts.values())
