"""Vhosts.ApplyChanges, which applies several topology changes as one batch.

Each change is validated by the handler of its own RPC, but `Gate` collects the commands instead of proposing them.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, get_args

from msgspec import msgpack

from sybline import limits
from sybline.api.admin.exchanges import ExchangeAdministration
from sybline.api.admin.queues import QueueAdministration
from sybline.api.admin.vhosts import VhostAdministration
from sybline.errors import MembersTooOld
from sybline.service.call import Call
from sybline.service.error_mapping import rejection_error
from sybline.service.member import MemberServices
from sybline.service.validation import check_known_fields, invalid
from sybline.state_machine import versions
from sybline.state_machine.commands import BatchedChange, ChangeBatch, ConfigureQueue, DeletePolicy, Policy, PutPolicy
from sybline.state_machine.declared import policy_keys
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.vhosts import change_batches, policy_admin
from sybline.state_machine.vhosts.policies import compile_policy
from sybline.state_machine.vhosts.previews import Cause, ChangePreview
from sybline.util.durations import write_duration
from sybline.util.text import format_count
from sybline.v1 import vhosts_pb2 as pb

_ORDER: Final = get_args(BatchedChange)
_ENTRY_BYTES_MAX: Final = 16 * limits.MIB
_QUEUES_SHOWN: Final = 20
_LOSSES_SHOWN: Final = 100
_QUEUES_PER_TURN: Final = 20  # Of the event loop.
_CHANGES_PER_TURN: Final = 20


class ChangeAdministration:
    """The handler of ApplyChanges."""

    def __init__(self, services: MemberServices) -> None:
        context, gate = self._context, self._gate = services.api_context, services.gate
        vhosts, queues = VhostAdministration(context, gate), QueueAdministration(services)
        exchanges = ExchangeAdministration(context, gate, services.activity)
        self._handlers: dict[str, Callable[[Call, Any], Awaitable[bytes]]] = {
            "put_policy": vhosts.put_policy,
            "delete_policy": vhosts.delete_policy,
            "define_queue": queues.define_queue,
            "configure_queue": queues.configure_queue,
            "update_queue": queues.update_queue,
            "set_queue_access": queues.set_queue_access,
            "bind_queue": queues.bind_queue,
            "unbind_queue": queues.unbind_queue,
            "update_exchange": exchanges.update_exchange,
            "bind": exchanges.bind,
            "unbind": exchanges.unbind,
        }

    async def apply_changes(self, call: Call, request: pb.ApplyChangesRequest) -> bytes:
        """Apply the changes as one log entry or, in a dry run, report their effect."""
        check_known_fields(request, "request")
        if not 0 < len(request.changes) <= limits.CHANGES_PER_BATCH_MAX:
            text = "changes must have 1 to {} entries, not {}"
            raise invalid("changes", text, limits.CHANGES_PER_BATCH_MAX, len(request.changes))
        commands = await self._build_commands(call, request.changes)
        _reject_duplicate_changes(commands)
        if request.dry_run:
            batch, now_ms = ChangeBatch(call.caller, commands), self._context.log.now_ms()
            for part in change_batches.split_batch(batch):
                await asyncio.sleep(0)
                if (rejected := self._context.machine().check_changes(part, now_ms)) is not None:
                    raise rejection_error(rejected)
                if versions.required_state_version(part) > self._context.machine().version:
                    raise MembersTooOld("`sybline members list` shows what holds the state version back")
            preview = self._context.machine().preview_changes(
                batch, now_ms, self._context.settings.retention_grace_ms()
            )
            return (await self._build_dry_run_report(call, commands, preview)).SerializeToString()
        await self._gate.execute(call, ChangeBatch(call.caller, commands))
        return b""

    async def _build_commands(self, call: Call, changes: Sequence[pb.TopologyChange]) -> tuple[BatchedChange, ...]:
        await self._gate.catch_up(call)
        staged: list[Any] = []
        call.staged, size_bytes, weight = staged, 0, 0
        for number, change in enumerate(changes):
            kind = change.WhichOneof("request")
            if kind is None or (kind == "define_queue" and not change.define_queue.replace):
                raise invalid(
                    "changes", "changes[{}] must contain one supported request, and must not create a queue", number
                )
            before = len(staged)
            await self._handlers[kind](call, getattr(change, kind))
            for command in staged[before:]:
                size_bytes += len(msgpack.encode(command))
                if isinstance(command, PutPolicy):
                    weight += compile_policy(command.policy, self._context.machine().version).pattern.weight
            if weight > limits.POLICY_PATTERNS_WEIGHT_MAX:
                raise rejection_error(policy_admin.pattern_complexity_rejection())
            if size_bytes > _ENTRY_BYTES_MAX:
                raise invalid(
                    "changes", "the batch of changes exceeds the limit of {} bytes; split it", _ENTRY_BYTES_MAX
                )
            if kind == "put_policy" or number % _CHANGES_PER_TURN == 0:
                await asyncio.sleep(0)
        call.staged = None
        return tuple(sorted(staged, key=lambda each: _ORDER.index(type(each))))

    async def _build_dry_run_report(
        self, call: Call, commands: Sequence[BatchedChange], preview: ChangePreview
    ) -> pb.ApplyChangesResponse:
        followers = defaultdict[Policy, list[str]](list)
        losses: list[pb.ExpectedLoss] = []
        total = 0
        for first in range(0, len(preview.queue_names), _QUEUES_PER_TURN):
            await asyncio.sleep(0)
            if (rejected := self._context.machine().authenticate(call.caller)) is not None:
                raise rejection_error(rejected)
            vhost = self._context.machine().vhost(call.caller.vhost)
            for name in preview.queue_names[first : first + _QUEUES_PER_TURN]:
                if vhost.may(call.caller.user, SeeInListing("queue", name)):
                    effect = preview.for_queue(name)
                    for policy in filter(None, effect.policies):
                        followers[policy].append(name)
                    losses += (self._describe_expected_loss(name, *each) for each in effect.losses.items())
                    total += max(effect.losses.values(), default=0)
        return pb.ApplyChangesResponse(
            policies=[
                _describe_policy_matches(each.policy, followers[each.policy])
                for each in commands
                if isinstance(each, PutPolicy)
            ],
            losses=sorted(losses, key=lambda each: -each.messages)[:_LOSSES_SHOWN],
            lost_messages=total,
        )

    def _describe_expected_loss(self, queue: str, cause: Cause, messages: int) -> pb.ExpectedLoss:
        counted, grace_ms = format_count(messages, "message"), self._context.settings.retention_grace_ms()
        when = f"after a grace period of {write_duration(grace_ms)}" if grace_ms else "at once"
        texts = {
            "retention": f"the retention of stream {queue} deletes {counted} {when}",
            "overflow": f"queue {queue} is {counted} above its limit, and drops its oldest as new ones arrive",
            "expiry": f"queue {queue} expires with its {counted} if it stays unused",
            "unroutable": f"queue {queue} deletes up to {counted} at once: parked dead letters that reach no queue",
        }
        return pb.ExpectedLoss(queue=queue, cause=cause, messages=messages, text=texts[cause])


def _reject_duplicate_changes(commands: Sequence[BatchedChange]) -> None:
    """Reject two changes to one object.

    Both are built from the state before the batch, so the second would undo the first.
    """
    subjects = [("queue", each.queue) for each in commands if isinstance(each, ConfigureQueue)]
    for each in commands:
        if isinstance(each, PutPolicy | DeletePolicy):
            policy = each.policy if isinstance(each, PutPolicy) else each
            subjects.append(("operator policy" if policy.is_operator else "policy", policy.name))
    for (kind, name), count in Counter(subjects).items():
        if count > 1:
            raise invalid("changes", f"{kind} {{}} is changed twice; combine the changes", name)


def _describe_policy_matches(policy: Policy, queues: list[str]) -> pb.PolicyQueues:
    shown, named = queues[:_QUEUES_SHOWN], f"{'operator ' * policy.is_operator}policy {policy.name}"
    kinds = {*policy_keys.applicable_kinds(policy.apply_to, policy_keys.parse_validated_definition(policy.definition))}
    if queues:
        text = (
            f"{named} applies to {format_count(len(queues), 'queue')}: {', '.join(shown)}{', ...' * (shown != queues)}"
        )
    elif kinds - {policy_keys.EXCHANGE} or policy.apply_to == "exchanges":
        text = f"{named} applies to no existing queue"
    else:
        text = f"{named} can never apply to a queue, because no queue type that it targets supports all its keys"
    return pb.PolicyQueues(name=policy.name, operator=policy.is_operator, queues=shown, total=len(queues), text=text)
