"""Groups planned changes into calls, so that no message is lost to a half-applied configuration (ADR-0038). No I/O.

New queues and exchanges are created first. One atomic batch then changes routing and retention or, where that is not
possible, the calls that `steps/` plans. Objects that the new configuration no longer uses are removed last.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Any, Final

from google.protobuf.message import Message

from sybline import limits
from sybline.definitions.model import POLICY_SECTIONS, Change, Definitions
from sybline.definitions.steps.order import plan_steps
from sybline.definitions.vhosts import build_policy, compile_stored_policy
from sybline.state_machine.vhosts.policies import batch_matching_budget, estimate_matching_steps
from sybline.util.pacing import Pacer
from sybline.v1 import exchanges_pb2, queues_pb2, vhosts_pb2

APPLY_CHANGES: Final = "Vhosts.ApplyChanges"
_OPTION_FIELDS: Final = {
    "Vhosts.PutPolicy": "put_policy",
    "Vhosts.DeletePolicy": "delete_policy",
    "Queues.DefineQueue": "define_queue",
    "Queues.ConfigureQueue": "configure_queue",
}
# The fields of TopologyChange.
_FIELDS: Final = {
    "Queues.SetQueueAccess": "set_queue_access",
    "Queues.BindQueue": "bind_queue",
    "Exchanges.Bind": "bind",
    **_OPTION_FIELDS,
    "Exchanges.UpdateExchange": "update_exchange",
    "Exchanges.Unbind": "unbind",
}
_CHANGES_PER_S: Final = 400  # Even a busy member is faster.
_FRAMING_BYTES: Final = 8  # Of each change in a request.
_REMOVALS: Final = ("Queues.UnbindQueue", "Exchanges.DeleteExchange", "Queues.DeleteQueue")


def adds_dead_letter_queue(request: Message) -> bool:
    """Return whether a call gives an existing queue its dead-letter queue, which no batch can do."""
    return isinstance(request, queues_pb2.ConfigureQueueRequest) and request.dead_letters


def is_batchable(method: str, request: Message) -> bool:
    """Return whether a call can be a part of a batch."""
    if adds_dead_letter_queue(request):
        return False
    return method in _FIELDS and (not isinstance(request, queues_pb2.DefineQueueRequest) or request.replace)


def needs_batch(changes: Sequence[Change], queues: int) -> bool:
    """Return whether separate calls would expose a half-applied state.

    Even a single policy change would, if there are several `queues`: outside a batch, they are not updated atomically.
    """
    return len(changes) > 1 or (queues > 1 and any(each.method.startswith("Vhosts.") for each in changes))


def extra_timeout_s(call: Change) -> int:
    """Return the extra timeout for a batched call, in proportion to its number of changes."""
    return call.parts // _CHANGES_PER_S


async def fits_batch(
    changes: Sequence[Change], queues: Iterable[str], policies: Iterable[vhosts_pb2.Policy], max_share: int | None
) -> bool:
    """Return whether one batch can take these valid changes, in a virtual host with these queues and policies."""
    if len([*_split_into_requests(changes)]) > 1:
        return False
    requests: list[Any] = [each.request for each in changes if each.method.startswith("Vhosts.")]
    if not requests:
        return True
    after = {(each.operator, each.name): each for each in policies}
    for each in requests:
        if isinstance(each, vhosts_pb2.PutPolicyRequest):
            after[each.policy.operator, each.policy.name] = each.policy
        else:
            after.pop((each.operator, each.name), None)
    compiled = [compile_stored_policy(each) async for each in Pacer().each(after.values())]
    return estimate_matching_steps(queues, compiled) <= batch_matching_budget(max_share)


async def plan_calls(current: Definitions, changes: Iterable[Change]) -> list[Change]:
    """Return the API calls that apply a valid plan.

    Raises:
        InvalidDefinitions: it cannot be applied without a risk to messages.
    """
    calls: list[Change] = []
    shares = {name: each.options.get("limits", {}).get("max_share") for name, each in current.vhosts.items()}
    for (vhost, is_content), grouped in groupby(changes, lambda each: (each.vhost, _changes_vhost_contents(each))):
        group = [*grouped]
        for request in (each.request for each in group if isinstance(each.request, vhosts_pb2.PutVhostRequest)):
            shares[request.name] = request.limits.max_share
        if is_content and _list_queues(current, vhost):
            calls += await _plan_vhost_calls(current, vhost, group, shares.get(vhost or current.default_vhost))
        else:
            calls += _mark_independent(group)  # Without a queue, there is no message to lose.
    return calls


async def _plan_vhost_calls(
    current: Definitions, vhost: str, changes: list[Change], max_share: int | None
) -> list[Change]:
    level, queues = current.vhosts[vhost] if vhost else current, _list_queues(current, vhost)
    creations = [each for each in changes if not _belongs_in_batch(each, queues) and each.method not in _REMOVALS]
    switches = merge_queue_changes(each for each in changes if _belongs_in_batch(each, queues))
    removals = [each for each in changes if each.method in _REMOVALS]
    if needs_batch(switches, len(queues)):
        for request in (each.request for each in creations if isinstance(each.request, queues_pb2.DefineQueueRequest)):
            queues |= {request.name, request.name + limits.DEAD_LETTER_SUFFIX * request.dead_letters}
        policies = (build_policy(each, *entry) for each in POLICY_SECTIONS for entry in getattr(level, each).items())
        if await fits_batch(switches, queues, policies, max_share):
            switches = [build_batch(switches)]
        else:
            switches = [replace(each, vhost=vhost) for each in await plan_steps(level, switches, creations + removals)]
    return _mark_independent(creations) + switches + removals


def _mark_independent(changes: Sequence[Change]) -> list[Change]:
    """Mark new queues and bindings to queues, among changes whose order protects no message.

    A queue with further changes is created alone, so that another's failure cannot leave it without its access lists.
    """
    requests: list[Any] = [each.request for each in changes if each.method.startswith("Queues.")]
    counts = Counter(each.name.removesuffix(limits.DEAD_LETTER_SUFFIX) for each in requests)

    def is_independent(request: Message) -> bool:
        if isinstance(request, queues_pb2.DefineQueueRequest):
            return not request.replace and counts[request.name] == 1
        return isinstance(request, exchanges_pb2.BindRequest) and bool(request.queue)

    return [replace(each, is_independent=is_independent(each.request)) for each in changes]


def plan_previews(current: Definitions, changes: Iterable[Change]) -> Iterator[Change]:
    """Yield the dry runs that report what a plan does to the existing queues."""
    for vhost, group in groupby((each for each in changes if each.method in _OPTION_FIELDS), lambda each: each.vhost):
        if queues := _list_queues(current, vhost):
            yield from build_dry_runs(merge_queue_changes(each for each in group if _belongs_in_batch(each, queues)))


def _changes_vhost_contents(change: Change) -> bool:
    return change.method in _FIELDS or change.method.startswith(("Queues.", "Exchanges."))


def _list_queues(current: Definitions, vhost: str) -> set[str]:
    if (level := current.vhosts.get(vhost) if vhost else current) is None:
        return set()
    return {*level.queues, *(name for section, name in level.managers if section == "queues")}


def _belongs_in_batch(change: Change, queues: Collection[str]) -> bool:
    """Return whether a change belongs in the atomic batch. Changes to a new queue are made before the batch."""
    request: Any = change.request
    return is_batchable(change.method, request) and (not change.method.startswith("Queues.") or request.name in queues)


def build_batch(changes: Sequence[Change], *, is_dry_run: bool = False) -> Change:
    """Return the ApplyChanges call for changes of one virtual host."""
    fields = [{_FIELDS[each.method]: each.request} for each in changes]
    request = vhosts_pb2.ApplyChangesRequest(changes=fields, dry_run=is_dry_run)
    action = changes[0].action + ", and the changes that go with it" * (len(changes) > 1)
    return Change(action, APPLY_CHANGES, request, vhost=changes[0].vhost, parts=sum(each.parts for each in changes))


def build_dry_runs(changes: Sequence[Change]) -> Iterator[Change]:
    """Yield the dry runs for any number of changes of one virtual host."""
    return (build_batch(each, is_dry_run=True) for each in _split_into_requests(changes))


def _split_into_requests(changes: Sequence[Change]) -> Iterator[Sequence[Change]]:
    first = total_bytes = 0
    for number, each in enumerate(changes):
        total_bytes += (size_bytes := each.request.ByteSize() + _FRAMING_BYTES)
        if number > first and (
            number - first == limits.CHANGES_PER_BATCH_MAX or total_bytes > limits.BODY_BYTES_DEFAULT
        ):
            yield changes[first:number]
            first, total_bytes = number, size_bytes
    if changes:
        yield changes[first:]


def merge_queue_changes(changes: Iterable[Change]) -> list[Change]:
    """Merge a dead-letter queue's limit change and option change into one change."""
    merged: list[Change] = []
    for change in changes:
        first, second = merged[-1].request if merged else None, change.request
        if (
            isinstance(first, queues_pb2.ConfigureQueueRequest)
            and isinstance(second, queues_pb2.ConfigureQueueRequest)
            and first.name == second.name
        ):
            both = queues_pb2.ConfigureQueueRequest(name=first.name, options=first.options)
            both.MergeFrom(second)
            merged[-1] = replace(change, request=both, parts=2)
        else:
            merged.append(change)
    return merged
