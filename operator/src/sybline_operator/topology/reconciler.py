"""Reconciles the resources that declare one cluster's broker objects, against a single snapshot of the broker.

New and changed resources are applied at once. The others are checked in periodic rounds, to repair drift and to update
message counts.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property
from http import HTTPStatus
from typing import Final

import structlog

from sybline.conventions.claims import ClaimKind
from sybline.definitions.model import SIDES
from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key
from sybline_operator.resource.claimed import BINDING_KIND, POLICY_KIND, VHOST_KIND
from sybline_operator.resource.spec import Amqp
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, TenantScope
from sybline_operator.tls.material import CA_KEY
from sybline_operator.topology.batches import (
    apply_together,
    belongs_in_batch,
    group_independent,
    has_drifted,
    has_temporary_objects,
)
from sybline_operator.topology.brokers import Brokers, Rejected, has_tls
from sybline_operator.topology.claims import (
    apply_and_claim_object,
    check_claimed_object_scope,
    restrict_claimed_object_to_scope,
)
from sybline_operator.topology.index import Index
from sybline_operator.topology.observed import Outcome, Topology
from sybline_operator.topology.orphan_search import Orphan, OrphanHistory, OrphanSearch
from sybline_operator.topology.orphans import choose_deletion_policy
from sybline_operator.topology.queues import apply_queue, check_queue_scope, restrict_queue_to_scope
from sybline_operator.topology.resources import (
    API_VERSION,
    KINDS,
    ClusterUnavailable,
    NotReady,
    OwnedObject,
    Reason,
    Resource,
)
from sybline_operator.topology.restored_users import disable_restored_user
from sybline_operator.topology.status import Reporter
from sybline_operator.topology.user_privileges import revoke_extra_privileges
from sybline_operator.topology.user_secret import Listeners
from sybline_operator.topology.users import (
    apply_user,
    check_user_scope,
    create_user_without_secret,
    restrict_user_to_scope,
)

log = structlog.get_logger(__name__)
_CHECKS: Final = {QUEUE_KIND: check_queue_scope, USER_KIND: check_user_scope}  # The other kinds are claims.
_CONFINEMENTS: Final = {QUEUE_KIND: restrict_queue_to_scope, USER_KIND: restrict_user_to_scope}
type _Applied = tuple[Resource, Outcome, NotReady | ApiError | None]


@dataclass(slots=True)
class _DriftCheckRound:
    """The progress of one cluster's periodic drift check. It is kept in memory; losing it only repeats work."""

    checked: set[object] = field(default_factory=set)  # The resources that are done, each with the cluster's spec.
    failed: set[object] = field(default_factory=set)  # Those of them that the next reconcile tries again.
    drifted: dict[object, bool] = field(default_factory=dict)  # Whether an applied resource's object differs from it.
    slow: dict[str, float] = field(default_factory=dict)  # When the last call of a resource timed out. They go last.
    tidy: set[str] = field(default_factory=set)  # The virtual hosts that are known to have no temporary objects.
    next_s: float | None = None  # When the next round begins. It is None until this one is complete.
    deferred_since_s: dict[str, float] = field(default_factory=dict)  # See `_Reconcile._apply_batches`.
    orphans: OrphanHistory = field(default_factory=OrphanHistory)


class TopologyReconciler:
    """Reconciles clusters' broker objects. Concurrent calls are safe only for different clusters."""

    def __init__(
        self, brokers: Brokers, index: Index, now: Callable[[], str], may_act: Callable[[], None] = lambda: None
    ) -> None:
        """`may_act` raises ApiError unless this replica holds the Lease."""
        self.brokers = brokers
        self.index = index
        self.now = now
        self.may_act = may_act
        self._rounds: dict[Key, _DriftCheckRound] = {}

    def reconcile(self, namespace: str, name: str) -> float | None:
        """Reconcile once. Return the seconds until the next time, or None if the cluster has nothing to manage.

        Raises:
            ApiError: the API server does not respond.
        """
        key = namespace, name
        progress = self._rounds.setdefault(key, _DriftCheckRound())
        try:
            again_s = _Reconcile(self, key, progress).run()
        except ApiError:
            progress.orphans.is_suspect = defaultdict(lambda: True)
            raise
        if again_s is None:
            del self._rounds[key]
            self.brokers.close(key)
        return again_s


