"""The audit log: one line for each administrative change, and for each read of password hashes.

Publishing, consuming and logins are not audited.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple, get_args

import structlog
from msgspec import structs

from sybline.queue_options import QueueOptions
from sybline.service.call import Call
from sybline.state_machine import commands
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import AnyReply, JobsCancelled, Moved, Rejected
from sybline.state_machine.vhosts import change_batches

log = structlog.get_logger(__name__)

_AUDITED: Final = frozenset(
    {
        commands.DeclareQueue,
        commands.ConfigureQueue,
        commands.AddDeadLetterQueue,
        commands.SetJobDefaults,
        commands.ChangeQueue,
        commands.ChangeGroups,
        commands.ChangeSchedule,
        commands.RunSchedule,
        commands.DeleteQueue,
        commands.Purge,
        commands.FreeKey,
        commands.CancelByKey,
        commands.CancelJobs,
        commands.RunNow,
        commands.Reschedule,
        commands.Redrive,
        commands.Replay,
        commands.ResetReader,
        commands.DeleteReader,
        commands.TrimStream,
        commands.Bind,
        commands.Unbind,
        commands.DeclareExchange,
        commands.ConfigureExchange,
        commands.DeleteExchange,
        commands.AddBinding,
        commands.RemoveBinding,
        commands.SetQueueAccess,
        commands.SetQueueOwner,
        commands.DeleteOwnedQueue,
        commands.ApplyUser,
        commands.ReleaseUser,
        commands.CreateUser,
        commands.DeleteUser,
        commands.ChangePassword,
        commands.SetPassword,
        commands.CreateRole,
        commands.ReplaceRole,
        commands.DeleteRole,
        commands.AssignRole,
        commands.UnassignRole,
        commands.ChangeRoles,
        commands.EndSessions,
        commands.ChooseSettings,
        commands.ResumeExpiry,
        commands.DiscardLost,
        commands.SetUserTags,
        commands.SetIdentities,
        commands.SetPermissions,
        commands.SetTopicPermissions,
        *get_args(commands.VhostCommand),
    }
)
# The fields of commands that are logged as they are. None of them contains a password.
_LOGGED_FIELDS: Final = (
    "name",
    "queue",
    "target",
    "offset",
    "delay_ms",
    "routing_key",
    "kind",
    "alternate",
    "is_internal",
    "exchange",
    "destination",
    "to_exchange",
    "username",
    "role",
    "producers",
    "consumers",
    "values",
    "reset",
    "roles",
    "with_personal_roles",
    "assign",
    "unassign",
    "expected_owner",
    "password_version",
    "if_empty",
    "delete",
    "tags",
    "is_operator",
)


class ScanAudit(NamedTuple):
    """What the line of a purge or a redrive needs besides its command, which has only ids."""

    filter: dict[str, object]
    counted_before: int = 0  # The part of the reply's count that earlier lines have.


async def audit_batch(call: Call, batch: commands.ChangeBatch, reply: AnyReply, vhost: str) -> None:
    """Like `audit_change`, for each change of a batch."""
    for part in change_batches.split_batch(batch):
        for each in part.commands:
            audit_change(call, each, reply, vhost)
        await asyncio.sleep(0)


def audit_change(
    call: Call, command: commands.AnyCommand, reply: AnyReply, vhost: str, scan: ScanAudit | None = None
) -> None:
    """Log the user, its virtual host, the change, the client's address, and the reason if the change was rejected."""
    if type(command) not in _AUDITED:
        return
    changed = {name: value for name in _LOGGED_FIELDS if (value := getattr(command, name, None))}
    changed |= _describe_queue(command) | _describe_jobs(command, reply, scan)
    if isinstance(
        command, commands.Purge | commands.Redrive | commands.RunNow | commands.Reschedule | commands.CancelByKey
    ):
        changed |= _describe_messages(reply, scan or ScanAudit({}))
    if (
        isinstance(command, commands.DeclareQueue | commands.ConfigureQueue)
        and command.definition
        and command.definition.type
    ):
        changed |= {"type": command.definition.type, "arguments": command.definition.decoded_arguments}
    if isinstance(command, commands.SetQueueOwner | commands.ApplyUser | commands.SetClaim):
        changed["owner"] = command.owner.name
    if isinstance(command, commands.PutVhost | commands.PutPolicy):
        changed |= structs.asdict(command.settings if isinstance(command, commands.PutVhost) else command.policy)
    if isinstance(command, commands.SetPermissions | commands.SetTopicPermissions):
        changed["permissions"] = command.expressions and structs.asdict(command.expressions)
    if isinstance(command, commands.ChangeSchedule):
        changed["change"] = command.change
    if new_role := getattr(command, "new_role", None):
        changed["new_role"] = new_role.name
    if identities := getattr(command, "identities", ()):
        changed["identities"] = list(map(structs.asdict, identities))
    outcome = {"refused": reply.reason.value} if isinstance(reply, Rejected) else {}
    # Both commands serve one RPC, and readers of the log know it by this name.
    action = commands.ConfigureQueue if isinstance(command, commands.ChangeQueue) else type(command)
    _write_line(call, action.__name__, vhost=vhost, **changed, **outcome)


