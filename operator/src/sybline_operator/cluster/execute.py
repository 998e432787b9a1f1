"""Executes a planned step: membership changes through the broker's admin API, the rest through Kubernetes.

A rejected step changes nothing. The next reconcile observes the cluster and plans again.
"""

from http import HTTPStatus

from sybline_operator.cluster import recovery_record
from sybline_operator.cluster.broker_admin import BrokerAdmin
from sybline_operator.cluster.claims import resize_patch
from sybline_operator.cluster.idempotent_apply import delete_if_owned
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.crash_points import reach_crash_point
from sybline_operator.json_object import Json
from sybline_operator.manifests import configuration, workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.disruption import BUDGET
from sybline_operator.names import LEFT_ANNOTATION
from sybline_operator.planning.disks import pvc_template_size
from sybline_operator.planning.losses import majority
from sybline_operator.planning.observation import FenceTarget, ObservedCluster
from sybline_operator.planning.steps import (
    AddMember,
    BeginRecovery,
    CancelRecovery,
    DeleteClaim,
    ExpandClaim,
    FenceMember,
    FinishRecovery,
    HandOver,
    OrderRecovery,
    PermitFounding,
    PromoteMember,
    RecordFounding,
    RemoveMember,
    RenewBlankDisk,
    ReplaceDisk,
    ReplaceWorkload,
    RestartPod,
    SetReplicas,
    Step,
    TakeMessages,
    UpdateMember,
    WithdrawFounding,
    WriteTemplate,
)


def execute_step(
    step: Step, api: KubernetesApi, admin: BrokerAdmin | None, wanted: Wanted, seen: ObservedCluster
) -> str:
    """Execute a step and return its event message, or "" if the next reconcile has to retry it.

    Raises:
        ApiError, AdminError: the step was rejected, or its outcome is not known.
    """
    name = type(step).__name__
    reach_crash_point(f"before-{name}")
    text = _dispatch_step(step, api, admin, wanted, seen)
    reach_crash_point(f"after-{name}")
    return text


