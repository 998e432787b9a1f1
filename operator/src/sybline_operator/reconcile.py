"""Reconciles one cluster: observes it, repairs its objects, plans, takes at most one step and writes the status.

Every change triggers the same stateless `reconcile`. Concurrent reconciles by two operators are safe, because objects
are applied whole and membership changes carry the expected version.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from http import HTTPStatus
from typing import Final

from sybline_operator import limits
from sybline_operator.cluster.admin_reset import AdminReset
from sybline_operator.cluster.backup_requests import BackupRequests
from sybline_operator.cluster.backups import BackupReport, Backups
from sybline_operator.cluster.broker_admin import AdminError, BrokerAdmin
from sybline_operator.cluster.common_metadata import common_metadata_writes
from sybline_operator.cluster.console import POLLED_REASONS, console_condition, reconcile_console
from sybline_operator.cluster.execute import execute_step, repair_stateful_set
from sybline_operator.cluster.final_backup import FinalBackup
from sybline_operator.cluster.foreign_objects import find_foreign_objects
from sybline_operator.cluster.given_definitions import DefinitionsFileCheck, read_definitions
from sybline_operator.cluster.given_secrets import find_secret_problems
from sybline_operator.cluster.idempotent_apply import (
    ForeignObjectError,
    apply_if_changed,
    delete_if_owned,
    is_rejection,
    protect_from_pruning,
    rejection_condition,
    try_write,
)
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.limit_ranges import read_container_limits
from sybline_operator.cluster.observe import observe
from sybline_operator.cluster.pod_monitor import reconcile_pod_monitor
from sybline_operator.cluster.restore import Restore
from sybline_operator.cluster.services import apply_services
from sybline_operator.cluster.storage_trial import reconcile_trial
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.json_object import Json
from sybline_operator.manifests import configuration, disruption, network, workload
from sybline_operator.manifests.common import Owner, Wanted, belongs_to_cluster
from sybline_operator.manifests.template_summary import read_template_summary, summarise_template
from sybline_operator.metrics import Metrics
from sybline_operator.names import APPROVE_ANNOTATION, GROUP, HTTP_PORT, KIND, RECOVER_ANNOTATION, VERSION, Names
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.disks import pvc_owner_patches, pvc_served_patches
from sybline_operator.planning.losses import may_accept_clients, pdb_min_available
from sybline_operator.planning.missing_secrets import await_secrets, describe_lost_secret
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import AWAKE, FOR_THE_USER, HIBERNATED, Refusal
from sybline_operator.planning.recovery import completed_recovery_status
from sybline_operator.planning.restarts import DesiredTemplate, PendingRestart, assess_disk_move, assess_restart
from sybline_operator.planning.steps import (
    AddMember,
    BeginRecovery,
    FinishRecovery,
    PermitFounding,
    PromoteMember,
    RecordFounding,
    ReplaceDisk,
    RestartPod,
    Step,
)
from sybline_operator.planning.storage_class import moving_to_status, needs_trial
from sybline_operator.resource.parsing import SpecError, check_references, parse_minimal_spec, parse_spec
from sybline_operator.resource.spec import AdminLoginValue, ClusterSpec
from sybline_operator.status import (
    Condition,
    build_cluster_status,
    has_changed,
    list_remarks,
    merge_conditions,
    ready_condition,
    refresh_in_s,
    stalled_condition,
    with_problems,
    with_unready_reason,
)
from sybline_operator.tls.reconciler import CertificateReconciler, Report

API_VERSION = f"{GROUP}/{VERSION}"
_UNKNOWN: Final = ClusterSpec()  # Placeholder for a spec that cannot be used at all.
# These steps wait until all objects are written. Otherwise members start with old settings, or the disruption budget
# does not count them.
_NEEDS_ALL_WRITTEN: Final = (AddMember, PromoteMember, RestartPod, ReplaceDisk, BeginRecovery)


@dataclass(frozen=True, slots=True)
class Context:
    """The connections and settings that a reconcile needs."""

    api: KubernetesApi
    default_image: str
    now: Callable[[], str]  # RFC 3339
    operator_namespace: str = ""  # Empty if the operator runs outside Kubernetes.
    may_act: Callable[[], None] = lambda: None  # Raises ApiError unless this replica holds the Lease.
    metrics: Metrics = field(default_factory=Metrics)
    # Called with the addresses (host, port) of the members that serve; see `process/silence.py`.
    follow: Callable[[tuple[str, str], list[tuple[str, int]]], None] = lambda _key, _members: None


def reconcile(context: Context, namespace: str, name: str) -> float | None:
    """Reconcile a cluster once. Return the seconds until the next reconcile, or None if it does not exist.

    Raises:
        ApiError: the API server does not respond.
    """
    body = context.api.get(API_VERSION, KIND, namespace, name)
    if body is None:
        BackupRequests(context.api, Names(namespace, name), context.now()).mark_all_pending(
            "ClusterNotFound", f"there is no {KIND} {name} in {namespace}"
        )
        return None
    if "deletionTimestamp" in body["metadata"]:
        return limits.RECONCILE_IDLE_S
    names = Names.of(body)
    spec, refused = _read_spec(body.get("spec", {}), names)
    given = read_definitions(context.api, names, spec.definitions)
    wanted = Wanted(
        spec,
        names,
        Owner(name, body["metadata"]["uid"]),
        context.default_image,
        context.operator_namespace,
        given.digest,
        read_container_limits(context.api, namespace),
    )
    try:
        return _Reconcile(context, body, wanted, refused, given).run()
    except ApiError as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
        # An object changed meanwhile, so decide again on the new state.
        return limits.REQUEUE_S


def _read_spec(raw: Json, names: Names) -> tuple[ClusterSpec, str]:
    """Return the spec, or its usable part, and the validation errors, which are "" for a valid spec."""
    try:
        spec = parse_spec(raw)
        check_references(spec, names)
        return spec, ""
    except SpecError as error:
        refused = "; ".join(error.problems)
    try:
        return parse_minimal_spec(raw), refused
    except SpecError:
        return _UNKNOWN, refused


@dataclass(frozen=True, slots=True)
class _Outcome:
    """What a reconcile has seen, planned and done."""

    seen: ObservedCluster
    goal: Goal
    pending: PendingRestart | None
    plan: Plan
    children: list[Condition]
    done: str  # The message of the step.
    error: str
    is_invalid: bool  # The API server has rejected the step as invalid.


class _Reconcile:
    def __init__(
        self, context: Context, body: Json, wanted: Wanted, refused: str, definitions: DefinitionsFileCheck
    ) -> None:
        self._context = context
        self._wrong_definitions = definitions.problems
        # The reasons with which only a user can help this time. A missing file or Secret may still come.
        self._certain = {Refusal.SPEC_REFUSED} if refused or (definitions.digest and definitions.problems) else set()
        self._certain.add(Refusal.LOGIN_REFUSED)  # Unless a reset or the administrator's Secret is awaited.
        self._refused = refused
        # Once the cluster runs, a foreign object holds up only what needs it.
        is_new = not body.get("status", {}).get("clusterUid")
        self._foreign = "; ".join(find_foreign_objects(context.api, wanted)) if is_new else ""
        self._may_act = not (wanted.spec.paused or refused or self._foreign)
        self._api = context.api
        self._now = datetime.fromisoformat(context.now())
        self._body = body
        self._wanted = wanted
        self._template = workload.pod_template(wanted)
        self._wish = DesiredTemplate(
            workload.template_hash(self._template),
            summarise_template(wanted, configuration.settings_requiring_restart(wanted)),
        )
        self._recorder = EventRecorder(context.api, context.metrics, body, context.now)
        self._final = FinalBackup(context.api, body, now=context.now(), record=self._patch_status_early)
        self._unwritten = ""  # why the API server could not write some objects

    def run(self) -> float:
        certificates = self._build_certificate_reconciler()
        certificates.prepare()
        names, spec, now = self._wanted.names, self._wanted.spec, self._context.now()
        observing = observe(self._api, names, self._body, spec=spec, now=now, new_admin=certificates.new_admin)
        with observing as (seen, admin):
            members = [(pod.ip, HTTP_PORT) for pod in seen.pods if pod.ready and pod.ip]
            self._context.follow((names.namespace, names.cluster), members)
            if not self._resource_still_exists(as_read=True):
                return limits.REQUEUE_S
            outcome = self._act(replace(seen, foreign_object=self._foreign or seen.foreign_object), admin)
        if not self._resource_still_exists():  # the step may have taken seconds
            return limits.REQUEUE_S
        report = certificates.finish(outcome.seen)
        status, facts = self._build_status(outcome, report)
        backups = self._reconcile_backups(outcome.seen, facts)
        self._complete_status(status, facts, outcome, backups)
        refresh_s = self._write_status(status, facts)
        return _choose_delay_s(outcome, facts, report, backups, refresh_s)

    def _act(self, seen: ObservedCluster, admin: BrokerAdmin | None) -> _Outcome:
        """Repair the objects, plan, and take at most one step."""
        if self._body.get("status", {}).get("leader"):  # The rest may take seconds while a node is lost.
            self._patch_status_early({"leader": seen.leader})
        if self._may_act:
            self._advance_final_backup(seen)
        goal, pending = self._goal(seen)
        if self._may_act:
            seen = self._try_storage_class(goal, seen)
            self._patch_status_early({"movingToStorageClass": moving_to_status(goal, seen)})
            seen = self._reset_admin(seen)
            missing = list(dict.fromkeys(self._ensure_pod_prerequisites(seen)))
            children = self._apply_children(seen, missing)
        else:
            missing, children = [], self._child_conditions_while_suspended(seen)
        plan = make_plan(goal, seen)
        if isinstance(plan.step, PermitFounding) and seen.claims:  # It makes the admin Secret's login a ROOT user.
            foreign = "; ".join(find_foreign_objects(self._api, self._wanted, is_bootstrap=True))
            plan = make_plan(goal, seen := replace(seen, foreign_object=foreign))
        plan = await_secrets(plan, missing, seen, has_certificate=self._has_certificate(seen))
        if self._may_act:
            plan = self._final.explain(self._restore(plan, seen))
            if self._final.is_failing:
                self._certain.add(Refusal.BACKUP_FAILED)
        return _Outcome(seen, goal, pending, plan, children, *self._execute_step(plan, admin, seen))

    def _build_status(self, outcome: _Outcome, certificates: Report) -> tuple[Json, list[Condition]]:
        """Return the status and the conditions of the members, their certificates and the other objects."""
        status, facts = build_cluster_status(
            outcome.seen,
            outcome.plan,
            outcome.goal,
            generation=self._body["metadata"]["generation"],
            pending=outcome.pending,
            last_error=outcome.error,
            done=outcome.done,
            unwritten=self._unwritten,
        )
        if isinstance(outcome.plan.step, RecordFounding | FinishRecovery):
            status |= _bootstrap_status(outcome.plan.step)
        if not self._refused:
            status["amqp"] = self._wanted.spec.amqp.to_status()
        status["image"] = status["image"] or self._as_rolled_out(outcome.seen).image
        certificates.add_to(status, facts)
        return status, facts + outcome.children

    def _complete_status(self, status: Json, facts: list[Condition], outcome: _Outcome, backups: BackupReport) -> None:
        """Add the backups, and then what sums up all conditions: Ready, Stalled and the phase."""
        status["backup"] = backups.status
        facts += backups.conditions
        invalid = [outcome.error] if outcome.is_invalid else []
        if backups.invalid:
            invalid.append(backups.invalid)
        if invalid:
            earlier = [fact for fact in outcome.children if fact.type == "SpecValid"]
            facts.append(_invalid_spec_condition(invalid, *earlier))
            self._certain.add(Refusal.SPEC_REFUSED)
        ready = ready_condition(facts)
        facts += [ready, stalled_condition(facts, certain=self._certain)]
        if outcome.plan.step is None and self._may_act:
            status["phase"] = with_unready_reason(status["phase"], ready, is_done=outcome.plan.is_done)
        oidc = self._wanted.spec.oidc
        remarks = list_remarks(outcome.seen, outcome.plan, backups.warning, oidc.scope_warning if oidc else "")
        status["phase"] = with_problems(status["phase"], facts, remarks)

    def _advance_final_backup(self, seen: ObservedCluster) -> None:
        self._final.advance(self._as_rolled_out(seen), seen)
        if self._final.shuts_out_clients or self._final.is_preparing:  # The console follows, whatever the spec says.
            spec = self._wanted.spec.model_copy(update={"hibernate": self._final.shuts_out_clients})
            self._wanted = replace(self._wanted, spec=spec)

    def _reset_admin(self, seen: ObservedCluster) -> ObservedCluster:
        reset = AdminReset(self._api, self._wanted, record=self._patch_status_early, notify=self._recorder.record_event)
        try:
            resetting = reset.advance(self._body, seen)
        except ForeignObjectError as error:
            return replace(seen, locked_out=seen.locked_out and f"the password is not reset: {error}")
        if resetting:
            self._certain.discard(Refusal.LOGIN_REFUSED)
            return replace(seen, locked_out=resetting)
        return seen

    def _try_storage_class(self, goal: Goal, seen: ObservedCluster) -> ObservedCluster:
        wanted, now = self._as_rolled_out(seen), self._context.now()
        return replace(seen, trial=reconcile_trial(self._api, wanted, now, is_needed=needs_trial(goal, seen)))

    def _restore(self, plan: Plan, seen: ObservedCluster) -> Plan:
        restore = Restore(
            self._api,
            self._wanted,
            now=self._context.now(),
            record=self._patch_status_early,
            notify=self._recorder.record_event,
        )
        plan = restore.advance(plan, seen, partial(self._why_blocked, PermitFounding()))
        if restore.needs_user:
            self._certain.add(Refusal.RESTORE_FAILED)
        return plan

    def _as_rolled_out(self, seen: ObservedCluster) -> Wanted:
        """Return the desired state of the Jobs and the console, which keep the members' image."""
        return workload.with_image_of(seen.revision if seen.workload is None else seen.workload.template, self._wanted)

    def _reconcile_backups(self, seen: ObservedCluster, facts: list[Condition]) -> BackupReport:
        before = self._body.get("status", {}).get("backup") or {}
        backups = Backups(self._api, self._as_rolled_out(seen), before, now=self._context.now())
        if not self._may_act:
            return backups.report()
        is_available = any(fact.type == "Available" and fact.is_true for fact in facts)
        return backups.reconcile(
            is_bootstrapped=bool(seen.bootstrapped_uid),
            is_available=is_available,
            is_asleep=any(fact.type == HIBERNATED and fact.reason != AWAKE for fact in facts),
        )

    def _resource_still_exists(self, *, as_read: bool = False) -> bool:
        """Return whether the SyblineCluster still exists and, with `as_read`, whether its spec is unchanged.

        `kubectl delete --cascade=orphan` removes the owner references of all objects. If the operator wrote them again,
        the garbage collector would delete what the user wanted to keep.
        """
        names, metadata = self._wanted.names, self._body["metadata"]
        now = self._api.get(API_VERSION, KIND, names.namespace, names.cluster)
        return (
            now is not None
            and now["metadata"]["uid"] == metadata["uid"]
            and "deletionTimestamp" not in now["metadata"]
            and not (as_read and now["metadata"]["generation"] != metadata["generation"])
        )

    def _build_certificate_reconciler(self) -> CertificateReconciler:
        """Return the certificate reconciler. It runs even with an invalid spec, because certificates still expire."""
        spec = self._wanted.spec
        return CertificateReconciler(
            self._api,
            self._wanted,
            self._recorder,
            now=self._now,
            before=self._body.get("status", {}).get("tls", {}),
            may_write=not (spec.paused or self._foreign) and spec is not _UNKNOWN,
        )

    def _goal(self, seen: ObservedCluster) -> tuple[Goal, PendingRestart | None]:
        """Return the goal and what awaits an approval: a rolling restart, or after that the move of the disks."""
        spec, annotations = self._wanted.spec, self._body["metadata"].get("annotations", {})
        approval, pending, move = annotations.get(APPROVE_ANNOTATION, ""), None, None
        if not self._refused:
            pending = assess_restart(self._wish, seen, spec.restarts, approved_with=approval, now=self._now)
            move = assess_disk_move(
                spec.storage.class_name,
                seen,
                spec.restarts,
                replicas=spec.replicas,
                approved_with=approval,
                now=self._now,
            )
        goal = Goal(
            replicas=spec.replicas,
            template_hash=self._wish.hash,
            template_summary=self._wish.template_summary.annotation(),
            may_restart=pending is None or pending.may_restart,
            may_repair=pending is None or pending.may_repair,
            affects_scheduling=pending is None or pending.affects_scheduling,
            restart_why="" if pending is None else "; ".join(pending.changes),
            delete_claims=spec.storage.retention.on_scale_down == "Delete",
            paused=spec.paused,
            hibernate=bool(spec.hibernate),
            spec_refused=self._refused,
            storage_size=spec.storage.size,
            storage_class=spec.storage.class_name,
            may_move_disks=pending is None and move is not None and move.may_restart,
            memory_limit=str((spec.resources.get("limits") or {}).get("memory", "")),
            may_share_nodes=spec.scheduling.topology_spread_constraints == [],
            recovery=annotations.get(RECOVER_ANNOTATION, ""),
        )
        return self._final.adjust_goal(goal), pending or move

    def _execute_step(self, plan: Plan, admin: BrokerAdmin | None, seen: ObservedCluster) -> tuple[str, str, bool]:
        """Execute the step. Return its message, its error, and whether the API server rejected it as invalid."""
        if plan.step is None:
            return "", "", False
        if isinstance(plan.step, RecordFounding | FinishRecovery):
            self._patch_status_early(_bootstrap_status(plan.step))
        try:
            if held_up := self._why_blocked(plan.step):
                return "", held_up, False
            self._context.may_act()  # the API client does not check this for a change of membership
            text = execute_step(plan.step, self._api, admin, self._wanted, seen)
        except (ApiError, AdminError) as error:
            if isinstance(error, ApiError) and error.status == HTTPStatus.CONFLICT:
                raise
            return "", str(error), isinstance(error, ApiError) and is_rejection(error)
        if text:
            self._recorder.record_step(type(plan.step).__name__, text)
        return text, "", False

    def _why_blocked(self, step: Step) -> str:
        """Return why Kubernetes objects that the step requires, such as the NetworkPolicy, are not applied, or "".

        Raises:
            ApiError: the objects cannot be read.
        """
        names, policy = self._wanted.names, self._wanted.spec.network_policy
        if isinstance(step, PermitFounding) and policy.enabled:
            found = self._api.get(*network.POLICY, names.namespace, names.network_policy)
            if found is None or not belongs_to_cluster(found, names):
                return f"without the NetworkPolicy {names.network_policy} every pod could connect"
        return self._unwritten if isinstance(step, _NEEDS_ALL_WRITTEN) else ""

    def _patch_status_early(self, status: Json) -> None:
        """Patch changed status fields immediately, instead of at the end of the reconcile.

        For example, the cluster UID is saved before the step that completes the bootstrap. Otherwise an operator crash
        after that step could lose the UID, and allow a second bootstrap.
        """
        before = self._body.get("status", {})
        if has_changed(status, before):
            self._patch_status(status)
            self._body["status"] = {**before, **status}

    def _write_status(self, status: Json, facts: list[Condition]) -> float:
        """Write the status if it has changed or is due for a refresh. Return the seconds until the next refresh."""
        before, metadata, now = self._body.get("status", {}), self._body["metadata"], self._context.now()
        status["conditions"] = merge_conditions(
            facts, before.get("conditions", []), generation=metadata["generation"], now=now
        )
        self._context.metrics.clusters.update((metadata["namespace"], metadata["name"]), status)
        refresh_s = refresh_in_s(before, now)
        if refresh_s and not has_changed(status, before):
            return refresh_s
        self._patch_status({**status, "observedAt": now})
        self._recorder.record_blocking_conditions(facts)
        return limits.STATUS_REFRESH_S

    def _patch_status(self, status: Json) -> None:
        """Write into the status of the resource that was read at the beginning.

        Raises:
            ApiError: with status 409 if the resource changed meanwhile, because the decision may be wrong by now.
        """
        metadata = self._body["metadata"]
        metadata["resourceVersion"] = self._api.patch_status(
            API_VERSION, KIND, metadata["namespace"], metadata["name"], status, version=metadata["resourceVersion"]
        )

    def _has_certificate(self, seen: ObservedCluster) -> bool:
        """Return whether the TLS Secret exists. This is checked only before the first pods are created."""
        names = self._wanted.names
        if seen.workload is not None or not self._wanted.spec.tls.enabled:
            return True
        return self._api.get("v1", "Secret", names.namespace, names.tls_secret) is not None

    def _ensure_pod_prerequisites(self, seen: ObservedCluster) -> Iterator[str]:
        """Create the generated Secrets, and yield each missing or invalid input that would keep pods from starting."""
        yield from self._apply_secrets(seen)
        for value, problem in find_secret_problems(self._api, self._wanted):
            if isinstance(value, AdminLoginValue):
                self._certain.discard(Refusal.LOGIN_REFUSED)
            yield problem
        yield from self._wrong_definitions

    # --- objects whose changes restart no member ---
    def _apply_secrets(self, seen: ObservedCluster) -> Iterator[str]:
        """Create the generated Secrets once, and yield why one is missing.

        A deleted Secret is not regenerated while its value may be in use. A new password would lock users out, and
        members that restart with a new peer secret could not reach the running ones.
        """
        names = self._wanted.names
        for name, build, is_in_use in (
            (names.admin_secret, configuration.admin_secret, bool(seen.claims)),
            (names.peer_secret, configuration.peer_secret, any(pod.running for pod in seen.pods)),
        ):
            if name == names.given_admin_secret or self._api.get("v1", "Secret", names.namespace, name) is not None:
                continue
            if is_in_use:
                self._certain.add(Refusal.SPEC_REFUSED)
                yield describe_lost_secret(name, seen)
                continue
            body = build(self._wanted, secrets.token_urlsafe(limits.PASSWORD_BYTES))
            if error := try_write(partial(self._api.create, body)):
                yield str(error)

    def _config_map(self, seen: ObservedCluster) -> Json:
        """Return the configuration ConfigMap. Restart-only settings keep their old values until the rollout begins."""
        applied = None if seen.workload is None else read_template_summary(seen.workload.template_summary)
        starting_with = None if applied is None else applied.settings
        file = configuration.settings_file(self._wanted, starting_with=starting_with, present=seen.settings_file)
        return configuration.config_map(self._wanted, file, starting_with=starting_with)

    def _apply_children(self, seen: ObservedCluster, missing: list[str]) -> list[Condition]:
        """Apply the objects whose change restarts no member, and return conditions about them.

        `missing` holds the error messages about missing or invalid Secrets and definitions.
        """
        has_served = may_accept_clients(self._wanted.spec.replicas, seen)
        errors = apply_services(self._api, self._wanted, is_open=has_served and not self._final.shuts_out_clients)
        errors += self._apply_objects(seen)
        if has_served:
            errors += filter(None, map(try_write, self._pvc_writes(pvc_served_patches(seen))))
        self._unwritten = "; ".join(str(error) for error in errors if not is_rejection(error))
        rejected = [
            rejection_condition("SpecValid", Refusal.SPEC_REFUSED, each) for each in errors if is_rejection(each)
        ]
        wrong = [_invalid_spec_condition(missing, *rejected)] if missing or rejected else []
        console = reconcile_console(self._api, self._as_rolled_out(seen), self._context.now())
        return [*wrong, reconcile_pod_monitor(self._api, self._wanted, seen), console]

    def _apply_objects(self, seen: ObservedCluster) -> Iterator[ApiError]:
        """Apply the objects and yield the errors. An object that cannot be written does not hold up the others."""
        api, wanted = self._api, self._wanted
        needed = pdb_min_available(wanted.spec.replicas, seen)
        policy = wanted.spec.network_policy
        bodies = [disruption.service_account(wanted), network.peer_service(wanted), self._config_map(seen)]
        if policy.enabled:
            bodies.append(network.network_policy(wanted, is_open=not self._final.shuts_out_clients))
        if needed is not None:
            bodies.append(disruption.disruption_budget(wanted, pods_needed=needed))
        writes: list[Callable[[], object]] = [partial(apply_if_changed, api, wanted.names, body) for body in bodies]
        if needed is None:
            writes.append(partial(delete_if_owned, api, wanted, *disruption.BUDGET, wanted.names.disruption_budget))
        if not policy.enabled:
            writes.append(partial(delete_if_owned, api, wanted, *network.POLICY, wanted.names.network_policy))
        # These go first, because they fail if a claim has changed since it was read.
        writes += self._pvc_writes(pvc_owner_patches(wanted, seen))
        writes += common_metadata_writes(api, wanted)
        writes += [partial(protect_from_pruning, api, wanted.names, secret) for secret in wanted.names.retained_secrets]
        writes.append(partial(repair_stateful_set, api, wanted, seen, template=self._template))
        return filter(None, map(try_write, writes))

    def _pvc_writes(self, patches: Iterable[tuple[str, Json]]) -> list[Callable[[], object]]:
        patch = partial(self._api.patch, "v1", "PersistentVolumeClaim", self._wanted.names.namespace)
        return [partial(patch, claim, body) for claim, body in patches]

    def _child_conditions_while_suspended(self, seen: ObservedCluster) -> list[Condition]:
        """Return the conditions about the objects of a cluster that is paused or has an invalid spec."""
        return [
            *self._orphan_retained_pvcs(seen),
            console_condition(self._api, self._wanted.names, self._context.now()),
        ]

    def _orphan_retained_pvcs(self, seen: ObservedCluster) -> list[Condition]:
        """Remove the PVCs' owner references if the spec retains volumes, even if the rest of it is invalid."""
        spec = self._wanted.spec
        if spec.paused or spec is _UNKNOWN or seen.foreign_object or spec.storage.retention.on_delete == "Delete":
            return []
        writes = self._pvc_writes(pvc_owner_patches(self._wanted, seen))
        refused = [str(error) for error in map(try_write, writes) if error]
        return [_invalid_spec_condition([self._refused, *refused])] if refused else []


