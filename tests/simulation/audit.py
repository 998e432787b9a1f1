"""The check of the product's state once the cluster has settled: against itself, the other members and the replies."""

import traceback

from sybline.state_machine.commands import (
    AddBinding,
    DeclareExchange,
    RenewSubscriptions,
    SetClock,
    Subscribe,
    Tick,
    Unsubscribe,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Rejected
from tests.simulation.history import History
from tests.simulation.promises import Promises
from tests.simulation.streams import Messages
from tests.simulation.violation import Violation
from tests.support.replicas import check_live_bodies

# The commands that a run counts, unless they are rejected.
COUNTED: dict[type, str] = {
    kind: kind.__name__
    for kind in (DeclareExchange, AddBinding, SetClock, Subscribe, Unsubscribe, RenewSubscriptions, Tick)
}


class Audit:
    """Reads the log once, although it is asked for each member, and again after the last power loss."""

    def __init__(self, history: History, plain_queue: str, *, has_features: bool) -> None:
        """`has_features`: the clients are those of `features.py`, whose topology `Promises` knows."""
        self._history = history
        self._plain_queue = plain_queue
        self._messages = Messages(plain_queue)
        self._promises = Promises(history.totals) if has_features else None
        self._checked_index = 0

    def check(self, member: int, index: int, machine: StateMachine) -> None:
        """Raise a Violation unless the state of a member, as of this index, is what the replies add up to."""
        try:
            machine.check_invariants()
            self._history.same_state(member, index, machine.dump())
            if index > self._checked_index:  # Otherwise an equal state has passed.
                check_live_bodies(machine)
                self._check_replies(index, machine)
        except AssertionError as error:
            raise Violation("state", "".join(traceback.format_exception(error))) from error

    def _check_replies(self, index: int, machine: StateMachine) -> None:
        for applied in self._history.carried_out(self._checked_index):
            self._messages.apply(applied)
            if self._promises is not None:
                self._promises.apply(applied)
            if type(applied.command) in COUNTED and not isinstance(applied.reply, Rejected):
                self._history.totals[COUNTED[type(applied.command)]] += 1
        self._checked_index = index
        if self._promises is not None:
            self._promises.check_contents(machine)
        stats, expected = machine.queue(self._plain_queue), self._messages.ready_and_leased()
        if stats is not None and (stats.ready, stats.leased) != expected:
            raise Violation("queue", f"{stats} differs from {expected}, which the replies add up to")