def _describe_messages(reply: AnyReply, scan: ScanAudit) -> dict[str, object]:
    count = reply.count - scan.counted_before if isinstance(reply, Moved) else 0
    return {"filter": scan.filter, "count": count} if scan.filter else {"count": count}


def _describe_jobs(command: commands.AnyCommand, reply: AnyReply, scan: ScanAudit | None) -> dict[str, object]:
    if not isinstance(command, commands.CancelJobs):
        return {}
    count, queues = len(reply.numbers) if isinstance(reply, JobsCancelled) else 0, {each.queue for each in command.jobs}
    return {"queues": sorted(queues), "count": count, "terminate": command.terminate, "filter": scan and scan.filter}


def _describe_queue(command: commands.AnyCommand) -> dict[str, object]:
    """Return audit fields for the limits (0 is unlimited) and other queue options that a command sets."""
    if isinstance(command, commands.DeclareQueue):
        options = QueueOptions.from_stored(command, dead_letters=command.dead_letter)
        return {
            **options.specified(),
            "dead_letters": command.dead_letter,
            **_describe_non_limit_options(command.features),
        }
    if isinstance(command, commands.ConfigureQueue):
        return QueueOptions.from_stored(command, dead_letters=False).specified() | _describe_non_limit_options(
            command.features
        )
    if isinstance(command, commands.ChangeGroups):
        return {"groups": {name: dict(changes) for name, changes in command.groups}}
    return dict(command.changes) if isinstance(command, commands.ChangeQueue) else {}


def _describe_non_limit_options(features: QueueFeatures | None) -> dict[str, object]:
    return {} if features is None else QueueOptions.from_stored_non_limit_options(features).specified()


def audit_reset(command: commands.AnyCommand) -> None:
    """Log a change that a file on this member's disk has requested, and no user (ADR-0051)."""
    changed = {name: value for name in _LOGGED_FIELDS if (value := getattr(command, name, None))}
    log.warning("administered", action=type(command).__name__, by="", source="admin.reset_file", **changed)


def audit_password_hashes(call: Call, usernames: Sequence[str]) -> None:
    """Log that a caller read the password hashes of these users."""
    _write_line(call, "ReadPasswordHashes", usernames=usernames)


def audit_backup(call: Call, index: int) -> None:
    """Log that a caller reads a snapshot, which has all messages and password hashes."""
    _write_line(call, "ReadSnapshot", index=index)


def _write_line(call: Call, action: str, **fields: object) -> None:
    identity = {} if call.login is None else structs.asdict(call.login.identity)
    log.info("administered", action=action, by=call.caller.account, source=call.source(), **identity, **fields)
