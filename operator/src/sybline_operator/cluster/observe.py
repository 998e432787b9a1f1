"""Observes one cluster: reads objects from the API server, and asks the members about the membership.

Objects are read directly, without a cache, because acting on stale state could lose data.
"""

import base64
import math
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from sybline.addresses import join_address
from sybline.util.text import trim
from sybline_operator import limits
from sybline_operator.cluster.broker_admin import BrokerAdmin
from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.claims import read_claims, read_recorded_members
from sybline_operator.cluster.idempotent_apply import describe_foreign, is_rejection_or_webhook_failure
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.past_events import last_event
from sybline_operator.cluster.pod_trouble import container_status, oom_killed_at, why_pod_is_not_running
from sybline_operator.cluster.recovery_record import read_recovery
from sybline_operator.cluster.services import read_services
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import condition_age_s, is_greater, seconds_between
from sybline_operator.manifests.common import belongs_to_cluster, is_being_deleted
from sybline_operator.manifests.configuration import CONFIG_KEY
from sybline_operator.manifests.network import read_endpoints, selects_members
from sybline_operator.manifests.template_summary import TEMPLATE_SUMMARY_ANNOTATION
from sybline_operator.manifests.workload import is_claim_metadata_current, template_hash
from sybline_operator.names import (
    CLIENT_PORT,
    KIND,
    LEFT_ANNOTATION,
    NAMED_CLASS_ANNOTATION,
    TEMPLATE_ANNOTATION,
    Names,
)
from sybline_operator.planning.losses import have_claims_served, was_client_service_opened
from sybline_operator.planning.missing_secrets import describe_reset
from sybline_operator.planning.observation import (
    NO_DISK_YET,
    ObservedCluster,
    ObservedIdentity,
    ObservedMembership,
    ObservedMemberStatus,
    ObservedPod,
    ObservedStatefulSet,
    StopVerdict,
)
from sybline_operator.planning.reasons import AWAKE, HIBERNATED
from sybline_operator.resource.pod_rules import BROKER
from sybline_operator.resource.spec import ClusterSpec

AdminFactory = Callable[[Sequence[str], Credentials], BrokerAdmin | None]
GATE_CLOSED: Final = "ReadinessGatesNotReady"  # The kubelet's reason for a closed readiness gate.
# The scheduler may see a new pod before its PVC.
_UNSEEN_CLAIM: Final = re.compile(r'persistentvolumeclaim "[^"]+" not found')
# The message of the API server if only a quota on the number of StatefulSets rejects one more.
_QUOTA: Final = re.compile(
    r"exceeded quota: .*used: count/statefulsets\.apps=(?P<used>\d+), limited: count/statefulsets\.apps=(?P<limit>\d+)"
)


@contextmanager
def observe(
    api: KubernetesApi, names: Names, resource: Json, *, spec: ClusterSpec, now: str, new_admin: AdminFactory
) -> Iterator[tuple[ObservedCluster, BrokerAdmin | None]]:
    """Yield the observed state of the cluster, and an admin client if a member is running.

    `resource` is the SyblineCluster with the status of the last reconcile. Objects owned by a deleted resource of the
    same name are treated as terminating. Dry runs check whether the PVCs can be expanded and the StatefulSet recreated
    as `spec` requires.

    Raises:
        ApiError: the API server does not respond.
    """
    namespace, storage_size = names.namespace, spec.storage.size
    owner_uid, status = resource["metadata"]["uid"], resource.get("status", {})
    bootstrapped_uid = int(status.get("clusterUid") or 0)
    seed = api.get("v1", "ConfigMap", namespace, names.seed_config_map)
    workload = api.get("apps/v1", "StatefulSet", namespace, names.stateful_set)
    foreign_object = ""
    if workload is not None and not belongs_to_cluster(workload, names):
        workload, foreign_object = None, describe_foreign("StatefulSet", names.stateful_set, names)
    if seed is not None and not belongs_to_cluster(seed, names):
        seed = None
    workload_uid = "" if workload is None else workload["metadata"]["uid"]
    there = {KIND: owner_uid, "StatefulSet": workload_uid}
    pods = _parse_member_pods(names, api.list("v1", "Pod", namespace, names.selector), now)
    credentials = read_credentials(api.get("v1", "Secret", namespace, names.admin_secret))
    targets = _client_addresses(pods)
    admin = new_admin(targets, credentials) if credentials is not None and targets else None
    try:
        found = _parse_stateful_set(workload, owner_uid)
        if workload is not None and found is not None:
            is_old = not is_claim_metadata_current(found.claim_metadata, spec.common_metadata)
            if is_old or found.has_other_class(spec.storage.class_name) or is_greater(storage_size, found.storage_size):
                found = replace(found, has_old_claim_metadata=is_old, refused=_dry_run_recreation(api, workload))
        if found is not None and len(pods) < found.replicas:
            found = replace(found, create_error=_last_creation_error(api, namespace, found.uid))
        services = read_services(api, names)
        seen = ObservedCluster(names, found, pods)
        seen = replace(
            seen if admin is None else _query_members(seen, admin),
            claims=read_claims(api, names, storage_size, there),
            recorded=read_recorded_members(status),
            revision=_orphaned_pod_template(api, names) if workload is None else None,
            recovery=read_recovery(api, names, status, now),
            settings_file=_settings_file(api, names),
            has_seed=seed is not None,
            locked_out=_describe_operator_login_failure(names, credentials, admin) if targets else "",
            foreign_object=foreign_object,
            bootstrapped_uid=bootstrapped_uid,
            last_backup=_last_backup(status),
            endpoints=read_endpoints([*services.values()]),
            is_open=names.client_service in services and selects_members(services[names.client_service]),
            was_restored="restoredFrom" in status,
            was_asleep=_reason_of(status, HIBERNATED) not in ("", AWAKE),
            was_moving_disks=status.get("movingToStorageClass") is not None,
            degraded_s=condition_age_s(status, "Degraded", "True", now),
            degraded_as=_reason_of(status, "Degraded"),
        )
        yield replace(seen, was_open=was_client_service_opened(status) or have_claims_served(seen)), admin
    finally:
        if admin is not None:
            admin.close()


