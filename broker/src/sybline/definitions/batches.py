"""Batches planned changes, so that no message is handled under a half-applied configuration (ADR-0038). No I/O.

New queues and exchanges are created first. One atomic batch then changes routing and retention. Objects that the new
configuration no longer uses are removed last.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Any, Final

from google.protobuf.message import Message

from sybline import limits
from sybline.definitions.model import BATCHES_SINCE, Change, Definitions
from sybline.queue_options import QueueOptions
from sybline.v1 import queues_pb2, vhosts_pb2

APPLY_CHANGES: Final = "Vhosts.ApplyChanges"
_OPTION_FIELDS: Final = {
    "Vhosts.PutPolicy": "put_policy",
    "Vhosts.DeletePolicy": "delete_policy",
    "Queues.DefineQueue": "define_queue",
    "Queues.ConfigureQueue": "configure_queue",
    "Queues.UpdateQueue": "update_queue",
}
# The fields of TopologyChange, in the order that does the least harm if one batch cannot take all changes.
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


def is_batchable(method: str, request: Message) -> bool:
    """Return whether a call can be a part of a batch."""
    return method in _FIELDS and (not isinstance(request, queues_pb2.DefineQueueRequest) or request.replace)


def needs_batch(changes: Sequence[Change], queues: int) -> bool:
    """Return whether separate calls would expose a half-applied state.

    Even a single policy change would, if there are several `queues`: outside a batch, they are not updated atomically.
    """
    return len(changes) > 1 or (queues > 1 and any(each.method.startswith("Vhosts.") for each in changes))


def extra_timeout_s(call: Change) -> int:
    """Return the extra timeout for a batched call, in proportion to its number of changes."""
    return call.parts // _CHANGES_PER_S


def split_batch_warnings(calls: Iterable[Change]) -> Iterator[str]:
    """Yield a warning for each virtual host whose changes do not fit one batch."""
    for vhost, count in Counter(each.vhost for each in calls if each.method == APPLY_CHANGES).items():
        if count > 1:
            yield (
                f"{f'vhost {vhost}: ' if vhost else ''}the changes are too many for one instant, and take {count} "
                "steps; pause the publishers if they move a route"
            )


def plan_calls(current: Definitions, changes: Iterable[Change]) -> Iterator[Change]:
    """Yield the API calls that apply a plan, grouping changes into atomic batches where that is needed."""
    for (vhost, is_content), grouped in groupby(changes, lambda each: (each.vhost, _changes_vhost_contents(each))):
        group, queues = [*grouped], _list_queues(current, vhost)
        if not (is_content and queues and current.state_version >= BATCHES_SINCE):
            yield from group  # Without a queue, there is no message to lose.
            continue
        yield from (each for each in group if not _belongs_in_batch(each, queues) and each.method not in _REMOVALS)
        switches = [each for each in group if _belongs_in_batch(each, queues)]
        yield from build_batches(switches) if needs_batch(switches, len(queues)) else switches
        yield from (each for each in group if each.method in _REMOVALS)


def plan_previews(current: Definitions, changes: Iterable[Change]) -> Iterator[Change]:
    """Yield the dry runs that report what a plan does to the existing queues."""
    if current.state_version >= BATCHES_SINCE:
        for vhost, group in groupby(
            (each for each in changes if each.method in _OPTION_FIELDS), lambda each: each.vhost
        ):
            if queues := _list_queues(current, vhost):
                yield from build_batches([each for each in group if _belongs_in_batch(each, queues)], is_dry_run=True)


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


def build_batches(changes: Sequence[Change], *, is_dry_run: bool = False) -> Iterator[Change]:
    """Yield ApplyChanges batches for one virtual host.

    If the changes exceed one batch, new bindings and access lists are sent first, so that the rest can stay atomic.
    """
    ordered = sorted(_merge_limit_and_option_changes(changes), key=lambda each: [*_FIELDS].index(each.method))
    most = len(next(_split_into_requests(ordered[::-1]), ()))
    additions = sum(each.method in ("Queues.SetQueueAccess", "Queues.BindQueue", "Exchanges.Bind") for each in ordered)
    early = min(additions, max(0, len(ordered) - most))
    for part in (ordered[:early], ordered[early:]):
        for batch in _split_into_requests(part):
            fields = [{_FIELDS[each.method]: each.request} for each in batch]
            request = vhosts_pb2.ApplyChangesRequest(changes=fields, dry_run=is_dry_run)
            action = batch[0].action + ", and the changes that go with it" * (len(batch) > 1)
            yield Change(action, APPLY_CHANGES, request, vhost=batch[0].vhost, parts=sum(each.parts for each in batch))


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


def _merge_limit_and_option_changes(changes: Iterable[Change]) -> list[Change]:
    """Merge a dead-letter queue's limit change and option change into one change."""
    merged: list[Change] = []
    for change in changes:
        first, second = merged[-1].request if merged else None, change.request
        if (
            isinstance(first, queues_pb2.UpdateQueueRequest | queues_pb2.ConfigureQueueRequest)
            and isinstance(second, queues_pb2.ConfigureQueueRequest)
            and first.name == second.name
        ):
            options = (
                QueueOptions.from_limits(first.limits).specified()
                if isinstance(first, queues_pb2.UpdateQueueRequest)
                else first.options
            )
            both = queues_pb2.ConfigureQueueRequest(name=first.name, options=options)
            both.MergeFrom(second)
            merged[-1] = replace(change, request=both, parts=2)
        else:
            merged.append(change)
    return merged