def _invalid_spec_condition(why: Iterable[str], *others: Condition) -> Condition:
    """Return the condition SpecValid, which sums up these messages and `others`."""
    parts = [Condition("SpecValid", False, Refusal.SPEC_REFUSED, text) for text in why]
    parts += [part for each in others for part in each.parts or (each,)]
    return Condition("SpecValid", False, parts[0].reason, "; ".join(each.message for each in parts), parts=tuple(parts))


def _choose_delay_s(
    outcome: _Outcome, facts: list[Condition], certificates: Report, backups: BackupReport, refresh_s: float
) -> float:
    """Return the seconds until the next reconcile. The status needs one within `refresh_s`."""
    if not certificates.is_quiet:
        return limits.REQUEUE_S
    if backups.is_running:
        refresh_s = min(refresh_s, limits.RECONCILE_DEGRADED_S)
    waits_for_user = outcome.goal.paused or outcome.is_invalid or outcome.plan.refusal in FOR_THE_USER
    return min(refresh_s, requeue_after_s(facts, is_done=outcome.plan.is_done, waits_for_user=waits_for_user))


def requeue_after_s(facts: Iterable[Condition], *, is_done: bool, waits_for_user: bool = False) -> float:
    """Return the seconds until the next reconcile if nothing changes.

    `waits_for_user` means that only a user's change can help, which triggers a reconcile anyway.
    """
    if waits_for_user:
        return limits.RECONCILE_DEGRADED_S
    if not is_done:
        return limits.REQUEUE_S
    # The console's pods are not watched, so they are polled while they do not run.
    is_degraded = any((fact.type == "Degraded" and fact.is_true) or fact.reason in POLLED_REASONS for fact in facts)
    return limits.RECONCILE_DEGRADED_S if is_degraded else limits.RECONCILE_IDLE_S


def _bootstrap_status(step: RecordFounding | FinishRecovery) -> Json:
    """Return the part of the status that records the bootstrap."""
    status: Json = {"clusterUid": str(step.cluster_uid)}
    if isinstance(step, FinishRecovery):
        status["recovery"] = completed_recovery_status(step.request)
    return status