def _query_members(seen: ObservedCluster, admin: BrokerAdmin) -> ObservedCluster:
    """Return `seen` with what the members report: membership, status, and whether each is safe to stop."""
    pods, membership = seen.pods, admin.membership()
    away = {each.name for each in membership.members if not each.connected} if membership is not None else set()
    statuses = _fetch_member_statuses(admin, pods, away)
    rejecting_login = frozenset(pod.name for pod in pods if _client_address(pod) in admin.refused_at)
    seen = replace(seen, membership=membership, statuses=statuses)
    if membership is None:
        return replace(seen, rejecting_login=rejecting_login)
    # Kubernetes counts a pod as ready for a while after its node lost power. Asking it again would only cost time.
    silent = {pod.name for pod in pods if pod.ready and pod.name in away - statuses.keys() - rejecting_login}
    identities = _fetch_disk_identities(admin, seen.names, membership, [pod for pod in pods if pod.name not in silent])
    return replace(
        seen, rejecting_login=rejecting_login, identities=identities, verdicts=_fetch_stop_verdicts(admin, membership)
    )


def _parse_stateful_set(found: Json | None, owner_uid: str) -> ObservedStatefulSet | None:
    if found is None:
        return None
    template = found["spec"]["template"]
    claim_template = found["spec"]["volumeClaimTemplates"][0]
    claim = claim_template["spec"]
    return ObservedStatefulSet(
        replicas=found["spec"]["replicas"],
        template=template,
        template_hash=template_hash(template),
        storage_size=str(claim["resources"]["requests"]["storage"]),
        storage_class=claim.get("storageClassName"),
        is_class_named=NAMED_CLASS_ANNOTATION in claim_template["metadata"].get("annotations", {}),
        claim_metadata={key: value for key, value in claim_template["metadata"].items() if value},
        uid=found["metadata"]["uid"],
        generation=found["metadata"]["generation"],
        last_write=found["metadata"].get("annotations", {}).get(LEFT_ANNOTATION, ""),
        deleting=is_being_deleted(found, {KIND: owner_uid}),
        template_summary=template["metadata"].get("annotations", {}).get(TEMPLATE_SUMMARY_ANNOTATION, ""),
        is_generation_observed=found.get("status", {}).get("observedGeneration") == found["metadata"]["generation"],
    )


def _dry_run_recreation(api: KubernetesApi, found: Json) -> str:
    """Return why the API server would reject recreating the StatefulSet, or "" if it would accept it.

    For example, an admission policy may have been added since its creation. A dry-run create is checked against quotas
    and admission policies even though the StatefulSet still exists.
    """
    kept = ("name", "namespace", "labels", "annotations")
    about = {key: value for key, value in found["metadata"].items() if key in kept}
    try:
        api.create({**found, "metadata": about}, dry_run=True)
    except ApiError as error:
        if not is_rejection_or_webhook_failure(error):  # The failure says nothing about this object.
            raise
        full = _QUOTA.search(str(error))  # The deletion frees one slot of the quota.
        return "" if full and int(full["used"]) <= int(full["limit"]) else str(error)
    return ""


