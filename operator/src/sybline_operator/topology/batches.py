"""Applies the changes of several resources together: in one atomic batch, or else in safe steps (ADR-0038).

Afterwards the reconcile still applies each resource individually. The repeated changes are no-ops, but that pass
records ownership, and reports the errors of the resources that were left out.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import batched, groupby
from typing import Final

import structlog

from sybline.definitions.batches import (
    adds_dead_letter_queue,
    build_batch,
    build_dry_runs,
    extra_timeout_s,
    fits_batch,
    is_batchable,
    merge_queue_changes,
    needs_batch,
)
from sybline.definitions.execution import CHANGES_AT_ONCE, STILL_PENDING, WAITS_MAX, is_pending
from sybline.definitions.model import Change, Definitions, InvalidDefinitions
from sybline.definitions.steps.cleanup import plan_cleanup, plan_unused_exchange_deletions
from sybline.definitions.steps.independence import split_independent
from sybline.definitions.steps.order import plan_steps
from sybline.limits import DEAD_LETTER_SUFFIX
from sybline_operator import limits
from sybline_operator.resource.claimed import BINDING_KIND, EXCHANGE_KIND, POLICY_KIND
from sybline_operator.resource.topology import QUEUE_KIND
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.claims import create_or_update_object, object_from_claim
from sybline_operator.topology.observed import Topology, Vhost
from sybline_operator.topology.queues import plan_queue
from sybline_operator.topology.resources import ClusterUnavailable, NotReady, OwnedObject, Reason, Resource

log = structlog.get_logger(__name__)
# Not the mark of files, so that neither removes the other's temporary objects.
_MARK: Final = "sybline-operator-transition"
_ADDITIONS: Final = ("Queues.SetQueueAccess", "Queues.BindQueue", "Exchanges.Bind")


def has_drifted(topology: Topology, resource: Resource) -> bool:
    """Return whether a queue, an exchange, a binding or a policy differs from its resource."""
    vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
    if vhost is None:
        return False
    is_routing = resource.kind in (QUEUE_KIND, EXCHANGE_KIND, BINDING_KIND, POLICY_KIND)
    return is_routing and any(_plan_resources(topology, vhost, [resource]).values())


def has_temporary_objects(topology: Topology, vhost: Vhost, changes: Sequence[Change] = ()) -> bool:
    """Return whether interrupted steps have left something that can be removed with these changes."""
    with suppress(Rejected):  # The virtual host has just been deleted.
        return bool(plan_cleanup(vhost.add_routes_and_policies(Definitions({}, {}, {}, {})), changes, mark=_MARK))
    return False


def belongs_in_batch(topology: Topology, resource: Resource) -> bool:
    """Return whether a change of this resource must be applied together with the other changes.

    These are the changes that may affect message routing or retention: to policies, bindings, and existing queues and
    exchanges.
    """
    vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
    if vhost is None or not vhost.queues:
        return False
    if resource.kind == EXCHANGE_KIND:
        with suppress(Rejected):  # The virtual host has just been deleted, which the resource then reports.
            return resource.target in vhost.exchanges
    return (
        resource.target in vhost.queues if resource.kind == QUEUE_KIND else resource.kind in (POLICY_KIND, BINDING_KIND)
    )


def group_independent(topology: Topology, resources: Iterable[Resource]) -> Iterator[list[Resource]]:
    """Yield resources that need no batch, in order. New queues or bindings with distinct names come together.

    The first of a run comes alone, and loads the parts of the snapshot that the threads of the others then share.
    """

    def find_run(resource: Resource) -> object:
        vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
        if vhost is None or vhost.about.limits.ListFields() or "appliedGeneration" in resource.status:
            return resource.owner  # Under a virtual host's own limit, the oldest resources must win.
        is_queue = resource.kind == QUEUE_KIND and not resource.target.endswith(DEAD_LETTER_SUFFIX)
        is_binding = resource.kind == BINDING_KIND and resource.spec["destinationType"] == "queue"
        return (resource.kind, vhost.name) if is_queue or is_binding else resource.owner

    for _, run in groupby(resources, find_run):
        yield [next(run)]
        for group in batched(run, CHANGES_AT_ONCE, strict=False):
            is_distinct = len({each.key for each in group}) == len(group)
            yield from [[*group]] if is_distinct else ([each] for each in group)


def apply_together(
    topology: Topology,
    vhost: Vhost,
    resources: Sequence[Resource],
    deleted: Sequence[OwnedObject],
    may_act: Callable[[], None],
) -> dict[str, NotReady]:
    """Apply `resources` and delete `deleted`, but skip the resources that the broker rejects.

    Return the errors of the resources that would put messages at risk, by owner. They must not be applied individually.

    Raises:
        ClusterUnavailable: the cluster does not respond.
        NotReady: the changes are unfinished, and none of them may be made individually.
    """
    planned = _plan_resources(topology, vhost, resources)
    existing = {each.owner for each in topology.existing}
    # An edited binding goes only together with its replacement.
    for owned in (each for each in deleted if each.owner in planned or each.owner not in existing):
        with vhost.collect_changes() as changes:
            object_from_claim(owned.key).delete(vhost)
        planned.setdefault(owned.owner, []).extend(changes)
    # Each change is named after its resource, and so are the temporary changes that derive from it.
    groups = [[replace(each, action=owner) for each in group] for owner, group in planned.items() if group]
    changes = [each for group in groups for each in group]
    is_resumed = has_temporary_objects(topology, vhost, changes)
    if not is_resumed and not needs_batch(changes, len(vhost.queues)):
        return {}
    changes = _changes_passing_dry_run(vhost, groups)
    if not is_resumed and _try_batch(vhost, _batchable(changes)):
        return {}
    steps = _StepwiseApplier(topology, vhost, may_act)
    if steps.try_changes(changes, removes_leftovers=True) is None:
        return {}
    try:
        return steps.apply_groups(asyncio.run(split_independent(topology.read_contents(vhost), changes)))
    except InvalidDefinitions as error:
        raise NotReady(Reason.REJECTED, str(error)) from error


def _batchable(changes: Iterable[Change]) -> list[Change]:
    return [each for each in changes if is_batchable(each.method, each.request)]


def _plan_resources(topology: Topology, vhost: Vhost, resources: Iterable[Resource]) -> dict[str, list[Change]]:
    planned: dict[str, list[Change]] = {}
    taken: set[tuple[str, str]] = set()  # Of two resources with one name, the first wins.
    for resource in (each for each in resources if (each.kind, each.key) not in taken):
        try:
            if resource.kind == QUEUE_KIND:
                changes = merge_queue_changes(plan_queue(topology, vhost, resource))
            else:
                with vhost.collect_changes() as changes:
                    create_or_update_object(topology, vhost, resource)
        except ClusterUnavailable:
            raise
        except NotReady:
            continue
        taken.add((resource.kind, resource.key))
        # Such a resource is applied by itself, so that its new limits find their dead-letter queue.
        if not any(adds_dead_letter_queue(each.request) for each in changes):
            planned[resource.owner] = changes
    return planned


def _changes_passing_dry_run(vhost: Vhost, groups: list[list[Change]]) -> list[Change]:
    """Dry-run `groups` of changes, bisecting to drop the rejected groups, and return the remaining changes."""
    changes, middle = [each for group in groups for each in group], len(groups) // 2
    try:
        for dry_run in build_dry_runs(_batchable(changes)):
            _send_batch(vhost, dry_run)
    except Rejected:
        halves = (groups[:middle], groups[middle:]) if middle else ()
        return [each for half in halves for each in _changes_passing_dry_run(vhost, half)]
    return changes


def _try_batch(vhost: Vhost, changes: list[Change]) -> bool:
    """Make the changes atomically, or return False and change nothing."""
    if not asyncio.run(fits_batch(changes, vhost.queues, vhost.policies.values(), vhost.about.limits.max_share)):
        return False
    try:
        if changes:
            _send_batch(vhost, build_batch(changes))
    except Rejected as error:  # Together they exceed a limit. The steps find out which of them fit.
        log.warning("changes_not_batched", vhost=vhost.about.name, reason=str(error))
        return False
    return True


def _send_batch(vhost: Vhost, batch: Change) -> None:
    extra_s = extra_timeout_s(batch)
    vhost.call(batch.method, batch.request, timeout_s=limits.TOPOLOGY_RETRY_S + extra_s if extra_s else None)


class _Unsafe(NotReady):
    """The changes have no safe order, or the broker rejects a temporary object that they need."""


@dataclass(frozen=True, slots=True)
class _StepwiseApplier:
    topology: Topology
    vhost: Vhost
    may_act: Callable[[], None]

    def apply_groups(self, groups: list[list[Change]]) -> dict[str, NotReady]:
        """Apply independent groups, bisecting to find the unsafe ones, and return the errors of those by owner."""
        errors: dict[str, NotReady] = {}
        for half in filter(None, (groups[: len(groups) // 2], groups[len(groups) // 2 :])):
            changes = [each for group in half for each in group]
            # What earlier steps have left may protect the messages of another group.
            if error := self.try_changes(changes, removes_leftovers=False):
                errors |= self.apply_groups(half) if len(half) > 1 else {each.action: error for each in changes}
        return errors

    def try_changes(self, changes: list[Change], *, removes_leftovers: bool) -> NotReady | None:
        """Make the changes that the broker accepts, or stop in a safe state and return why."""
        try:
            while rejected := self._take_steps(changes, removes_leftovers=removes_leftovers):
                changes = [each for each in changes if each.action not in rejected]
        except _Unsafe as error:
            log.warning("changes_not_applied", vhost=self.vhost.about.name, reason=str(error))
            return error
        return None

    def _take_steps(self, changes: list[Change], *, removes_leftovers: bool) -> set[str]:
        """Make the changes one by one. If the broker rejects some, stop in a safe state and return their resources."""
        current, owners = self.topology.read_contents(self.vhost), {each.action for each in changes}
        if removes_leftovers:
            changes = changes + plan_cleanup(current, changes, mark=_MARK)
        later = [each for each in changes if not is_batchable(each.method, each.request)]
        try:
            steps = asyncio.run(plan_steps(current, _batchable(changes), later, mark=_MARK))
        except InvalidDefinitions as error:
            raise _Unsafe(Reason.REJECTED, str(error)) from error
        rejected: set[str] = set()
        for step in (*steps, *(each for each in later if each.is_cleanup)):
            if rejected and not (step.parts and step.method in _ADDITIONS):
                break
            try:
                self._make_change(step)
            except Rejected as error:
                if step.action not in owners:
                    # Otherwise, every attempt would leave more of them.
                    for each in plan_unused_exchange_deletions(self.topology.read_contents(self.vhost), _MARK):
                        self._make_change(each)
                    raise _Unsafe(error.reason, f"{step.action}: {error}") from error
                rejected.add(step.action)
        return rejected

    def _make_change(self, change: Change) -> None:
        self.may_act()
        if all(is_pending(self.vhost.call(change.method, change.request)) for _ in range(WAITS_MAX)):
            raise NotReady(Reason.WAITING, STILL_PENDING)
