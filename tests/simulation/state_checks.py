"""The product's comparison of states, in every run with the state machine: no false alarm, and a divergence heals.

Its messages have delays of their own and overtake each other. They draw no random number of the run, so they change a
run only if a member is fenced.
"""

import random

from sybline import limits
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.counters import Counters
from sybline.replication.raft.messages import decode
from sybline.replication.state_check import StateCheck
from tests.simulation.history import History
from tests.simulation.host import Host
from tests.simulation.violation import Violation
from tests.simulation.wire import Wire

FLIPPED_BIT = 1 << 40  # Of a counter that no reply depends on.
ROUND_S = limits.STATE_CHECK_S / 4
DELAYS_S = (0.0001, 0.001, 0.001, 0.01, 0.4)


class WatchedStateCheck(Wire):
    """One process's `StateCheck`, and its wire."""

    def __init__(
        self, host: Host, state: MachineState, history: History, peers: dict[int, "WatchedStateCheck"]
    ) -> None:
        super().__init__(host)
        self._state, self._totals, self._peers = state, history.totals, peers
        self._life, self._rng = host.life, random.Random(f"{host.member} {host.events.now_s}")
        self._counters = Counters()
        self._due_s = 0.0
        assert host.node is not None
        self.check = StateCheck(node=host.node, state=state, wire=self, counters=self._counters, changed=self._changed)
        peers[host.member] = self

    def corrupt(self) -> None:
        """Flip a bit in the state, at one member of a run."""
        if not self._totals["corrupted states"]:
            self._totals["corrupted states"] += 1
            self._state.machine._state.deleted_messages ^= FLIPPED_BIT

    @property
    def is_corrupt(self) -> bool:
        return self._state.machine.deleted_messages >= FLIPPED_BIT

    def begin_iteration(self, now_s: float) -> None:
        if now_s >= self._due_s:
            self._due_s = now_s + ROUND_S
            self.check.step(now_s)
        self._totals["state checks"] += self._counters.state_checks
        self._counters.state_checks = 0
        if self.check._has_failed or (self.check._is_reported and not self._totals["corrupted states"]):
            raise Violation("false alarm", f"member {self._host.member}")

    def _changed(self) -> None:
        self._totals["fenced" if self.check.is_fenced else "states replaced"] += 1
        if self.check.is_fenced != self.is_corrupt:
            raise Violation("wrong verdict", f"member {self._host.member}, fenced: {self.check.is_fenced}")

    def send(self, peer: int, kind: int, *parts: bytes) -> bool:
        if not self.is_connected(peer):
            return False
        target, message = self._peers[peer], decode(kind, b"".join(parts))

        def arrive() -> None:
            if target._life == target._host.life and not target._host.is_paused:
                target._host.act(lambda: target.check.receive(self._host.member, message))

        self._host.events.after(self._rng.choice(DELAYS_S), arrive)
        return True
