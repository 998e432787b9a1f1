"""Log time (L-8): the clock with which the leader timestamps entries, and schedules Tick commands for timeouts.

Log time never goes back, and a change of the wall clock does not affect it. Only the first stamp in the life of a
cluster comes from the wall clock. A follower estimates log time: the newest stamp that it has applied, plus the time
since then by its own monotonic clock. The estimate is always behind the leader's clock, because the follower applies an
entry after the leader has stamped it. A new leader continues from its estimate. Log time therefore never jumps ahead at
a failover, and no lease expires early.
"""

from sybline.clock import Clock
from sybline.replication.calls.machine_state import MachineState

TICK_INTERVAL_S = 0.02  # at most 50 Ticks a second; each one expires a limited number of leases and sessions
TICK_POLL_S = 0.25  # how often an idle leader checks
TICK_LOST_S = 2.0  # a Tick that is not applied after this time is proposed again

Milliseconds = int


class LogTime:
    """This member's estimate of log time, in milliseconds."""

    __slots__ = ("_base_ms", "_clock", "_since_s")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._base_ms = 0  # 0 before the first stamp
        self._since_s = 0.0

    def resync(self, stamped_ms: Milliseconds) -> None:
        """Resynchronize log time to the timestamp of a just-applied entry, even if it is behind the estimate.

        A leader must not call this: it applies entries some time after timestamping them, so its clock would run slow.
        """
        self._set_base_time(stamped_ms)

    def now_ms(self) -> Milliseconds:
        """Return the estimated log time, or 0 if no entry has been timestamped yet."""
        return self._base_ms and self._base_ms + int((self._clock.monotonic_s() - self._since_s) * 1000)

    def stamp_ms(self) -> Milliseconds:
        """Return the time for the next entry. A cluster's first timestamp comes from the wall clock."""
        if not self._base_ms:
            self._set_base_time(max(1, self._clock.wall_ms()))
        return self.now_ms()

    def _set_base_time(self, base_ms: Milliseconds) -> None:
        self._base_ms = base_ms
        self._since_s = self._clock.monotonic_s()


class TickSource:
    """Schedules the leader's Tick commands, which process timeouts: only when one is due, and rate-limited."""

    __slots__ = ("_is_in_flight", "_state", "next_check_s")

    def __init__(self, state: MachineState) -> None:
        self._state = state
        self._is_in_flight = False
        self.next_check_s = 0.0  # when to ask `is_due` again (monotonic seconds)

    def on_tick_done(self, now_s: float) -> None:
        """Record that a Tick was applied or rejected.

        Check again soon, because one Tick may not handle everything due.
        """
        self._is_in_flight = False
        self.next_check_s = now_s + TICK_INTERVAL_S

    def on_applied(self, now_s: float) -> None:
        """Schedule a check, because applied entries may have added an earlier deadline.

        At most one check runs per TICK_INTERVAL_S.
        """
        if not self._is_in_flight and self.next_check_s > now_s + TICK_INTERVAL_S:
            self.next_check_s = now_s + TICK_INTERVAL_S

    def reset(self) -> None:
        """After a leader change, stop waiting for the pending Tick, and check for due timeouts immediately."""
        self._is_in_flight = False
        self.next_check_s = 0.0

    def is_due(self, now_s: float, log_now_ms: Milliseconds) -> bool:
        """Return whether to propose a Tick now. Leader only."""
        if now_s < self.next_check_s:
            return False
        due_ms = self._state.machine.next_due_ms()
        if due_ms is None or due_ms > log_now_ms:
            wait_s = TICK_POLL_S if due_ms is None else (due_ms - log_now_ms) / 1000
            self._is_in_flight = False
            self.next_check_s = now_s + min(TICK_POLL_S, wait_s)
            return False
        self._is_in_flight = True
        self.next_check_s = now_s + TICK_LOST_S  # unless the Tick is applied before
        return True
