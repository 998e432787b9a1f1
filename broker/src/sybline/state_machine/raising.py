"""Raising the version of the state: from this entry on, its new commands, fields and rules are in force."""

from sybline.state_machine.commands import RaiseVersion
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State


def decide_raise_version(state: State, _meta: Meta, command: RaiseVersion) -> Decision:
    """Decide RaiseVersion. A version that is already reached, as when a new leader retries, changes nothing."""
    if command.version <= state.version:
        return Done(changed=False)

    def change() -> AnyReply:
        state.version = command.version
        return Done()

    return change