def _reason_of(status: Json, condition: str) -> str:
    return next((each["reason"] for each in status.get("conditions", ()) if each["type"] == condition), "")


def _last_backup(status: Json) -> str:
    taken = (status.get("backup") or {}).get("lastSuccess") or {}
    return str(taken.get("id") or (status.get("restoredFrom") or {}).get("backup", ""))


def _last_creation_error(api: KubernetesApi, namespace: str, workload_uid: str) -> str:
    """Return why the StatefulSet last failed to create a pod or claim, or ""."""
    return last_event(api, namespace, workload_uid, "FailedCreate").rpartition("failed error: ")[2]


def _settings_file(api: KubernetesApi, names: Names) -> str:
    found = api.get("v1", "ConfigMap", names.namespace, names.config_map)
    return "" if found is None else str(found.get("data", {}).get(CONFIG_KEY, ""))


def _orphaned_pod_template(api: KubernetesApi, names: Names) -> Json | None:
    """Return the pod template of a StatefulSet that was deleted and left its pods orphaned, or None.

    The template comes from the newest ControllerRevision, so recreated pods keep it even if the spec has changed.
    """
    history = api.list("apps/v1", "ControllerRevision", names.namespace, names.selector)
    templates = [
        (each["revision"], {k: v for k, v in template.items() if k != "$patch"})
        for each in history
        if TEMPLATE_ANNOTATION in (template := each["data"]["spec"]["template"])["metadata"].get("annotations", {})
    ]
    return max(templates, key=lambda pair: pair[0])[1] if templates else None


def _parse_member_pods(names: Names, found: Iterable[Json], now: str) -> tuple[ObservedPod, ...]:
    """Return the pods of the StatefulSet in order of their ordinals."""
    pods = []
    for pod in found:
        ordinal = names.ordinal(pod["metadata"]["name"])
        if ordinal is not None:
            pods.append(parse_pod(pod, ordinal, now))
    return tuple(sorted(pods, key=lambda pod: pod.ordinal))


def parse_pod(pod: Json, ordinal: int, now: str) -> ObservedPod:
    """Convert a pod of the StatefulSet from JSON."""
    status = pod.get("status", {})
    container = container_status(pod, BROKER)
    declared: Json = next((each for each in pod["spec"].get("containers", ()) if each["name"] == BROKER), {})
    conditions = {condition["type"]: condition for condition in status.get("conditions", ())}
    readiness = conditions.get("Ready", {})
    node, is_ready = pod["spec"].get("nodeName", ""), readiness.get("status") == "True"
    is_ending = "deletionTimestamp" in pod["metadata"]
    # A kubelet clears both conditions together, except for a closed readiness gate, such as that of a load balancer. If
    # only Ready is cleared, the node controller did it, because the node does not respond.
    is_gated = readiness.get("reason") == GATE_CLOSED
    are_containers_ready = conditions.get("ContainersReady", {}).get("status") == "True"
    is_lost = not is_ready and are_containers_ready and not is_gated
    unready_s, trouble = _unready_s(pod, now), why_pod_is_not_running(pod, BROKER)
    if (NO_DISK_YET in trouble or _UNSEEN_CLAIM.search(trouble)) and unready_s < limits.DISK_S:
        trouble = ""
    if is_lost:
        trouble = f"{node} does not respond"
    elif is_gated:
        trouble = trouble or str(readiness.get("message", ""))
    return ObservedPod(
        name=pod["metadata"]["name"],
        ordinal=ordinal,
        uid=pod["metadata"]["uid"],
        ip=status.get("podIP", ""),
        node=node,
        ready=is_ready and not is_ending,  # Services drop a terminating pod.
        terminating=is_ending,
        finalizers=tuple(pod["metadata"].get("finalizers", ())),
        running="running" in container.get("state", {}),
        template=pod["metadata"].get("annotations", {}).get(TEMPLATE_ANNOTATION, ""),
        trouble=trouble,
        memory_limit=str(declared.get("resources", {}).get("limits", {}).get("memory", "")),
        oom_killed_at=oom_killed_at(container, now),
        is_lost=is_lost,
        is_gated=is_gated,
        template_summary=pod["metadata"].get("annotations", {}).get(TEMPLATE_SUMMARY_ANNOTATION, ""),
        unready_s=unready_s,
        stuck_s=min(unready_s, _seconds_since_container_change(status, now)),
        running_s=seconds_between(container.get("state", {}).get("running", {}).get("startedAt") or now, now),
    )


