"""Applies the changes of several resources atomically, in one call (ADR-0038).

Afterwards the reconcile still applies each resource individually. The repeated changes are no-ops, but that pass
records ownership, and reports the errors of resources left out of the batch.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import structlog

from sybline.definitions.batches import build_batches, extra_timeout_s, is_batchable, needs_batch
from sybline.definitions.model import Change
from sybline_operator import limits
from sybline_operator.resource.claimed import BINDING_KIND, EXCHANGE_KIND, POLICY_KIND
from sybline_operator.resource.topology import QUEUE_KIND
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.claims import create_or_update_object, object_from_claim
from sybline_operator.topology.observed import Topology, Vhost
from sybline_operator.topology.queues import plan_queue
from sybline_operator.topology.resources import ClusterUnavailable, NotReady, OwnedObject, Resource

log = structlog.get_logger(__name__)


def belongs_in_batch(topology: Topology, resource: Resource) -> bool:
    """Return whether a resource has a pending change that must be applied atomically with the other changes.

    These are the changes that may affect message routing or retention: to policies, bindings, and existing queues and
    exchanges.
    """
    vhost = topology.vhosts.get(topology.vhost_key(resource.vhost))
    if resource.was_applied or not topology.has_batches or vhost is None or not vhost.queues:
        return False
    if resource.kind == EXCHANGE_KIND:
        with suppress(Rejected):  # The virtual host has just been deleted, which the resource then reports.
            return resource.target in vhost.exchanges
    return (
        resource.target in vhost.queues if resource.kind == QUEUE_KIND else resource.kind in (POLICY_KIND, BINDING_KIND)
    )


def apply_as_batch(
    topology: Topology, vhost: Vhost, resources: Sequence[Resource], deleted: Sequence[OwnedObject]
) -> None:
    """Apply `resources` and delete `deleted` in one atomic batch, skipping changes that the broker would reject.

    Raises:
        ClusterUnavailable: the cluster does not respond.
    """
    kinds = [each.kind for each in resources] + [each.kind for each in deleted]
    if len(kinds) <= 1 and {QUEUE_KIND, POLICY_KIND}.isdisjoint(kinds):
        return
    planned = _plan_resources(topology, vhost, resources)
    existing = {each.owner for each in topology.existing}
    # An edited binding goes only together with its replacement.
    for owned in (each for each in deleted if each.owner in planned or each.owner not in existing):
        with vhost.collect_batchable_changes() as changes:
            object_from_claim(owned.key).delete(vhost)
        planned.setdefault(owned.owner, []).extend(changes)
    if not needs_batch([each for group in planned.values() for each in group], len(vhost.queues)):
        return
    accepted = _changes_passing_dry_run(vhost, [*filter(None, planned.values())])
    try:
        _send_batches(vhost, accepted, is_dry_run=False)
    except Rejected as error:
        log.warning("changes_not_batched", vhost=vhost.about.name, reason=str(error))


def _plan_resources(topology: Topology, vhost: Vhost, resources: Iterable[Resource]) -> dict[str, list[Change]]:
    planned: dict[str, list[Change]] = {}
    taken: set[tuple[str, str]] = set()  # Of two resources with one name, the first wins.
    for resource in (each for each in resources if (each.kind, each.key) not in taken):
        try:
            if resource.kind == QUEUE_KIND:
                changes = [
                    each for each in plan_queue(topology, vhost, resource) if is_batchable(each.method, each.request)
                ]
            else:
                with vhost.collect_batchable_changes() as changes:
                    create_or_update_object(topology, vhost, resource)
        except ClusterUnavailable:
            raise
        except NotReady:
            continue
        taken.add((resource.kind, resource.key))
        planned[resource.owner] = changes
    return planned


def _changes_passing_dry_run(vhost: Vhost, groups: list[list[Change]]) -> list[Change]:
    """Dry-run `groups` of changes, bisecting to drop the rejected groups, and return the remaining changes."""
    changes, middle = [each for group in groups for each in group], len(groups) // 2
    try:
        _send_batches(vhost, changes, is_dry_run=True)
    except Rejected:
        return (
            _changes_passing_dry_run(vhost, groups[:middle]) + _changes_passing_dry_run(vhost, groups[middle:])
            if middle
            else []
        )
    return changes


def _send_batches(vhost: Vhost, changes: list[Change], *, is_dry_run: bool) -> None:
    for batch in build_batches(changes, is_dry_run=is_dry_run):
        extra_s = extra_timeout_s(batch)
        vhost.call(batch.method, batch.request, timeout_s=limits.TOPOLOGY_RETRY_S + extra_s if extra_s else None)
