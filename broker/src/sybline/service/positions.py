"""Ties the positions that clients keep to the history that has issued them (T-17, ADR-0079).

After a restore, a quorum recovery or a rollback of the disks, the log gives its offsets and ids to other messages.
"""

import struct
from typing import Final

from sybline import limits
from sybline.membership.configuration import ClusterOrigin
from sybline.service.context import ApiContext
from sybline.service.errors import CallError, call_error
from sybline.state_machine import versions
from sybline.state_machine.vhosts.names import QueueKey

_MARK: Final = struct.Struct(">3Q")  # The cluster's UID, a log index, and the id of its term.
_NUMBER_BITS: Final = 40  # Of a stream's number in an incarnation. The cluster's tag has the others.
_TAGS: Final = (1 << 63 - _NUMBER_BITS) - 1


class HistoryMarks:
    """Issues and checks marks, each of which names a log entry of one history."""

    def __init__(self, api_context: ApiContext) -> None:
        self._log, self._machine = api_context.log, api_context.machine

    def issue(self) -> bytes:
        """Return the mark of the last applied entry, or b"" while some member could not read it."""
        if (machine := self._machine()).version < versions.HISTORY_MARKS:
            return b""
        index = machine.applied_index
        return _MARK.pack(self._log.configuration.cluster_uid, index, machine.term_id(index))

    def is_lost(self, mark: bytes) -> bool:
        """Return whether this history lacks the entry of a mark, which may be empty. Catch up with the leader first."""
        if len(mark) != _MARK.size:
            return bool(mark)
        (uid, index, term_id), machine = _MARK.unpack(mark), self._machine()
        origin = self._find_intact_origin()
        is_inherited = origin is not None and uid == origin.cluster_uid and index <= origin.index
        if not (is_inherited or uid == self._log.configuration.cluster_uid) or index > machine.applied_index:
            return True
        starts = machine.term_starts
        is_forgotten = len(starts) >= limits.TERM_STARTS_MAX and index < starts[0].index
        return not is_forgotten and term_id != machine.term_id(index)

    def is_inherited_offset(self, queue: QueueKey, offset: int, mark: bytes, incarnation: int = 0) -> bool:
        """Return whether the messages before an offset of a lost history are the same in this one.

        A reader that lags has such an offset although its mark is from after the fork. Released readers have no mark.
        """
        machine, shared = self._machine(), self._find_last_shared_index(mark, incarnation)
        stream = machine.stream(machine.queue_number(queue))
        if not shared or stream is None or offset > stream.next_offset:
            return False
        if offset <= stream.first_offset:
            return True
        # A delayed message or a dead letter may have a body from before the fork, and still have entered after it.
        fork_ms = next((each.now_ms for each in machine.term_starts if each.index > shared and each.now_ms), 0)
        calendar = machine.log_time_converter
        last_ms = calendar.wall_to_timer(calendar.wall_ms_at(fork_ms - 1)) + 1  # A term may repeat the last stamp.
        return any(
            (each.position + each.shift) // limits.BATCH_MESSAGES_MAX <= shared and each.entered_ms <= last_ms
            for each in stream.read(offset - 1, 1, 0)
        )

    def _find_last_shared_index(self, mark: bytes, incarnation: int) -> int:
        """Return the last entry that this history is known to share with a lost one, or 0."""
        machine, origin = self._machine(), self._find_intact_origin()
        if len(mark) != _MARK.size:
            has_origins_tag = origin is not None and incarnation >> _NUMBER_BITS == _tag_of(origin.cluster_uid)
            return origin.index if origin and has_origins_tag and not mark else 0
        uid, _, term_id = _MARK.unpack(mark)
        if uid != self._log.configuration.cluster_uid:
            return origin.index if origin and uid == origin.cluster_uid else 0
        ends = (each.index - 1 for each in machine.term_starts[1:])  # A rollback has cut the term short.
        return next((each for each in ends if machine.term_id(each) == term_id), 0)

    def _find_intact_origin(self) -> ClusterOrigin | None:
        origin = self._log.configuration.origin
        return None if origin is None or origin.is_merged else origin

    def check_cursor(self, mark: bytes) -> None:
        """Raise CallError if the mark of a cursor is of a lost history."""
        if self.is_lost(mark):
            raise _history_changed("cursor", "start again without it")

    def encode_incarnation(self, number: int) -> int:
        """Return a stream's number with a tag of this cluster. It protects the clients that know no marks."""
        if self._machine().version < versions.HISTORY_MARKS:
            return number
        return self._tag << _NUMBER_BITS | number

    def decode_incarnation(self, incarnation: int) -> tuple[int, bool]:
        """Return the stream's number, and whether another cluster has issued the incarnation."""
        tag, number = divmod(incarnation, 1 << _NUMBER_BITS)
        return number, tag not in (0, self._tag)

    def find_fork(self) -> tuple[int, int] | None:
        """Return the last index that a restored or recovered cluster shares with its origin, and its own UID."""
        configuration = self._log.configuration
        if (origin := configuration.origin) is None or not origin.has_own_ids:
            return None
        return (origin.index, configuration.cluster_uid) if self._machine().version >= versions.HISTORY_MARKS else None

    @property
    def _tag(self) -> int:
        return _tag_of(self._log.configuration.cluster_uid)


def _tag_of(cluster_uid: int) -> int:
    return cluster_uid % _TAGS + 1


def offset_of_lost_history() -> CallError:
    """Return the error for a reader that cannot continue."""
    return _history_changed("reader's offset", "start a new reader, at the first message or at a time")


def _history_changed(what: str, advice: str) -> CallError:
    text = f"the {what} is from before a restore, a quorum recovery or a rollback of the cluster; {advice}"
    return call_error("FAILED_PRECONDITION", text, reason="HISTORY_CHANGED")