def _unready_s(pod: Json, now: str) -> float:
    """Return the seconds since a pod became unready or, if it never was ready, since its creation."""
    for condition in pod.get("status", {}).get("conditions", ()):
        if condition["type"] == "Ready" and condition.get("lastTransitionTime"):
            is_ready = condition["status"] == "True"
            return 0.0 if is_ready else seconds_between(condition["lastTransitionTime"], now)
    return seconds_between(pod["metadata"].get("creationTimestamp") or now, now)


def _seconds_since_container_change(status: Json, now: str) -> float:
    """Return the seconds since a container of the pod last started or exited, or infinity if none has."""
    states = [
        state
        for container in status.get("containerStatuses", ())
        for which in ("state", "lastState")
        for state in container.get(which, {}).values()
    ]
    moments = [state[key] for state in states for key in ("startedAt", "finishedAt") if state.get(key)]
    return min((seconds_between(moment, now) for moment in moments), default=math.inf)


def _client_addresses(pods: tuple[ObservedPod, ...]) -> list[str]:
    """Return the client addresses of the running members, ready ones first."""
    asked = sorted((pod for pod in pods if pod.ip and pod.running), key=lambda pod: not pod.ready)
    return [_client_address(pod) for pod in asked]


def _client_address(pod: ObservedPod) -> str:
    return join_address(pod.ip, CLIENT_PORT)


def read_credentials(secret: Json | None) -> Credentials | None:
    """Return the operator's login, or None if the Secret is missing or incomplete."""
    data = secret.get("data", {}) if secret is not None else {}
    if not (data.get("username") and data.get("password")):
        return None
    try:
        name, password = (base64.b64decode(data[key]).decode() for key in ("username", "password"))
    except ValueError:  # not base64, or not UTF-8
        return None
    # Members strip white space around both. Hashes that release 0.1.0 stored lack only one final newline.
    return Credentials(trim(name), password.removesuffix("\n").removesuffix("\r"))


def _describe_operator_login_failure(names: Names, credentials: Credentials | None, admin: BrokerAdmin | None) -> str:
    """Return why members reject the operator's login and how to fix it, or "" if none has rejected it."""
    if credentials is None:
        return f"the Secret {names.admin_secret} does not have the username and the password of an administrator"
    if admin is None or not admin.is_refused:
        return ""
    return (
        f"members reject the username and password in the Secret {names.admin_secret}: write the username and "
        f"password of an administrator of the broker into it, or {describe_reset(names)}"
    )


def _fetch_disk_identities(
    admin: BrokerAdmin, names: Names, membership: ObservedMembership, pods: Iterable[ObservedPod]
) -> dict[str, ObservedIdentity]:
    """Query the member identity of each running pod whose member is not connected to the leader.

    Connected members are already identified. Stale DNS may point to another pod, so a response is accepted only if its
    name matches the pod.
    """
    found = {
        pod.name: admin.identify(names.peer_address(pod.name))
        for pod in pods
        if pod.running
        and not pod.terminating
        and not any(member.connected for member in membership.members_named(pod.name))
    }
    return {name: identity for name, identity in found.items() if identity is not None and identity.name == name}


def _fetch_stop_verdicts(admin: BrokerAdmin, membership: ObservedMembership) -> dict[int, StopVerdict]:
    return {member.id: admin.may_stop(member.id) for member in membership.members}


def _fetch_member_statuses(
    admin: BrokerAdmin, pods: Iterable[ObservedPod], away: Collection[str] = ()
) -> dict[str, ObservedMemberStatus]:
    """Query each member's status at its own pod. `away` names the members that are disconnected from the leader."""

    def fetch_status(pod: ObservedPod) -> ObservedMemberStatus | None:
        address = _client_address(pod)
        status = admin.member_status(address)
        if status is None and pod.ready and address not in admin.refused_at and pod.name not in away:
            return admin.member_status(address)  # Retry once, so that a slow member's status does not flap.
        return status

    asked = [pod for pod in pods if pod.running and pod.ip]
    with ThreadPoolExecutor(limits.CONCURRENT_CALLS_MAX, thread_name_prefix="status") as threads:
        found = list(threads.map(fetch_status, asked))
    return {pod.name: status for pod, status in zip(asked, found, strict=True) if status is not None}
