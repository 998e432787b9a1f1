"""Applies the commands between a gap in the log and the recovery that has filled it (C-12).

Nothing shows what the lost entries held, so the state may differ from the one in which these commands were confirmed.
The replay makes up for what a command proves to have existed: its session, its virtual host, or a queue that it binds.
A lease may now get other messages than its consumer did, so only a command that names a message deletes it. Whatever
else would be deleted is kept; see `removal.remove`.
"""

import sys
from collections.abc import Callable
from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine import commands
from sybline.state_machine.accounts.login import check_session_limits
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.commands import AnyCommand, Caller
from sybline.state_machine.gaps import publishes
from sybline.state_machine.meta import Decision, LogGaps, Meta
from sybline.state_machine.permissions.access import has_session
from sybline.state_machine.queues import deletion, peeking, recovered, removal
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.leases import lease_expiry
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.settings import cluster
from sybline.state_machine.state import State

Execute = Callable[[State, Meta, AnyCommand], AnyReply]

LOST_VHOST_PREFIX: Final = "recovered-"


def decide_lost_entries(state: State, meta: Meta, command: commands.LostEntries) -> Decision:
    """Handle LostEntries. It raises the version, because these rules need that, and a lost entry may have done it."""

    def change() -> AnyReply:
        if callable(upgrade := cluster.decide_raise_version(state, meta, commands.RaiseVersion(command.version))):
            upgrade()
        gaps = state.gaps
        state.gaps = LogGaps(
            gaps.entries + command.entries,
            max(gaps.replayed_term, command.last_term),
            gaps.first_queue or state.next_number,
        )
        _add_lost_vhosts(state, state.next_vhost + command.vhosts)
        return Done()

    return change


def decide_end_replay(state: State, meta: Meta, _command: commands.EndReplay) -> Decision:
    """Handle EndReplay. That of an earlier recovery ends nothing if a later one has found a gap before it."""
    if not 0 < state.gaps.replayed_term < meta.term:
        return Done(changed=False)

    def change() -> AnyReply:
        for consumer in sorted(state.holders):  # Their expiry would count as an attempt.
            lease_expiry.release_leases(state, consumer, counted=False, budget=sys.maxsize)
        for queue in list(filter(recovered.is_created_by_replay, state.queues.values())):
            if _is_stand_in(state, queue):
                deletion.delete(state, queue)
        for queue in list(filter(recovered.is_created_by_replay, state.queues.values())):
            if not queue.total:
                deletion.delete(state, queue)
        state.gaps = LogGaps(state.gaps.entries, 0, 0)
        return Done()

    return change


def execute(state: State, meta: Meta, command: AnyCommand, execute_as_usual: Execute) -> AnyReply:
    """Apply a command after a gap. It is also called for each command of a batch."""
    if (changed := _without_shifted_parts(state, command)) is None:
        return Done(changed=False)
    restore_caller(state, changed)
    is_record = isinstance(changed, commands.RecordJobRuns | commands.StoreResults)
    if isinstance(changed, commands.Enqueue) and not is_record:
        return publishes.replay_publish(state, meta, changed, lambda: execute_as_usual(state, meta, changed))
    bindings = _delete_stand_in(state, changed) if isinstance(changed, commands.DeclareQueue) else []
    reply = execute_as_usual(state, meta, changed)
    for each in bindings:
        execute(state, meta, each, execute_as_usual)
    if isinstance(changed, commands.Ack):
        _finish_ack(state, changed, reply)
    elif isinstance(changed, commands.Purge | commands.CancelJobs) and not isinstance(reply, Rejected):
        for named, queue in _list_named(changed):
            publishes.drop_kept(state, state.vhost_of(changed.caller), named, queue)
    elif isinstance(changed, commands.Bind | commands.AddBinding) and (name := _read_unknown_queue(reply)):
        # Without a stand-in, nothing would reject or keep its copy of a publish that also reaches other queues.
        recovered.create_queue(state, state.vhost_of(changed.caller), name)
        return execute_as_usual(state, meta, changed)
    return reply


def _list_named(command: commands.Purge | commands.CancelJobs) -> list[tuple[commands.PositionRange, str]]:
    if isinstance(command, commands.Purge):
        return [(each, command.queue) for each in command.positions]
    return [(commands.PositionRange(each.position, 1), each.queue) for each in command.jobs]


def restore_caller(state: State, command: AnyCommand) -> None:
    """Give a command the virtual host and the session that its member has seen before it proposed the command."""
    if not isinstance(caller := getattr(command, "caller", None), Caller):
        return
    _add_lost_vhosts(state, caller.vhost + 1)
    if isinstance(command, commands.LeaseMessages | commands.ResumeConsumer) and command.login:
        caller = Caller(caller.principal, command.login)  # It opens its own session by that one.
    user, consumer = caller.user, caller.consumer
    if has_session(state, caller, user) or is_external(consumer) or not consumer or state.accounts.user(user) is None:
        return
    session = state.sessions.get(consumer)
    if session is None and check_session_limits(state, user) is None:
        session = state.sessions.open(user, consumer)
    if session is not None and session.user == user and session.login is None:  # A JWT's expiry is final.
        # The consumer id acts as a token, which no client can present.
        state.sessions.add_token(session, consumer, state.now_ms + limits.STREAM_SESSION_MS, state.now_ms)


