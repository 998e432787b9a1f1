"""Collects member-local statistics on the leader: channels, exchange rates and the last backup.

As in `consumer_reports.py`, members report periodically in notes, which are payloads piggybacked on read-index
requests, and any member can ask the leader. The leader does not read the values.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

from msgspec import DecodeError, Struct, msgpack

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.consumer_reports import EXPIRY_S, encode_batches

_REPORT: Final = b"R"
_QUERY: Final = b"Q"
_BACKUP: Final = b"B"
ACTIVITY_NOTES: Final = (_REPORT, _QUERY, _BACKUP)
_REPORTED_BYTES_MAX: Final = 16 * limits.MIB  # The oldest reports are dropped first.
_OVERHEAD_BYTES: Final = 400  # Of a report in memory, beside its key and value.
Report: TypeAlias = tuple[bytes, int, bytes]  # A key, the member that reports, and a value; empty to withdraw it.


class Backup(Struct, array_like=True, order=True):
    """The time and id of a completed backup. It is sent between members as an array, so only append fields."""

    completed_ms: int = 0  # In log time; 0 if none is known.
    id: str = ""


_reports: Final = msgpack.Decoder(list[Report])
_keys: Final = msgpack.Decoder(list[bytes])
_values: Final = msgpack.Decoder(list[list[bytes]])
_backups: Final = msgpack.Decoder(Backup)


def encode_report_notes(reports: Iterable[Report]) -> Iterator[bytes]:
    """Yield the notes that carry these reports to the leader."""
    return (_REPORT + batch for batch in encode_batches(reports))


def encode_query_note(keys: Iterable[bytes]) -> bytes:
    """Encode a query to the leader for these keys, truncated to fit into one note."""
    return _QUERY + next(encode_batches(keys))


def decode_query_response(note: bytes) -> list[list[bytes]]:
    """Decode the reported values per queried key. The list may be truncated, and is empty from an old leader."""
    return _values.decode(note) if note else []


def encode_backup_note(backup: Backup) -> bytes:
    """Return the note that reports a backup. The response is the newest one that the leader knows."""
    return _BACKUP + msgpack.encode(backup)


class ReportedActivity:
    """The reports that this member has received as the leader, and the newest backup that it has heard of."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._expiries: OrderedDict[tuple[bytes, int], float] = OrderedDict()  # The oldest report is first.
        self._values: dict[bytes, dict[int, bytes]] = {}  # By key and member.
        self._bytes = 0
        self.backup = Backup()

    def on_note(self, note: bytes) -> bytes:
        """Handle one of the ACTIVITY_NOTES, and return the response. A malformed note gets an empty one."""
        kind, body = note[:1], note[1:]
        try:
            if kind == _QUERY:
                return self._query(_keys.decode(body))
            if kind == _BACKUP:
                self.record_backup_if_newer(body)
                return msgpack.encode(self.backup)
            self._store(_reports.decode(body))
        except DecodeError, UnicodeDecodeError:
            pass  # An exception in this hook would stop the leader.
        return b""

    def record_backup_if_newer(self, encoded: bytes) -> None:
        """Record a reported backup if it is the newest so far. An empty note has none."""
        if encoded:
            self.backup = max(self.backup, _backups.decode(encoded))

    def _store(self, reports: Iterable[Report]) -> None:
        expires_s = self._clock.monotonic_s() + EXPIRY_S
        for key, member, value in reports:
            self._remove(key, member)
            if value:
                self._expiries[key, member] = expires_s
                self._values.setdefault(key, {})[member] = value
                self._bytes += len(key) + len(value) + _OVERHEAD_BYTES
        self.expire()

    def _query(self, keys: Iterable[bytes]) -> bytes:
        self.expire()
        return next(encode_batches(list(self._values.get(key, {}).values()) for key in keys), b"")

    def _remove(self, key: bytes, member: int) -> None:
        if self._expiries.pop((key, member), None) is not None:
            self._bytes -= len(key) + len(self._values[key].pop(member)) + _OVERHEAD_BYTES
            if not self._values[key]:
                del self._values[key]

    def expire(self) -> None:
        """Drop expired reports, and then the oldest ones while the memory limit is exceeded."""
        expiries, now_s = self._expiries, self._clock.monotonic_s()
        while expiries and (self._bytes > _REPORTED_BYTES_MAX or next(iter(expiries.values())) <= now_s):
            self._remove(*next(iter(expiries)))
