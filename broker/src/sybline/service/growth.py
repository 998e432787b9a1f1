"""Keeps the commands that no alarm blocks from taking a member past its memory limit (Z-8, ADR-0019)."""

from msgspec import structs

from sybline.delivery.alarm_windows import AlarmWindows
from sybline.errors import Overloaded
from sybline.service.context import ApiContext
from sybline.state_machine.commands import (
    Ack,
    AddBinding,
    AnyCommand,
    Bind,
    DeclareExchange,
    DeclareQueue,
    OpenIdentitySession,
    OpenSession,
)
from sybline.state_machine.machine import StateMachine


def fit_to_memory(context: ApiContext, windows: AlarmWindows, command: AnyCommand) -> AnyCommand:
    """Return the command to propose.

    Raises:
        Overloaded: it would add something for which there is no room.
    """
    machine, room = context.machine(), context.room
    if isinstance(command, OpenSession | OpenIdentitySession):
        admit_session(context, command)
    elif not windows.has_alarm() or room.spare_bytes() > 0:
        return command
    elif isinstance(command, Ack):
        return structs.replace(command, is_final=True)  # The record for a retry takes ten times what the ack frees.
    elif isinstance(command, DeclareQueue | DeclareExchange | Bind | AddBinding) and machine.would_change(command):
        if not _is_temporary(machine, command):
            raise Overloaded("memory for new queues, exchanges and bindings")
        room.admit("temporary queues")  # A worker may need them to start.
    return command


def admit_session(context: ApiContext, command: OpenSession | OpenIdentitySession) -> None:
    """Raise Overloaded if a login needs a new session, and there is no room. A running worker can renew its own."""
    if context.machine().caller_of(command.resume_token_hash, None) is None:
        context.room.admit("sessions")


def _is_temporary(machine: StateMachine, command: DeclareQueue | DeclareExchange | Bind | AddBinding) -> bool:
    if isinstance(command, DeclareQueue):
        return command.features is not None and command.features.is_temporary
    if isinstance(command, DeclareExchange):
        return command.auto_delete
    queue = command.queue if isinstance(command, Bind) else command.destination
    return machine.queue_options(command.caller.queue_key(queue)).is_temporary
