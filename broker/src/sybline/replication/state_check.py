"""Detects state machine divergence by comparing hashes with the other members, and fences this member (ADR-0036).

Each round covers one slice (a small part) of the state. The leader chooses the slice and a log index. Each member
hashes that slice when it has applied exactly that index and sends the digest to all others. If a majority agrees on a
different digest, the member fences itself: it rejects clients until a snapshot has replaced its state. Without such
a majority the state is disputed: no snapshot copies or replaces it, until more members or a person decide (ADR-0046).
"""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from importlib.metadata import version
from typing import Final

import msgspec
import structlog
from zlib_ng.zlib_ng import crc32

from sybline import limits
from sybline.errors import DataDamaged
from sybline.membership.problems import HealthProblem
from sybline.replication.calls.leader_route import PeerSender, send_message
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.counters import Counters
from sybline.replication.raft.messages import DigestReport, DigestRequest
from sybline.replication.raft.node import RaftNode
from sybline.replication.witnesses import Confirmation, independent_witnesses
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.slices import Cursor, StateSlice
from sybline.storage.errors import CorruptData
from sybline.storage.state_evidence import Dispute

log = structlog.get_logger(__name__)

# Programs with another number may encode an equal state differently.
RELEASE: Final = crc32(f"{version('sybline')} {versions.KNOWN} {msgspec.__version__}".encode())
# A large slice takes milliseconds, so a busy cluster waits this many intervals after one.
BUSY_INTERVALS: Final = 10
BUSY_ENTRIES: Final = 20  # per interval
LARGE_SLICE_BYTES: Final = 16 * limits.KIB
_MANUAL: Final = "docs/operations/damaged-data.md"


@dataclass(slots=True)
class _Round:
    """One round of state comparison, for which this member has computed its digest."""

    request: DigestRequest
    state_slice: StateSlice
    digests: dict[int, bytes] = field(default_factory=dict)  # by member
    disputed: Cursor | None = None  # a slice that one of them wants compared again

    @property
    def is_unanimous(self) -> bool:
        return len(set(self.digests.values())) == 1


