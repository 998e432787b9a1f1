"""One state machine and a log for it, without the comparisons of `Replicas`, for states of any size."""

from collections.abc import Callable

from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.replies import AnyReply, Rejected
from tests.support.replicas import START_MS, Replicas


class PlainLog(Replicas):
    """`run` applies each entry, together with the leader's check for the next tick. A measurement replaces it."""

    def __init__(self, *, version: int = versions.KNOWN) -> None:
        self.machine = StateMachine()
        self.index, self.now_ms = 0, START_MS
        self.run: Callable[[c.AnyCommand, Callable[[], AnyReply]], AnyReply] = lambda _, step: step()
        self._begin(version)

    def apply(self, command: c.AnyCommand, **_: int) -> AnyReply:
        """Apply a command that must not be rejected."""
        self.index += 1

        def step() -> AnyReply:
            reply = self.machine.apply(Meta(self.index, 1, self.now_ms, 0, 0, 0), command)
            self.machine.next_due_ms()
            return reply

        reply = self.run(command, step)
        assert not isinstance(reply, Rejected), (type(command).__name__, reply)
        return reply
