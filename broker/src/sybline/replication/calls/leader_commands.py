"""The commands that the leader proposes by itself: `Tick`, `RaiseVersion` and `SetClock`. No caller waits for them.

`Tick` processes timeouts, and `RaiseVersion` upgrades the state version. `SetClock` keeps the state machine's wall
clock slightly behind the leader's (L-10). A forward correction makes already delayed messages due earlier, so the
leader proposes it before it timestamps further commands.
"""

import secrets
from collections.abc import Callable
from typing import Final

import structlog

from sybline.clock import Clock
from sybline.replication.calls.codec import encode_request
from sybline.replication.calls.log_time import LogTime, TickSource
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.calls.peer_clocks import PeerClocks, is_skew_tolerable
from sybline.replication.counters import Counters
from sybline.replication.raft.messages import ProposalRejection
from sybline.replication.raft.node import RaftNode
from sybline.state_machine.commands import AnyCommand, RaiseVersion, SetClock, Tick
from sybline.state_machine.versions import FLOOR

log = structlog.get_logger(__name__)

LEADER_ORIGIN: Final = 0  # These commands are not deduplicated.

CLOCK_LAG_MS: Final = 8  # A correction puts the state's clock this far behind the leader's, so that nothing is early.
CLOCK_DRIFT_MS_MAX: Final = 6  # The state's clock may drift this far from there. It must be less than CLOCK_LAG_MS.
_ROUNDING_MS: Final = 1  # Two readings of the same offset differ by this much.
_READINGS_MAX: Final = 3


class LeaderCommands:
    """Proposes `Tick`, `RaiseVersion` and `SetClock` to the Raft node when they are due."""

    def __init__(
        self,
        *,
        node: RaftNode,
        state: MachineState,
        clock: Clock,
        log_time: LogTime,
        peer_clocks: PeerClocks,
        version_to_raise: Callable[[float], int | None],
        counters: Counters,
    ) -> None:
        """`version_to_raise(now_s)` returns the state version to upgrade to, or None if no upgrade is due."""
        self._node = node
        self._state = state
        self._clock = clock
        self._log_time = log_time
        self._peer_clocks = peer_clocks
        self._version_to_raise = version_to_raise
        self._counters = counters
        self._nonce = secrets.randbits(63)  # It takes the place of their sequence, for `TermStart`.
        self.ticks = TickSource(state)
        self._agreed_term = 0  # that of the last comparison, if the clocks agreed
        self._term = 0  # the term that the next four belong to
        self._version = 0  # of the last RaiseVersion on its way into the log; 0 if there is none
        self._offset_ms: int | None = None  # of the last SetClock on its way into the log
        self._tolerance_ms = _ROUNDING_MS
        self._has_warned = False

    def propose_due_commands(self, now_s: float) -> None:
        """Propose the commands that are due. A ready leader calls this to check for timeouts and upgrades."""
        self.correct_clock()
        if self.ticks.is_due(now_s, self._log_time.now_ms()):
            self._counters.ticks_proposed += 1
            self._propose(Tick(), self._on_tick_rejected)
        if (version := self._version_to_raise(now_s)) is not None:
            self._version = version
            self._propose(RaiseVersion(version), self._forget_pending_proposals)
            self.correct_clock()

    def correct_clock(self) -> None:
        """Propose `SetClock` if the replicated clock has drifted and a majority agrees with the leader's wall clock."""
        node, machine = self._node, self._state.machine
        current_ms = machine.log_time_converter.offset_ms if self._offset_ms is None else self._offset_ms
        if node.term == self._agreed_term and current_ms is not None:  # The usual case needs no exact reading.
            drift_ms = self._clock.wall_ms() - self._log_time.now_ms() - CLOCK_LAG_MS - current_ms
            if abs(drift_ms) <= CLOCK_DRIFT_MS_MAX:
                return
        self._agreed_term = 0
        self._compare_clocks()

    def _compare_clocks(self) -> None:
        node, machine = self._node, self._state.machine
        if not node.is_ready_leader:
            return
        if node.term != self._term:
            # Each leader change loses a little log time. If that were tolerated, a later correction would make up for
            # several of them at once, and shorten the delays that began in between.
            self._term, self._tolerance_ms, self._has_warned = node.term, _ROUNDING_MS, False
            self._forget_pending_proposals()
        if max(machine.version, self._version) < FLOOR:  # The correction follows the entry that raises the version.
            return
        current_ms = machine.log_time_converter.offset_ms if self._offset_ms is None else self._offset_ms
        wanted_ms = self._measure_offset_ms()
        if current_ms is not None and abs(wanted_ms - current_ms) <= self._tolerance_ms:
            self._tolerance_ms, self._has_warned, self._agreed_term = CLOCK_DRIFT_MS_MAX, False, node.term
        elif self._majority_agrees_with_clock():
            self._set_clock(wanted_ms, by_ms=wanted_ms - (current_ms or 0))

    def _measure_offset_ms(self) -> int:
        """Return the offset for `SetClock`: the wall clock minus the current log timestamp minus CLOCK_LAG_MS."""
        for _ in range(_READINGS_MAX):  # The thread may be paused between two clocks.
            before_ms, wall_ms, after_ms = self._log_time.stamp_ms(), self._clock.wall_ms(), self._log_time.stamp_ms()
            if before_ms == after_ms:
                break
        return wall_ms - after_ms - CLOCK_LAG_MS

    def _majority_agrees_with_clock(self) -> bool:
        """Return whether a majority of the voters agrees with the local wall clock. If not, warn once about skew."""
        node, skews_ms = self._node, self._peer_clocks.skews_ms()
        if node.is_quorum([node.member, *(peer for peer, skew_ms in skews_ms.items() if is_skew_tolerable(skew_ms))]):
            return True
        skewed = {str(peer): skew_ms for peer, skew_ms in sorted(skews_ms.items()) if not is_skew_tolerable(skew_ms)}
        if skewed and not self._has_warned:
            self._has_warned = True
            log.warning(
                "clock_not_corrected",
                reason="no majority of the voters agrees with the wall clock of this leader",
                ahead_ms_by_member=skewed,
                documentation="docs/operations/clocks.md",
            )
        return False

    def _set_clock(self, offset_ms: int, *, by_ms: int) -> None:
        self._offset_ms = offset_ms
        # A correction applies to every event with its stamp. After a restart, the last entry could have that too,
        # and its dead letters would then seem to have failed after the downtime.
        self._propose(SetClock(offset_ms), self._forget_pending_proposals, not_before_ms=self._state.machine.now_ms + 1)
        if self._offset_ms is not None:  # otherwise it was rejected, and the next call tries again
            self._tolerance_ms, self._has_warned = CLOCK_DRIFT_MS_MAX, False
            log.info("clock_corrected", by_ms=by_ms)

    def _forget_pending_proposals(self, _obstacle: ProposalRejection | None = None) -> None:
        """Clear the proposed state version and clock offset, which may never commit, so they can be proposed again."""
        self._version, self._offset_ms = 0, None

    def _on_tick_rejected(self, obstacle: ProposalRejection) -> None:
        if obstacle is ProposalRejection.NOT_LEADING:  # This passes quickly, unlike a full disk.
            self.ticks.on_tick_done(self._clock.monotonic_s())

    def _propose(
        self, command: AnyCommand, rejected: Callable[[ProposalRejection], None], not_before_ms: int = 0
    ) -> None:
        stamp_ms = max(self._log_time.stamp_ms(), not_before_ms)
        self._node.propose(encode_request(LEADER_ORIGIN, self._nonce, 0, command, stamp_ms), rejected)