class StateCheck:
    """Compares digests of this member's replicated state with those of its peers."""

    def __init__(
        self,
        *,
        node: RaftNode,
        state: MachineState,
        wire: PeerSender,
        counters: Counters,
        changed: Callable[[], None],
    ) -> None:
        """`changed` is called when `is_fenced` changes, but not for the value restored at startup."""
        self._node = node
        self._state = state
        self._wire = wire
        self._counters = counters
        self._changed = changed
        self._evidence = node.journal.divergence_evidence_store()
        self._newest = (0, 0)  # the term and the number of the newest round
        self._round: _Round | None = None
        self._reports: dict[int, DigestReport] = {}  # the latest of each peer; it may arrive before its request
        # Members that restart often must not check the same windows each time.
        self._cursor = Cursor(node.journal.last)
        self._is_reported = False  # the current series of mismatches
        self._has_failed = False
        self._intervals = 0  # since this leader began its last round
        self.due_s = node.now_s() + limits.STATE_CHECK_S
        self._copy_of = self._evidence.copied_members()
        self._confirmation = Confirmation()
        self._dispute = self._saved_dispute = self._load_dispute()
        node.is_state_disputed = self.is_disputed
        self.is_fenced = self._evidence.is_marked_diverged
        if self.is_fenced:
            self._set_dispute(None)
            node.request_full_snapshot("the state had diverged before the start", is_state_diverged=True)

    @property
    def is_disputed(self) -> bool:
        """Return whether this member's state differs from another one's, and no majority shares it."""
        return self._dispute is not None

    # --- rounds ---
    def step(self, now_s: float) -> None:
        """Begin a comparison round if this member is the leader. Call this at `due_s`."""
        node = self._node
        self.due_s = now_s + limits.STATE_CHECK_S
        if self._dispute is not None:
            self._review_dispute(self._dispute)
        if self.is_fenced and node.voters == {node.member}:
            log.warning("diverged_state_kept", reason="this member is the only voter", documentation=_MANUAL)
            node.wants_snapshot = node.is_state_diverged = False
            self._clear_divergence()
        if node.is_ready_leader and node.others and not self.is_fenced:
            self._intervals += 1
            if self._should_pause():
                return
            self._intervals = 0
            self._end_round()
            cursor = self._disputed_cursor or self._cursor
            request = DigestRequest(node.term, self._newest[1] + 1, node.journal.last, *cursor)
            self._broadcast(request)
            self._schedule_digest(request)

    def _should_pause(self) -> bool:
        last = self._round
        if last is None or not last.is_unanimous or self._intervals >= BUSY_INTERVALS:
            return False
        is_busy = self._node.journal.last - last.request.index >= BUSY_ENTRIES * self._intervals
        return is_busy and sum(map(len, last.state_slice.parts)) >= LARGE_SLICE_BYTES

    def receive(self, peer: int, message: DigestRequest | DigestReport) -> None:
        """Handle a peer's message."""
        if isinstance(message, DigestReport):
            self._reports = {each: report for each, report in self._reports.items() if each in self._node.others}
            self._reports[peer] = message
            self._compare_digests()
        elif (message.term, message.number) > self._newest:
            self._end_round()
            self._schedule_digest(message)

    def on_snapshot_installed(self) -> None:
        """Forget the digest of the state that a snapshot has replaced."""
        self._round = None
        self._copy_of, self._confirmation = self._evidence.copied_members(), Confirmation()
        if self.is_fenced and not self._node.is_state_diverged:
            log.info("diverged_state_replaced", index=self._node.applied_index)
            self._clear_divergence()

    def _schedule_digest(self, request: DigestRequest) -> None:
        self._newest = request.term, request.number
        self._node.applier.call_at_index(request.index, lambda: self._broadcast_digest(request))

    def _broadcast_digest(self, request: DigestRequest) -> None:
        node = self._node
        if self.is_fenced or not node.journal.has_entry(request.index, request.term):
            return
        start = _cursor_of(request)
        if (state_slice := self._read_state_slice(start)) is None:
            self._cursor = Cursor(start.turn, start.owner + 1)
            return
        digest = hashlib.sha256(b"".join(state_slice.parts)).digest()
        self._round = _Round(request, state_slice, {node.member: digest})
        report = request.term, request.number, request.index, RELEASE, digest
        self._broadcast(DigestReport(*report, self._copy_of, self._disputed_cursor))
        self._compare_digests()

    def _read_state_slice(self, start: Cursor) -> StateSlice | None:
        try:
            return self._state.machine.read_digest_slice(start)
        except DataDamaged:
            return None  # An index page is damaged, which its repair reports.
        except Exception:  # the digest edge: a bug in this read would stop all members at once
            if not self._has_failed:
                log.exception("state_check_failed", cursor=list(start))
            self._has_failed = True
            return None

    def _broadcast(self, message: DigestRequest | DigestReport) -> None:
        for peer in self._node.others:
            send_message(self._wire, peer, message)

    def _end_round(self) -> None:
        """Finish a comparison round, and report any mismatch. A differing slice is rechecked until it matches."""
        ended, self._round = self._round, None
        if ended is None:
            return
        start = _cursor_of(ended.request)
        self._cursor = ended.state_slice.following if ended.is_unanimous else start
        if ended.disputed is not None and ended.disputed != start:
            self._cursor = ended.disputed
        if len(ended.digests) == 1:
            return
        self._counters.state_checks += 1
        self._update_dispute(ended)
        if self._copy_of and ended.is_unanimous and ended.digests.keys() >= self._node.voters:
            self._confirm(start, ended.state_slice)
        if not (ended.is_unanimous or self._is_reported):
            log.warning("state_mismatch", **self._dump_mismatching_state(ended))
        self._is_reported = not ended.is_unanimous

    def _confirm(self, start: Cursor, agreed: StateSlice) -> None:
        if self._confirmation.add(start, agreed):
            self._copy_of = ()
            self._evidence.clear_copy_marks()  # On the loop, so that it cannot remove the mark of a later snapshot.

    # --- disputes ---
    @property
    def _disputed_cursor(self) -> Cursor | None:
        return Cursor(*self._dispute.cursor) if self._dispute else None

    def _load_dispute(self) -> Dispute | None:
        if not self._evidence.is_marked_disputed:
            return None
        try:
            return self._evidence.load_dispute()
        except CorruptData as error:
            log.warning("dispute_unreadable", reason=error.reason, documentation=_MANUAL)
            return Dispute(self._node.others, tuple(Cursor(0)))

    def _update_dispute(self, ended: _Round) -> None:
        """Begin or end a dispute. Agreement on another slice does not end one."""
        own, start = ended.digests[self._node.member], _cursor_of(ended.request)
        opponents = {member for member, digest in ended.digests.items() if digest != own}
        is_upheld = self._majority_digest(ended) == own
        if self._dispute is None or start == self._disputed_cursor:
            absent = set(self._dispute.opponents if self._dispute else ()) - ended.digests.keys()
            self._set_opponents(set() if is_upheld else opponents | absent, start)
        elif not is_upheld:
            self._set_opponents(opponents.union(self._dispute.opponents), self._dispute.cursor)

    def _review_dispute(self, dispute: Dispute) -> None:
        """Drop the opponents that were removed or have given up their state, and look for a person's decision."""
        node, is_saved = self._node, self._saved_dispute == dispute
        marks: list[bool] = []
        remaining = (each for each in dispute.opponents if each in node.others)
        self._set_opponents(
            {each for each in remaining if HealthProblem.DIVERGED not in node.health.report_of(each).problems},
            dispute.cursor,
        )

        def read_marks() -> None:
            marks.extend((self._evidence.is_marked_diverged, self._evidence.is_marked_disputed))

        def follow_decision() -> None:
            is_wrong, is_undecided = marks
            if self._dispute == dispute and (is_wrong or (is_saved and not is_undecided)):
                log.warning("dispute_decided", own_state="discarded" if is_wrong else "kept")
                self._set_dispute(None)
                if is_wrong:
                    self._await_snapshot("a person has marked the state as diverged")

        node.run_in_file_thread(read_marks, follow_decision)

    def _set_opponents(self, opponents: set[int], cursor: tuple[int, ...]) -> None:
        self._set_dispute(Dispute(tuple(sorted(opponents)), tuple(cursor)) if opponents else None)

    def _set_dispute(self, dispute: Dispute | None) -> None:
        if dispute != self._dispute:
            self._dispute, self._saved_dispute = dispute, None
            self._node.is_state_disputed = self.is_disputed
            self._write_divergence_file(partial(self._save_dispute, dispute))

    def _save_dispute(self, dispute: Dispute | None) -> None:
        self._evidence.save_dispute(dispute)
        self._saved_dispute = dispute

    # --- the verdict ---
    def _compare_digests(self) -> None:
        current = self._round
        if current is None:
            return
        request = current.request
        for peer, report in self._reports.items():
            if (report.term, report.number, report.index) == (request.term, request.number, request.index):
                current.digests[peer] = report.digest
                current.disputed = current.disputed if report.disputed is None else Cursor(*report.disputed)
        if self._majority_digest(current) not in (None, current.digests[self._node.member]) and self._may_fence():
            self._fence(current)

    def _majority_digest(self, current: _Round) -> bytes | None:
        node = self._node
        copy_of = {node.member: self._copy_of, **{peer: report.copy_of for peer, report in self._reports.items()}}
        for digest in current.digests.values():
            voters = (member for member, each in current.digests.items() if each == digest and member in node.voters)
            if node.is_quorum(independent_witnesses(voters, copy_of)):
                return digest
        return None

    def _may_fence(self) -> bool:
        is_one_release = all(report.release == RELEASE for report in self._reports.values())
        is_serving = self._state.machine.version >= versions.FLOOR
        return is_one_release and is_serving and self._node.is_configuration_committed

    def _fence(self, lost: _Round) -> None:
        self._write_divergence_file(self._evidence.mark_diverged)
        log.error("state_diverged", **self._dump_mismatching_state(lost))
        self._set_dispute(None)
        self._await_snapshot("the state differs from that of the majority")

    def _await_snapshot(self, reason: str) -> None:
        self._round, self.is_fenced = None, True
        self._counters.state_divergences += 1
        self._node.request_full_snapshot(reason, is_state_diverged=True)
        self._changed()

    def _clear_divergence(self) -> None:
        self.is_fenced = False
        self._write_divergence_file(self._evidence.clear_diverged_mark)
        self._changed()

    # --- evidence ---
    def _dump_mismatching_state(self, ended: _Round) -> dict[str, object]:
        """Save the mismatching state slice to a file for debugging, and return fields for the log message."""
        index, parts = ended.request.index, ended.state_slice.parts
        digests = {str(member): digest.hex()[:16] for member, digest in sorted(ended.digests.items())}
        head = f"member {self._node.member}, index {index}, digests {digests}"
        self._write_divergence_file(
            lambda: self._evidence.save(index, [head, *(repr(msgspec.msgpack.decode(each)) for each in parts)])
        )
        path = str(self._evidence.path_of(index))
        return {"index": index, "digests": digests, "evidence": path, "documentation": _MANUAL}

    def _write_divergence_file(self, write: Callable[[], None]) -> None:
        def run() -> None:
            try:
                write()
            except (OSError, msgspec.DecodeError) as error:  # Members of the majority write too, and must not stop.
                log.warning("state_evidence_not_written", error=str(error))

        self._node.run_in_file_thread(run, lambda: None)


def _cursor_of(request: DigestRequest) -> Cursor:
    return Cursor(request.turn, request.owner, request.rows, request.part)