def _add_lost_vhosts(state: State, end: int) -> None:
    """Create the virtual hosts with the numbers below `end`. Their names are lost."""
    while state.next_vhost < end and len(state.vhosts) < limits.VHOSTS_MAX:
        name = f"{LOST_VHOST_PREFIX}{state.next_vhost}"
        while name in state.named_vhosts:
            name += "_"
        state.add_vhost(state.next_vhost, name)


def _without_shifted_parts(state: State, command: AnyCommand) -> AnyCommand | None:
    """Return a command without what may mean something else by now, or None if nothing is left of it."""
    match command:
        case commands.StoreOffset() | commands.RouteDeadLetters() | commands.MergeJobRuns():
            return None  # They name offsets or sort keys. A reader reads again, and members propose the others again.
        case commands.Ack():  # The id of a second dead letter with the same body depends on the moves before it.
            return structs.replace(command, ranges=tuple(each for each in command.ranges if each.position < COPY))
        case commands.OpenReader() | commands.ResetReader():
            return _aim_at_stream(state, command)
        case commands.RecordJobRuns():
            streams = tuple(each if each < state.gaps.first_queue else 0 for each in command.streams)
            return structs.replace(command, streams=streams)
        case commands.Purge(queue=name) | commands.DeleteQueue(queue=name) if name.startswith(recovered.NAME):
            return None  # It was meant for the messages of an earlier recovery.
    return command


def _aim_at_stream(state: State, command: commands.OpenReader | commands.ResetReader) -> AnyCommand:
    """Return a reader's command with the number that its stream has now, and an offset that the stream has."""
    if (stream := _find_queue(state, command.caller, command.queue)) is None or stream.history is None:
        return command
    is_takeover = isinstance(command, commands.OpenReader) and command.replaces is not None  # It stores an offset.
    return structs.replace(
        command,
        number=command.number if command.number < state.gaps.first_queue else stream.number,
        offset=0 if is_takeover else min(command.offset, stream.history.next_offset),
    )


def _delete_stand_in(state: State, command: commands.DeclareQueue) -> list[commands.Bind | commands.AddBinding]:
    """Make room for a queue that is declared again, and return the commands that give it the stand-in's bindings."""
    caller, name = command.caller, command.name
    if (queue := _find_queue(state, caller, name)) is None or not _is_stand_in(state, queue):
        return []
    exchanges = state.vhost_of(caller).exchanges
    to_keys = [commands.Bind(caller, name, key) for key in sorted(queue.keys)]
    to_exchanges = [
        commands.AddBinding(caller, each.exchange, each.routing_key, name, arguments=arguments or b"")
        for each in exchanges.bindings_to(name, to_exchange=False)
        for arguments in exchanges.bindings[each]
    ]
    deletion.delete(state, queue)
    return [*to_keys, *to_exchanges]


def _finish_ack(state: State, command: commands.Ack, reply: AnyReply) -> None:
    """Delete the messages that a consumer has acked, whoever has their leases now, and wherever they are kept."""
    if isinstance(reply, Rejected) and reply.reason not in (Reason.UNAUTHENTICATED, Reason.QUEUE_NOT_FOUND):
        return
    if (queue := _find_queue(state, command.caller, command.queue)) is not None and queue.history is None:
        parked = queue.parked.messages
        for span in peeking.messages_at(queue, command.ranges):
            removal.detach_in_any_state(state, queue, span)
            removal.remove(state, queue, span, removal.ACKED)
        if queue.parked.messages < parked:
            dead_letters.retry_parked(state, queue)
        dead_letters.on_space_freed(state, queue)
    for each in command.ranges if command.caller.vhost in state.vhosts else ():
        publishes.drop_kept(state, state.vhost_of(command.caller), each, command.queue)


def _read_unknown_queue(reply: AnyReply) -> str:
    reasons = Reason.BIND_QUEUE_NOT_FOUND, Reason.QUEUE_NOT_FOUND
    return reply.subject if isinstance(reply, Rejected) and reply.reason in reasons else ""


def _find_queue(state: State, caller: Caller, name: str) -> Queue | None:
    return state.find_queue(caller, name) if caller.vhost in state.vhosts else None


def _is_stand_in(state: State, queue: Queue) -> bool:
    return recovered.is_created_by_replay(queue) and queue is not recovered.find_queue(state.vhosts[queue.vhost])
