"""Ties the positions that clients keep to the history that has issued them (T-17, ADR-0079).

After a restore, a quorum recovery or a rollback of the disks, the log gives its offsets and ids to other messages.
"""

import struct
from collections.abc import Callable, Mapping
from typing import Final

from sybline import limits
from sybline.conventions.identities import RESUMABLE_KEY
from sybline.membership.configuration import ClusterOrigin
from sybline.service.context import ApiContext
from sybline.service.errors import CallError, call_error
from sybline.state_machine.vhosts.names import QueueKey

_MARK: Final = struct.Struct(">3Q")  # The cluster's UID, a log index, and the id of its term.
_NUMBER_BITS: Final = 40  # Of a stream's number in an incarnation. The cluster's tag has the others.
_TAGS: Final = (1 << 63 - _NUMBER_BITS) - 1
_OWN_AGENTS: Final = ("grpc-python-asyncio/", "sybline-python")


class HistoryMarks:
    """Issues and checks marks, each of which names a log entry of one history."""

    def __init__(self, api_context: ApiContext) -> None:
        self._log, self._machine = api_context.log, api_context.machine

    def issue(self) -> bytes:
        """Return the mark of the last applied entry."""
        machine = self._machine()
        index = machine.applied_index
        return _MARK.pack(self._log.configuration.cluster_uid, index, machine.term_id(index))

    def is_lost(self, mark: bytes) -> bool:
        """Return whether this history lacks the entry of a mark, which may be empty. Catch up with the leader first."""
        if len(mark) != _MARK.size:
            return bool(mark)
        (uid, index, term_id), machine = _MARK.unpack(mark), self._machine()
        fork = self._find_fork(lambda each: each.cluster_uid == uid)
        is_inherited = fork is not None and index <= fork.index
        if not (is_inherited or uid == self._log.configuration.cluster_uid) or index > machine.applied_index:
            return True
        starts = machine.term_starts
        is_forgotten = len(starts) >= limits.TERM_STARTS_MAX and index < starts[0].index
        return not is_forgotten and term_id != machine.term_id(index)

    def is_inherited_offset(self, queue: QueueKey, offset: int, mark: bytes, incarnation: int = 0) -> bool:
        """Return whether the messages before an offset of a lost history are the same in this one.

        A reader that lags has such an offset although its mark is from after the fork. A reader may send no mark.
        """
        machine = self._machine()
        fork = self._find_fork_of_mark(mark) if mark else self._find_fork_of_incarnation(incarnation)
        stream = machine.stream(machine.queue_number(queue))
        if fork is None or stream is None or offset > stream.next_offset:
            return False
        if offset <= stream.first_offset:
            return True
        # A delayed message or a dead letter may have a body from before the fork, and still have entered after it.
        later_ms = (each.now_ms for each in machine.term_starts if each.index > fork.index and each.now_ms)
        fork_ms = fork.now_ms if fork.last_kept_index else next(later_ms, 0)
        calendar = machine.log_time_converter
        last_ms = calendar.wall_to_timer(calendar.wall_ms_at(fork_ms - 1)) + 1  # A term may repeat the last stamp.
        return any(
            (each.position + each.shift) // limits.BATCH_MESSAGES_MAX <= fork.index and each.entered_ms <= last_ms
            for each in stream.read(offset - 1, 1, 0)
        )

    def _find_fork_of_mark(self, mark: bytes) -> ClusterOrigin | None:
        """Return where this history is known to part from that of a lost mark."""
        if len(mark) != _MARK.size:
            return None
        (uid, index, term_id), machine = _MARK.unpack(mark), self._machine()
        if uid != self._log.configuration.cluster_uid:
            fork = self._find_fork(lambda each: each.cluster_uid == uid)
            if fork is None or index > fork.index:
                return fork
        ends = (each.index - 1 for each in machine.term_starts[1:])  # A rollback has cut the term short.
        return next((ClusterOrigin(uid, each) for each in ends if machine.term_id(each) == term_id), None)

    def _find_fork_of_incarnation(self, incarnation: int) -> ClusterOrigin | None:
        """Return where this history parts from that of a foreign incarnation. No tag means before the first fork."""
        tag = incarnation >> _NUMBER_BITS
        return self._find_fork(lambda each: _tag_of(each.cluster_uid) == tag if tag else each.has_own_ids)

    def _find_fork(self, is_wanted: Callable[[ClusterOrigin], bool]) -> ClusterOrigin | None:
        """Return where this history parts from the first wanted origin. A later fork may have lost more of it."""
        origins = self._log.configuration.origins
        found = next((origins[at:] for at, each in enumerate(origins) if is_wanted(each)), ())
        return min(found, key=lambda each: each.index, default=None)

    def check_cursor(self, mark: bytes) -> None:
        """Raise CallError if the mark of a cursor is of a lost history."""
        if self.is_lost(mark):
            raise _history_changed("cursor", "start again without it")

    def encode_incarnation(self, number: int, headers: Mapping[str, str]) -> int:
        """Return a stream's number. After a fork it has a tag of this cluster, for readers that send no mark.

        Other clients may compare it, so only one that looks like ours gets the tag.
        """
        return self._tag << _NUMBER_BITS | number if _may_be_our_client(headers) and self.find_forks() else number

    def is_foreign(self, incarnation: int, headers: Mapping[str, str]) -> bool:
        """Return whether another cluster has issued an incarnation, which may be 0."""
        if tag := incarnation >> _NUMBER_BITS:
            return tag != self._tag
        return bool(incarnation and _may_be_our_client(headers) and self.find_forks())  # This one would have tagged it.

    def may_have_lost_offset(self, headers: Mapping[str, str]) -> bool:
        """Return whether a reconnect beyond the end shows a lost history. Other clients may repeat their own start."""
        return _may_be_our_client(headers) or bool(self._log.configuration.origins)

    def find_forks(self) -> list[tuple[int, int]]:
        """Return the last index before each history that has its own ids, and its UID, oldest first."""
        configuration = self._log.configuration
        if not (origins := configuration.origins):
            return []
        uids = [*(each.cluster_uid for each in origins[1:]), configuration.cluster_uid]
        forks = zip(origins, uids, strict=True)
        return [(each.last_kept_index or each.index, uid) for each, uid in forks if each.has_own_ids]

    @property
    def _tag(self) -> int:
        return _tag_of(self._log.configuration.cluster_uid)


def stream_number_of(incarnation: int) -> int:
    """Return an incarnation without its tag."""
    return incarnation % (1 << _NUMBER_BITS)


def _may_be_our_client(headers: Mapping[str, str]) -> bool:
    return headers.get(RESUMABLE_KEY) == "true" and headers.get("user-agent", "").startswith(_OWN_AGENTS)


def _tag_of(cluster_uid: int) -> int:
    return cluster_uid % _TAGS + 1


def offset_of_lost_history() -> CallError:
    """Return the error for a reader that cannot continue."""
    return _history_changed("reader's offset", "start a new reader, at the first message or at a time")


def _history_changed(what: str, advice: str) -> CallError:
    text = f"the {what} is from before a restore, a quorum recovery or a rollback of the cluster; {advice}"
    return call_error("FAILED_PRECONDITION", text, reason="HISTORY_CHANGED")