class _Reconcile:
    def __init__(self, shared: TopologyReconciler, key: Key, progress: _DriftCheckRound) -> None:
        self._brokers, self._api, self._index = shared.brokers, shared.brokers.api, shared.index
        self._now, self._may_act = shared.now, shared.may_act
        self._key, self._round = key, progress
        self._began_s = self._index.clock()
        self._cluster: Json | None = None
        self._listed: set[tuple[str, str]] = set()  # The kinds and namespaces whose lists succeeded.
        self._failed_users: set[str] = set()  # The SyblineUsers that could not be applied, as owners.
        self._pending: dict[str, Resource] = {}  # By owner, those that new users of their namespace wait for.
        self._unsafe: dict[str, NotReady] = {}  # By owner, the edits that could not be applied together.
        self._batched: set[str] = set()  # The virtual hosts whose batch is done, so that their orphans may go.

    def run(self) -> float | None:
        try:
            cluster = self._cluster = self._brokers.find_cluster(self._key)
            if cluster["spec"].get("paused"):
                raise ClusterUnavailable(
                    Reason.CLUSTER_PAUSED, "reconciliation is paused, because the cluster has spec.paused"
                )
            self._topology = Topology(cluster, self._brokers.connect(cluster))
        except NotReady as error:
            return self._report_unavailable(ClusterUnavailable(error.reason, str(error)))
        self._orphans = OrphanSearch(self._brokers, self._index, self._key, self._topology, self._round.orphans)
        owned = {each for found in self._orphans.list_owned() for each in self._topology.equivalent_references(found)}
        resources = self._list_resources({each.namespace for each in owned})
        named = (each.owned for each in resources)  # This reconcile may create the virtual hosts that they name.
        self._topology.existing = {*map(self._topology.object_reference, resources), *named}
        self._topology.listed_namespaces = self._listed
        self._index.prune(self._key, listed={each.owned for each in resources}, owned=owned, before_s=self._began_s)
        if not resources and not owned:
            return None
        self._reporter = Reporter(self._api, self._now, len(resources))
        self._ends_s = self._index.clock() + limits.TOPOLOGY_RECONCILE_S
        try:
            wanted = {each.target for each in resources if each.kind == USER_KIND}
            for name in sorted(self._topology.users.keys() - wanted):  # first, because their logins may be revoked
                self._disable_user_if_restored(name)
            return min(self._apply_due_resources(resources), self._handle_due_orphans(resources))
        except ClusterUnavailable:  # The next reconcile reports it, unless it was only an election.
            return limits.REQUEUE_S

    @contextmanager
    def _pause_deadline(self) -> Iterator[None]:
        """Do not count a step that cannot be resumed. Otherwise, a slow one could be repeated for ever."""
        began_s = self._index.clock()
        yield
        self._ends_s += self._index.clock() - began_s

    def _list_resources(self, more: Iterable[str] = ()) -> list[Resource]:
        """Return the cluster's resources. A kind that cannot be listed in a namespace is skipped there."""
        found = []
        for namespace in filter(self._brokers.watches, sorted({*self._index.namespaces(self._key), *more})):
            for kind in KINDS:
                try:
                    items = self._api.list(API_VERSION, kind, namespace, {})
                except ApiError as error:
                    if error.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                        raise
                    log.warning("resources_not_listed", namespace=namespace, kind=kind, reason=str(error))
                    self._round.orphans.is_suspect[kind, namespace] = True
                    continue
                self._listed.add((kind, namespace))
                self._round.orphans.is_suspect[kind, namespace] &= not items
                found += [each for each in map(Resource, items) if each.cluster == self._key]
        return found

    def _report_unavailable(self, error: ClusterUnavailable) -> float | None:
        self._round.checked.clear()
        self._round.drifted.clear()
        self._round.orphans.missing_since_s.clear()
        resources = self._list_resources()
        reporter = Reporter(self._api, self._now, len(resources))
        ends_s = self._index.clock() + limits.TOPOLOGY_RETRY_S
        spec = {} if self._cluster is None else self._cluster["spec"]
        is_asleep = spec.get("hibernate") and not spec.get("paused")
        for resource in resources:
            if self._index.clock() >= ends_s:
                return 0.0  # The cluster may be back before all resources say that it is away.
            forbidden = self._check_scope(resource)
            if is_asleep and resource.was_applied and forbidden is None:
                reporter.report_hibernation(resource)
            else:
                reporter.report(resource, Outcome(), forbidden or error)
        if error.reason is Reason.CLUSTER_NOT_FOUND:
            existing = {each.owned for each in resources}
            self._index.prune(self._key, listed=existing, owned=(), before_s=self._began_s)
        if error.reason is not Reason.CLUSTER_UNREACHABLE:
            return limits.TOPOLOGY_ROUND_S if resources else None
        if resources:
            return limits.TOPOLOGY_RETRY_S
        # It may have queues whose resources were deleted. A cluster that is not bootstrapped has none.
        return limits.RECONCILE_IDLE_S if (self._cluster or {}).get("status", {}).get("clusterUid") else None

    # --- resources ---
    def _check_scope(self, resource: Resource) -> NotReady | None:
        if self._cluster is None:
            return None
        scope, cluster = TenantScope.of(self._cluster, resource.namespace, resource.vhost), "/".join(self._key)
        if resource.kind == VHOST_KIND and not scope.is_own:  # No entry in spec.tenants would help.
            return NotReady(Reason.NOT_ALLOWED, "; ".join(check_claimed_object_scope(resource, scope)))
        if not scope.prefixes:
            text = f"cluster {cluster} does not list {resource.namespace} in spec.tenants"
            where = f"the virtual host {resource.vhost!r}" if resource.vhost else "the default virtual host"
            return NotReady(Reason.NOT_ALLOWED, f"{text} for {where}")
        check = _CHECKS.get(resource.kind, check_claimed_object_scope)
        problems = "; ".join(check(resource, scope))
        return NotReady(Reason.NOT_ALLOWED, f"{problems} (spec.tenants of cluster {cluster})") if problems else None

    def _apply_due_resources(self, resources: list[Resource]) -> float:
        """Apply the resources that have changed or are due for a drift check. Return the seconds until the next run."""
        progress = self._round
        if progress.next_s is not None and self._began_s >= progress.next_s:
            progress.checked.clear()
            progress.drifted.clear()
            progress.next_s = None
        is_stale = False
        for group in self._due_resources_in_order(resources):
            if self._index.clock() >= self._ends_s:
                return 0.0  # List again, so that newer changes go first.
            self._may_act()
            were_slow = set(progress.slow)
            for resource, outcome, problem in self._apply_concurrently(group):
                is_stale |= not self._record(resource, outcome, problem)
            if progress.slow.keys() - were_slow:  # The whole cluster may be away, and further calls would wait too.
                return limits.TOPOLOGY_RETRY_S
        progress.checked -= progress.failed
        progress.failed.clear()
        if progress.next_s is None:
            progress.next_s = self._index.clock() + limits.TOPOLOGY_ROUND_S
        if progress.deferred_since_s.keys() - self._batched and not is_stale:
            return limits.ORPHAN_DELAY_S
        if progress.slow and not is_stale:
            return limits.TOPOLOGY_RETRY_S
        return limits.REQUEUE_S if is_stale else max(0.0, progress.next_s - self._index.clock())

    def _apply_concurrently(self, group: Sequence[Resource]) -> Iterable[_Applied]:
        outcomes = [Outcome() for _ in group]
        with ThreadPoolExecutor(len(group), "topology") as threads:  # A thread starts only when it is given work.
            problems = (threads.map if len(group) > 1 else map)(self._apply, group, outcomes)
            return list(zip(group, outcomes, problems, strict=True))

    def _record(self, resource: Resource, outcome: Outcome, problem: NotReady | ApiError | None) -> bool:
        """Report a resource, and count it for the round. Return False if its listed version was stale."""
        progress = self._round
        if (
            resource.kind == USER_KIND
            and isinstance(problem, NotReady)
            and not isinstance(problem, ClusterUnavailable)
            and problem.reason is not Reason.WAITING
        ):
            self._failed_users.add(resource.owner)
            self._disable_user_if_restored(resource.target)
        if isinstance(problem, ApiError) or not self._reporter.report(resource, outcome, problem):
            return False
        was_slow = progress.slow.pop(resource.owner, None) is not None
        if isinstance(problem, ClusterUnavailable):
            progress.slow[resource.owner] = self._index.clock()
            if not was_slow:  # It is tried again in this round.
                return True
        else:
            self._pending.pop(resource.owner, None)
        progress.checked.add(mark := self._version_key(resource))
        if problem is not None:
            progress.failed.add(mark)
        return True

    def _version_key(self, resource: Resource) -> object:
        about = self._topology.cluster["metadata"]
        return resource.version, about["uid"], about["generation"]

    def _due_resources_in_order(self, resources: list[Resource]) -> Iterator[list[Resource]]:
        """Yield the resources that have changed or are due for a drift check, in groups to apply one after another.

        The order is: changes that need no atomic batch, batched changes, new users, unchanged resources, and finally
        resources whose last apply timed out.
        """
        live = (each for each in resources if "deletionTimestamp" not in each.metadata)
        due = sorted(
            (each for each in live if self._version_key(each) not in self._round.checked), key=_apply_order_key
        )
        changed = self._find_changed(due)
        edits = {
            each.owner: each
            for each in due
            if each.owner in changed and belongs_in_batch(self._topology, each) and self._check_scope(each) is None
        }
        slow = {each.owner: self._round.slow[each.owner] for each in due if each.owner in self._round.slow}
        self._round.slow = dict(slow)
        self._pending = {each.owner: each for each in due if each.kind != USER_KIND and not each.was_applied}
        listed = {name for each in self._pending.values() for side in SIDES for name in each.spec.get(side) or ()}
        others = [each for each in due if each.owner not in edits and each.owner not in slow]
        for group in group_independent(self._topology, (each for each in others if each.owner in changed)):
            if not _is_new_user(group[0]):
                yield group
            elif group[0].target in listed and self._index.clock() < self._ends_s:
                self._create_user_without_secret(group[0])
        for each in self._apply_batches([*edits.values()], resources):
            del edits[each.owner]  # Those that remain wait for their batch.
            yield from () if each.owner in slow else [[each]]
        yield from ([each] for each in others if _is_new_user(each))
        yield from ([each] for each in others if each.owner not in changed)
        last = (each for each in due if each.owner in slow and each.owner not in edits)
        yield from ([each] for each in sorted(last, key=lambda each: slow[each.owner]))

    def _find_changed(self, due: list[Resource]) -> set[str]:
        """Return the owners of the resources that were edited, or whose objects have drifted."""
        drifted = self._round.drifted
        with self._pause_deadline():
            for each in (each for each in due if each.was_applied and each.version not in drifted):
                drifted[each.version] = self._check_scope(each) is None and has_drifted(self._topology, each)
        return {each.owner for each in due if not each.was_applied or drifted[each.version]}

    def _create_user_without_secret(self, resource: Resource) -> None:
        if resource.target in self._topology.users or self._check_scope(resource) is not None:
            return
        self._may_act()
        try:
            create_user_without_secret(self._api, self._topology, resource)
        except ClusterUnavailable:
            self._round.slow[resource.owner] = self._index.clock()
            raise
        except NotReady:
            return  # Its own turn reports that.

    def _defer_new_user_if_topology_pending(self, resource: Resource) -> None:
        """Raise NotReady for a new SyblineUser while other kinds of resources in its namespace await being applied.

        This withholds the user's Secret, so that applications do not connect before their queues and bindings exist.
        """
        if _is_new_user(resource):
            for each in (each for each in self._pending.values() if each.namespace == resource.namespace):
                raise NotReady(
                    Reason.WAITING, f"the user's Secret is not written until {each.owner} is applied or rejected"
                )

    def _apply_batches(self, edits: list[Resource], resources: list[Resource]) -> Iterator[Resource]:
        """Apply each virtual host's edits and deletions as one batch, and yield the edited resources.

        Deleting a policy or binding takes effect after a grace period of ORPHAN_DELAY_S. The batch waits up to that
        long, so that the edits and the deletion are applied atomically.
        """
        topology, progress, now_s = self._topology, self._round, self._index.clock()
        deleted = [*self._find_deletions(resources)]
        existing = {each.owner for each in resources}
        waiting = {
            each for each in deleted if each.owner not in existing and not self._orphans.is_due(each, self._began_s)
        }
        by_vhost: dict[str, list[Resource]] = {each.vhost: [] for each in deleted}
        for each in edits:
            by_vhost.setdefault(topology.vhost_key(each.vhost), []).append(each)
        for name in {topology.vhost_key(each.vhost) for each in resources} & topology.vhosts.keys() - progress.tidy:
            if name in by_vhost or has_temporary_objects(topology, topology.vhosts[name]):
                by_vhost.setdefault(name, [])
            else:
                progress.tidy.add(name)
        progress.tidy -= by_vhost.keys()
        self._batched = topology.vhosts.keys() - by_vhost.keys()
        deferred = {each.vhost for each in waiting}
        progress.deferred_since_s = {name: progress.deferred_since_s.get(name, now_s) for name in deferred}
        for name, own in by_vhost.items():
            if progress.deferred_since_s.get(name, -math.inf) + limits.ORPHAN_DELAY_S > self._began_s:
                continue
            self._may_act()
            gone = [each for each in deleted if each.vhost == name and each not in waiting]
            with self._pause_deadline():
                self._apply_batch(name, own, gone)
            yield from own

    def _apply_batch(self, name: str, edits: list[Resource], gone: list[OwnedObject]) -> None:
        vhost = self._topology.vhosts[name]
        try:
            unsafe = apply_together(self._topology, vhost, edits, gone, self._may_act)
            self._unsafe |= unsafe
            self._batched.update(() if unsafe else [name])
        except ClusterUnavailable:
            raise
        except NotReady as error:
            log.warning("changes_not_applied", vhost=vhost.about.name, reason=str(error))
            self._unsafe |= {each.owner: error for each in edits}

    def _find_deletions(self, resources: list[Resource]) -> Iterator[OwnedObject]:
        """Yield the policies and bindings that are to be deleted."""
        for owned, owner, final, doubt in self._find_orphans(resources):
            is_batchable = not owned.key.startswith((ClaimKind.VHOST, ClaimKind.EXCHANGE))
            if doubt is None and is_batchable and owned.kind in (POLICY_KIND, BINDING_KIND):
                with suppress(ValueError):  # `_handle_orphan` reports a claim that the operator has not written.
                    if choose_deletion_policy(self._topology, owned, owner, final) != "Retain":
                        yield owned

    def _apply(self, resource: Resource, outcome: Outcome) -> NotReady | ApiError | None:
        """Apply a resource. Return None, why it is not ready, or an ApiError for a write conflict on its Secret."""
        topology, restrict_to_scope = self._topology, _CONFINEMENTS.get(resource.kind, restrict_claimed_object_to_scope)
        scope = TenantScope.of(topology.cluster, resource.namespace, resource.vhost)
        try:
            if resource.kind == USER_KIND:
                outcome.drift += revoke_extra_privileges(topology, resource, scope)
            if (problem := self._check_scope(resource) or self._unsafe.get(resource.owner)) is not None:
                restrict_to_scope(topology, resource, scope)
                return problem
            if resource.kind == QUEUE_KIND:
                apply_queue(topology, resource, outcome)
            elif resource.kind == USER_KIND:
                self._defer_new_user_if_topology_pending(resource)
                apply_user(self._api, topology, resource, outcome, self._listeners)
            else:
                apply_and_claim_object(topology, resource, outcome)
        except NotReady as error:
            if not scope.is_own and not isinstance(error, ClusterUnavailable):
                with suppress(NotReady):  # An earlier spec still applies, and may have had a wider scope.
                    restrict_to_scope(topology, resource, scope)
            return error
        except ApiError as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            return error
        return None

    @cached_property
    def _listeners(self) -> Listeners:
        return Listeners(self._read_ca(), Amqp.model_validate(self._topology.cluster["spec"].get("amqp", {})))

    def _read_ca(self) -> str:
        """Return the CAs that clients must trust, or "" without TLS."""
        if not has_tls(self._topology.cluster):
            return ""
        names = self._topology.broker.names
        found = self._api.get("v1", "ConfigMap", names.namespace, names.client_ca_config_map) or {}
        if not (ca := found.get("data", {}).get(CA_KEY)):
            raise NotReady(Reason.SECRET_NOT_WRITTEN, f"the cluster's ConfigMap {names.client_ca_config_map} has no CA")
        return str(ca)

    # --- objects without a resource ---
    def _disable_user_if_restored(self, name: str) -> None:
        """Disable a user that was restored from a backup.

        It is safe without checking for a SyblineUser, because applying one enables the user again.
        """
        user = self._topology.users.get(name)
        if user is None or not self._topology.is_from_backup(user.owner):
            return
        self._may_act()
        try:
            if not disable_restored_user(self._topology, user):
                return
            reason, text = "UserDisabled", f"The restored user {name} is disabled, because no SyblineUser is applied"
        except Rejected as error:
            reason, text = "UserNotDisabled", f"The restored user {name} has no SyblineUser, and can log in: {error}"
        self._reporter.record_event(self._topology.cluster, "Warning", reason, text)

    def _find_orphans(self, resources: list[Resource]) -> list[Orphan]:
        """Return the orphans. A resource that is not allowed, or a SyblineUser that fails, replaces no deleted one."""
        allowed = (each for each in resources if self._check_scope(each) is None)
        with self._pause_deadline():
            return self._orphans.find(resources, [each for each in allowed if each.owner not in self._failed_users])

    def _handle_due_orphans(self, resources: list[Resource]) -> float:
        """Handle the orphans whose delay has passed. Return the seconds until the next check."""
        orphans, again_s = self._find_orphans(resources), limits.TOPOLOGY_ROUND_S
        self._orphans.remember_only(orphans)
        for orphan in orphans:
            awaits_batch = orphan.owned.kind != USER_KIND and orphan.owned.vhost not in self._batched
            if awaits_batch or not self._orphans.is_due(orphan.owned, self._began_s):
                again_s = min(again_s, limits.ORPHAN_DELAY_S)
                continue
            if self._index.clock() >= self._ends_s:
                return 0.0
            self._may_act()
            if event := self._orphans.handle(orphan, resources):
                self._reporter.record_event(self._topology.cluster, event.type, event.reason, event.message)
        return again_s


def _is_new_user(resource: Resource) -> bool:
    return resource.kind == USER_KIND and "appliedGeneration" not in resource.status


def _apply_order_key(resource: Resource) -> tuple[bool, int, str]:
    """Return a sort key: changed resources first, then by kind, then oldest first, so it wins name conflicts."""
    is_unchanged = resource.status.get("observedGeneration") == resource.metadata["generation"]
    return is_unchanged, KINDS.index(resource.kind), resource.created
