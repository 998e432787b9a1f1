"""Records each session's recent account changes, so that a call whose response was lost is safe to retry (G-4).

The newest RETRY_OPERATIONS_MAX operations of a session are kept for RETRY_WINDOW_MS of log time. This module only
records the operation. On a retry, the command handler checks that it has not been undone since.
"""

from collections.abc import Iterator
from typing import Final, TypeAlias

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import Table
from sybline.state_machine.dedup.expiring_table import ExpiringTable

Operation: TypeAlias = tuple[str, ...]  # name of the command, then what it named
_Done: TypeAlias = dict[Operation, int]
_SESSIONS_PER_PAGE: Final = 16
_decoder = msgpack.Decoder(list[tuple[bytes, list[tuple[Operation, int]]]])


def _encode(rows: dict[bytes, _Done]) -> bytes:
    return msgpack.encode([(consumer, list(done.items())) for consumer, done in rows.items()])


def _decode(page: bytes) -> Iterator[tuple[bytes, _Done]]:
    for consumer, done in _decoder.decode(page):
        yield consumer, dict(done)


def _due_ms(done: _Done) -> int:
    return done[next(reversed(done))] + limits.RETRY_WINDOW_MS + 1


class Operations(ExpiringTable[bytes, _Done]):
    """The recent account changes of each session, with the least recently active session first."""

    __slots__ = ()

    def __init__(self) -> None:
        # consumer -> operation -> log time when it was done, oldest first
        super().__init__(Table(_SESSIONS_PER_PAGE, _encode), _decode, _due_ms)

    def remember(self, consumer: bytes, operation: Operation, now_ms: int) -> None:
        """Record that the session performed this operation."""
        if consumer in self.rows:
            self.rows.move_to_end(consumer)
        else:
            self.rows.put(consumer, {})
        done = self.rows.get_for_update(consumer)
        done.pop(operation, None)
        done[operation] = now_ms
        if len(done) > limits.RETRY_OPERATIONS_MAX:
            del done[next(iter(done))]

    def was_performed(self, consumer: bytes, operation: Operation, now_ms: int) -> bool:
        """Return whether the session performed this operation within the retry window."""
        done_ms = (self.rows.get(consumer) or {}).get(operation)
        return done_ms is not None and done_ms + limits.RETRY_WINDOW_MS >= now_ms

    def check_invariants(self) -> None:
        """Raise AssertionError if the table is inconsistent."""
        newest = []
        for done in self.rows.values():
            assert 0 < len(done) <= limits.RETRY_OPERATIONS_MAX
            times = list(done.values())
            assert times == sorted(times)
            newest.append(times[-1])
        assert newest == sorted(newest)