def _dispatch_step(
    step: Step, api: KubernetesApi, admin: BrokerAdmin | None, wanted: Wanted, seen: ObservedCluster
) -> str:
    names = wanted.names
    match step:
        case PermitFounding():
            api.apply(configuration.seed_config_map(wanted, voters_awaited=majority(wanted.spec.replicas)))
            return f"{names.pod(0)} may bootstrap the cluster"
        case WithdrawFounding():
            delete_if_owned(api, wanted, "v1", "ConfigMap", names.seed_config_map)
            return "No pod may bootstrap the cluster now, because existing disks may belong to one"
        case RenewBlankDisk(victim):
            _delete_pod_and_pvc(api, names.namespace, victim)
            return f"Replacing {victim.pod} and its empty disk, so that the new pod bootstraps the cluster"
        case RecordFounding():
            delete_if_owned(api, wanted, "v1", "ConfigMap", names.seed_config_map)
            return (
                "The cluster is bootstrapped"
                if seen.has_seed or seen.was_restored
                else "The disks belong to an existing cluster, which continues"
            )
        case SetReplicas():
            _write_stateful_set(api, wanted, seen, replicas=step.replicas, template_is_new=False)
            return f"Scaled the StatefulSet to {step.replicas}: {step.why}"
        case WriteTemplate():
            assert seen.workload is not None
            replicas = seen.workload.replicas
            _write_stateful_set(api, wanted, seen, replicas=replicas, template_is_new=True)
            if not step.why:
                return "Updated the description of the pod template; no member is restarted"
            return f"Applied a new pod template: {step.why}"
        case RestartPod():
            return _restart_pod(step, api, wanted, seen)
        case ReplaceDisk(victim):
            api.delete("v1", "PersistentVolumeClaim", names.namespace, victim.claim, uid=victim.claim_uid)
            reach_crash_point("claim-deleted")
            name = wanted.spec.storage.class_name
            why = "it gets a new disk of the " + (f"storage class {name!r}" if name else "default storage class")
            return _restart_pod(RestartPod(victim.pod, victim.pod_uid, why), api, wanted, seen)
        case DeleteClaim():
            api.delete("v1", "PersistentVolumeClaim", names.namespace, step.claim, uid=step.uid)
            return f"Deleted the disk {step.claim} of a member that has left"
        case ExpandClaim():
            patch = resize_patch(step.uid, step.size)
            api.patch("v1", "PersistentVolumeClaim", names.namespace, step.claim, patch)
            return f"Requested {step.size} for the disk {step.claim}"
        case ReplaceWorkload():
            key = ("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
            api.delete(*key, uid=step.uid, orphan=True)
            what = f"disks of {step.size}" if step.size else "the class, labels and annotations of new claims"
            return f"Replacing the StatefulSet for {what}; its pods stay"
        case BeginRecovery() | FenceMember() | OrderRecovery() | CancelRecovery() | FinishRecovery():
            return _execute_recovery_step(step, api, wanted)
        case _:
            assert admin is not None
            return _execute_membership_step(step, admin, wanted)


def _restart_pod(step: RestartPod, api: KubernetesApi, wanted: Wanted, seen: ObservedCluster) -> str:
    """Delete a pod, by eviction if the cluster stays available without it.

    An eviction counts against the PodDisruptionBudget at once, so a concurrent node drain cannot stop a second member.
    The pod is deleted directly where the budget could block forever: with one or two voters, or if this pod is itself
    unready. Return the event message, or "" if the eviction must be retried.
    """
    text, where = f"Restarting {step.pod}: {step.why}", wanted.names.namespace
    is_ready = any(pod.uid == step.uid and pod.ready for pod in seen.pods)
    if is_ready and len(seen.voters) > 2:
        try:
            if api.evict(where, step.pod, uid=step.uid):
                return text
            if not _blocks_all_evictions(api, wanted, seen):
                return ""
        except ApiError as error:
            # This status means that a second budget covers the pods, which blocks drains as well.
            if error.status != HTTPStatus.INTERNAL_SERVER_ERROR:
                raise
    api.delete("v1", "Pod", where, step.pod, uid=step.uid)
    return text


def _blocks_all_evictions(api: KubernetesApi, wanted: Wanted, seen: ObservedCluster) -> bool:
    """Return whether the PodDisruptionBudget forbids all evictions although every member's pod is ready.

    Waiting could deadlock: a member may lag until it is restarted, or the budget may not be managed by the operator.
    Deleting the pod directly is safe in this state, because the budget keeps node drains from evicting a second member.
    """
    budget = api.get(*BUDGET, wanted.names.namespace, wanted.names.disruption_budget)
    if budget is None:
        return True
    reported = budget.get("status", {})
    return (
        reported.get("observedGeneration") == budget["metadata"]["generation"]
        and reported["currentHealthy"] >= len(seen.stateful_set_members)
        and not reported["disruptionsAllowed"]
        and not reported.get("disruptedPods")
    )


def _delete_pod_and_pvc(api: KubernetesApi, namespace: str, victim: FenceTarget) -> None:
    """Delete a pod and its PVC. The PVC goes first, so that the replacement pod cannot reuse it."""
    if victim.claim_uid:
        api.delete("v1", "PersistentVolumeClaim", namespace, victim.claim, uid=victim.claim_uid)
        reach_crash_point("claim-deleted")
    if victim.pod_uid:
        api.delete("v1", "Pod", namespace, victim.pod, uid=victim.pod_uid)


def _execute_recovery_step(
    step: BeginRecovery | FenceMember | OrderRecovery | CancelRecovery | FinishRecovery,
    api: KubernetesApi,
    wanted: Wanted,
) -> str:
    names = wanted.names
    record = ("v1", "ConfigMap", names.namespace, names.recovery_config_map)
    match step:
        case BeginRecovery(begun):
            api.create(recovery_record.config_map(wanted, begun))
            return f"Recovering from {begun.pod} alone, as requested by {begun.request}; deleting all other members"
        case FenceMember(victim):
            _delete_pod_and_pvc(api, names.namespace, victim)
            return f"Deleting the pod {victim.pod} and its disk {victim.claim}: it must never serve again"
        case OrderRecovery(fenced):
            api.patch(*record, recovery_record.recovery_file_patch(fenced))
            return f"All other members are gone, so {fenced.pod} has its order to continue alone"
        case CancelRecovery(why, request):
            if request:
                api.patch(*record, recovery_record.cancel_patch(request))
            else:
                api.delete(*record)
            return f"The recovery is cancelled: {why}"
        case FinishRecovery():
            api.delete(*record)
            return f"The survivor leads the new cluster {step.cluster_uid}; new members will join it"


def _execute_membership_step(
    step: AddMember | PromoteMember | RemoveMember | UpdateMember | TakeMessages | HandOver,
    admin: BrokerAdmin,
    wanted: Wanted,
) -> str:
    match step:
        case AddMember():
            admin.add(wanted.names.peer_address(step.pod), step.pod, step.expected_version)
            return f"Added {step.pod} as a learner"
        case PromoteMember():
            admin.promote(step.id, step.expected_version)
            return f"Promoted {step.pod} to voter"
        case RemoveMember():
            if admin.drain(step.id):
                return f"Draining {step.name} (member {step.id}) before its removal: it still has AMQP connections"
            admin.remove(step.id, step.expected_version)
            return f"Removed {step.name} (member {step.id}): {step.why}"
        case UpdateMember():
            address = wanted.names.peer_address(step.pod)
            admin.update(step.id, address, step.expected_version)
            return f"Restored the address {address} of {step.pod} (member {step.id})"
        case TakeMessages():
            admin.enable_publishes(step.expected_version)
            return "The cluster accepts publishes with its current voters"
        case HandOver():
            admin.transfer_leadership(step.target)
            return f"Transferred leadership: {step.why}"


def _write_stateful_set(
    api: KubernetesApi, wanted: Wanted, seen: ObservedCluster, *, replicas: int, template_is_new: bool
) -> None:
    """Write the StatefulSet, keeping the current pod template unless a rollout begins.

    Raises:
        ApiError: with status 409 if the StatefulSet has changed. Another operator may have scaled it, and the old
            number of replicas could remove a member's pod.
    """
    template = workload.pod_template(wanted) if template_is_new else None
    body = _build_stateful_set(wanted, seen, replicas=replicas, template=template, changes=1)
    # Strict validation rejects misspelt fields, such as in an affinity, so that the user corrects them. A bootstrapped
    # cluster that lost its StatefulSet gets it back regardless.
    _replace_stateful_set(api, body, seen, strictly=template_is_new or not seen.bootstrapped_uid)


def _replace_stateful_set(api: KubernetesApi, body: Json, seen: ObservedCluster, *, strictly: bool = False) -> None:
    """Create or replace the whole StatefulSet. Server-side apply would keep third-party edits to the pod template.

    Raises:
        ApiError: with status 409 if the StatefulSet has changed.
    """
    about = body["metadata"]
    now = api.get(body["apiVersion"], body["kind"], about["namespace"], about["name"])
    known = None if seen.workload is None else seen.workload.generation
    if now is None and known is None and api.create(body, strictly=strictly):
        return
    if now is None or now["metadata"]["generation"] != known:
        raise ApiError(f"write StatefulSet {about['name']}", HTTPStatus.CONFLICT, "it was modified concurrently")
    kept = {key: {**now["metadata"].get(key, {}), **about[key]} for key in ("labels", "annotations")}
    api.replace({**body, "metadata": {**now["metadata"], **about, **kept}}, strictly=strictly)


def _build_stateful_set(
    wanted: Wanted, seen: ObservedCluster, *, replicas: int, template: Json | None, changes: int
) -> Json:
    """Build the StatefulSet. `changes` is the expected increase of its `metadata.generation` from this write."""
    found = seen.workload
    applied = found.template if found is not None else seen.revision
    return workload.stateful_set(
        wanted,
        replicas=replicas,
        template=template or applied or workload.pod_template(wanted),
        storage_size=pvc_template_size(wanted.spec.storage.size, seen, wanted.spec.storage.class_name),
        storage_class=wanted.spec.storage.class_name if found is None else found.storage_class,
        claim_metadata=None if found is None else found.claim_metadata,
        generation=changes + (found.generation if found is not None else 0),
    )


def repair_stateful_set(api: KubernetesApi, wanted: Wanted, seen: ObservedCluster, *, template: Json) -> None:
    """Restore the StatefulSet if it has drifted from the last write or from the desired state.

    `template` is the desired pod template. It is written only if its rollout has begun. Until then the StatefulSet's
    template is left as it is, because the operator cannot rebuild an older template to detect drift.

    Raises:
        ApiError: rejected, or the API server does not respond.
    """
    found = seen.workload
    if found is None or found.deleting:
        return
    is_current = found.template_hash == workload.template_hash(template)
    body = _build_stateful_set(
        wanted, seen, replicas=found.replicas, template=template if is_current else None, changes=0
    )
    if found.last_write != body["metadata"]["annotations"][LEFT_ANNOTATION]:
        _replace_stateful_set(api, body, seen)
