"""The StatefulSet and its pods.

The OnDelete update strategy lets the operator control every restart. Parallel pod management starts all pods at once,
because none becomes ready without a quorum. Pods run as non-root, with no capabilities, no automounted token and a
read-only root file system.
"""

import math
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from sybline.config.keys import environment_variable_of
from sybline_operator.json_object import Json
from sybline_operator.manifests.certificates import TLS_DIRECTORY
from sybline_operator.manifests.common import (
    DEFAULT_CONTAINER_ANNOTATION,
    Wanted,
    digest,
    metadata,
)
from sybline_operator.manifests.configuration import (
    ADMIN_DIRECTORY,
    CONFIG_DIRECTORY,
    CONFIG_KEY,
    ORDER_KEY,
    PEER_DIRECTORY,
    RECOVERY_DIRECTORY,
    SEED_DIRECTORY,
    drain_s,
    settings_requiring_restart,
)
from sybline_operator.manifests.resources import member_resources
from sybline_operator.manifests.rest import rest_port
from sybline_operator.manifests.template_summary import TEMPLATE_SUMMARY_ANNOTATION, summarise_template
from sybline_operator.manifests.user_metadata import with_user_metadata
from sybline_operator.names import (
    AMQP_PORT_NAME,
    DEFINITIONS_ANNOTATION,
    HTTP_PORT,
    INSTANCE_LABEL,
    LEFT_ANNOTATION,
    NAMED_CLASS_ANNOTATION,
    PEER_PORT,
    PORTS,
    TEMPLATE_ANNOTATION,
    Names,
)
from sybline_operator.resource.logins import LOGIN_DIRECTORY, LOGIN_VOLUME
from sybline_operator.resource.metadata import Metadata
from sybline_operator.resource.pod_rules import BROKER
from sybline_operator.resource.sessions import REDIS_DIRECTORY, REDIS_VOLUME, SecretValue, redis_secret_values
from sybline_operator.resource.spec import DEFINITIONS_VOLUME

DEFINITIONS_DIRECTORY: Final = "/etc/sybline/definitions"
USER_ID: Final = 10_001
# Shutdown time on top of the drain period: in-flight calls finish within 22 s, and the log is synced within 10 s.
STOP_S: Final = 37
# For resources that the spec omits. Without requests, members would be killed first when a node is short of
# memory, and would get CPU last, which causes elections. An idle member uses about 85 MiB (docs/sizing.md).
DEFAULT_REQUESTS: Final = {"cpu": "100m", "memory": "128Mi"}
# The startup probe's script waits until the member is ready. An HTTP probe would fail until then, and record Warnings
# at every start. In a new cluster, a member waits until the first member's node has pulled the image. The wait is
# bounded, because a member without a quorum must not be restarted. The placeholders are the connection and that bound.
_STARTED: Final = """
import http.client, sys, time
def ask(path):
    member = http.client.{}
    member.request("GET", path)
    return member.getresponse().status == 200
ends_s = time.monotonic() + {}
while True:
    try:
        is_live = ask("/livez?wait=ready")
        if not is_live or ask("/readyz") or time.monotonic() > ends_s:
            sys.exit(not is_live)
    except ConnectionRefusedError:
        pass
    time.sleep(0.5)
"""
STARTS_S: Final = 240  # After this time the startup probe succeeds even if the member is unready.
ATTEMPT_S: Final = 300  # Timeout of one startup probe attempt.
TMP: Final = "tmp"  # a volume whose files may be deleted with the pod
# Lists such volumes. Otherwise the Cluster Autoscaler never removes a node with a member.
MOVABLE_ANNOTATION: Final = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
_CLAIM_DIGEST_ANNOTATION: Final = "sybline.io/common-metadata"
ZONE: Final = "topology.kubernetes.io/zone"
NODE: Final = "kubernetes.io/hostname"


def stateful_set(
    wanted: Wanted,
    *,
    replicas: int,
    template: Json,
    storage_size: str,
    storage_class: str | None,
    generation: int,
    claim_metadata: Json | None = None,
) -> Json:
    """Return the StatefulSet. Pass a new `template` only when a rollout may begin.

    The storage size, class and `claim_metadata` must be the current ones, because claim templates are immutable.
    `generation` is the generation after this write. It is stored in an annotation, so that third-party edits are
    detected and reverted.
    """
    claim = _claim_spec(storage_size, storage_class)
    always: Json = {
        "serviceName": wanted.names.peer_service,
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        "revisionHistoryLimit": 3,
        "persistentVolumeClaimRetentionPolicy": {
            "whenDeleted": "Retain",  # only the SyblineCluster may own disks
            "whenScaled": "Retain",  # the operator deletes a claim after the member is out
        },
        "selector": {"matchLabels": wanted.names.selector},
        "volumeClaimTemplates": [{"metadata": claim_metadata or new_claim_metadata(wanted), "spec": claim}],
    }
    common = wanted.spec.common_metadata
    # The owner's uid is included, because the resource may have been deleted and recreated.
    inputs = [always, wanted.owner.uid, *filter(None, [_digest_of(common), wanted.container_limits])]
    left = {LEFT_ANNOTATION: f"{generation}-{digest(inputs)}"}
    # The common metadata is not part of the template's hash, because running pods get it without a restart.
    about = with_user_metadata(template.get("metadata", {}), common, overridden_by=wanted.spec.pod_template)
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata(wanted, wanted.names.stateful_set, annotations=left),
        "spec": {**always, "replicas": replicas, "template": {**template, "metadata": about}},
    }


def new_claim_metadata(wanted: Wanted) -> Json:
    """Return the metadata of the claim template of a new StatefulSet."""
    given = wanted.spec.common_metadata
    annotations = {_CLAIM_DIGEST_ANNOTATION: _digest_of(given)} if _digest_of(given) else {}
    return with_user_metadata({"name": "data", "annotations": annotations | _class_annotation(wanted)}, given)


def standalone_claim(wanted: Wanted, name: str, annotations: dict[str, str]) -> Json:
    """Return a claim with the size and class of the spec, for the operator to create itself."""
    storage = wanted.spec.storage
    about = metadata(wanted, name, annotations=annotations | _class_annotation(wanted))
    spec = _claim_spec(storage.size, storage.class_name)
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": about, "spec": spec}


def _claim_spec(size: str, storage_class: str | None) -> Json:
    named = {} if storage_class is None else {"storageClassName": storage_class}
    return {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **named}


def _class_annotation(wanted: Wanted) -> dict[str, str]:
    """Mark a class that the spec names. Kubernetes fills in the default, so a removal would not show otherwise."""
    return {} if wanted.spec.storage.class_name is None else {NAMED_CLASS_ANNOTATION: "true"}


def is_claim_metadata_current(about: Json, given: Metadata) -> bool:
    """Return whether the PVC template's metadata `about` has the user's current labels and annotations, `given`.

    This checks a stored digest instead of the labels themselves, because mutating webhooks may add labels.
    """
    return bool(about.get("annotations", {}).get(_CLAIM_DIGEST_ANNOTATION, "") == _digest_of(given))


def _digest_of(given: Metadata) -> str:
    """Return a digest of the metadata, or "" if it is empty, so that earlier operators' objects stay unchanged."""
    return digest(given.model_dump()) if given.labels or given.annotations else ""


def pod_template(wanted: Wanted) -> Json:
    """Return the pod template that the spec asks for, with its hash as an annotation."""
    names, extra = wanted.names, wanted.spec.pod_template
    settings = settings_requiring_restart(wanted)
    body: Json = {
        "metadata": {"labels": {**extra.labels, **names.pod_labels}, "annotations": dict(extra.annotations)},
        "spec": _member_pod_spec(wanted),
    }
    if wanted.definitions:
        body["metadata"]["annotations"][DEFINITIONS_ANNOTATION] = wanted.definitions
    body["metadata"]["annotations"] |= {
        TEMPLATE_ANNOTATION: digest([body, settings]),
        TEMPLATE_SUMMARY_ANNOTATION: summarise_template(wanted, settings).annotation(),
    }
    # The changes below are not part of the hash, so clusters of an earlier operator get them with their next restart.
    # While the StatefulSet is replaced, its pods have no owner, and Argo CD would prune them by this label.
    del body["metadata"]["labels"][INSTANCE_LABEL]
    body["metadata"]["annotations"].setdefault(DEFAULT_CONTAINER_ANNOTATION, BROKER)
    broker = body["spec"]["containers"][0]
    broker["resources"] = member_resources(wanted, DEFAULT_REQUESTS)
    if wanted.spec.scheduling.topology_spread_constraints is None:
        body["spec"]["affinity"] = _anti_affinity(wanted) | wanted.spec.scheduling.affinity
    broker["ports"].append({"name": "rest", "containerPort": rest_port(wanted.spec), "protocol": "TCP"})
    broker["startupProbe"] = _startup_probe(wanted)
    broker["terminationMessagePolicy"] = "FallbackToLogsOnError"  # The status quotes why a member exits.
    movable = [extra.annotations.get(MOVABLE_ANNOTATION, ""), TMP]
    body["metadata"]["annotations"][MOVABLE_ANNOTATION] = ",".join(name for name in movable if name)
    return body


def template_hash(template: Json) -> str:
    """Return the hash annotation of a template, or "" if it was removed or the template is not ours."""
    return str(template.get("metadata", {}).get("annotations", {}).get(TEMPLATE_ANNOTATION, ""))


def image_of(template: Json) -> str:
    """Return the broker's image in a template, or "" if the container was removed."""
    containers = template.get("spec", {}).get("containers", ())
    return next((str(each["image"]) for each in containers if each["name"] == BROKER), "")


def with_image_of(template: Json | None, wanted: Wanted) -> Wanted:
    """Return `wanted` with the image of the members' template, so that other pods do not get one before its rollout."""
    pod = (template or {}).get("spec", {})
    broker = next((each for each in pod.get("containers", ()) if each["name"] == BROKER), None)
    if broker is None:
        return wanted
    applied = {
        "image": broker["image"],
        "image_pull_policy": broker.get("imagePullPolicy", wanted.spec.image_pull_policy),
        "image_pull_secrets": pod.get("imagePullSecrets", []),
    }
    return replace(wanted, spec=wanted.spec.model_copy(update=applied))


def amqp_port_of(template: Json) -> int | None:
    """Return the broker's AMQP port in a template, or None if it has none."""
    containers = template.get("spec", {}).get("containers", ())
    ports = (port for each in containers if each["name"] == BROKER for port in each.get("ports", ()))
    return next((int(port["containerPort"]) for port in ports if port.get("name") == AMQP_PORT_NAME), None)


def _member_pod_spec(wanted: Wanted) -> Json:
    spec, names = wanted.spec, wanted.names
    scheduling = spec.scheduling
    spread = scheduling.topology_spread_constraints
    pod: Json = {
        "serviceAccountName": names.service_account,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": STOP_S + math.ceil(drain_s(wanted)),
        "securityContext": {**pod_security(wanted), "fsGroupChangePolicy": "OnRootMismatch"},
        "topologySpreadConstraints": _topology_spread(wanted) if spread is None else spread,
        "containers": [
            _broker_container(wanted),
            *(with_restricted_security(extra) for extra in spec.pod_template.containers),
        ],
        "volumes": [
            {"name": "config", "configMap": {"name": names.config_map}},
            {"name": "peer", "secret": {"secretName": names.peer_secret, "defaultMode": 0o440}},
            {"name": "admin", "secret": {"secretName": names.admin_secret, "defaultMode": 0o440}},
            {"name": "seed", "configMap": {"name": names.seed_config_map, "optional": True}},
            _recovery_volume(names),
            {"name": TMP, "emptyDir": {}},
            *(volume for _, volume in _optional_volumes(wanted)),
            *spec.pod_template.volumes,
        ],
    }
    optional = {
        "affinity": scheduling.affinity or (_anti_affinity(wanted) if spread is None else {}),
        "tolerations": scheduling.tolerations,
        "nodeSelector": scheduling.node_selector,
        "priorityClassName": scheduling.priority_class_name,
        "imagePullSecrets": spec.image_pull_secrets,
        "runtimeClassName": spec.pod_template.runtime_class_name,
    }
    pod.update({key: value for key, value in optional.items() if value})
    return pod


def _topology_spread(wanted: Wanted) -> list[Json]:
    """Return the default topology spread constraints, because members on one node fail together."""
    return [
        {
            "maxSkew": 1,
            "topologyKey": key,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": wanted.names.selector},
        }
        for key in (ZONE, NODE)
    ]


def _anti_affinity(wanted: Wanted) -> Json:
    """Return a preferred pod anti-affinity across nodes, as a fallback for the topology spread constraints.

    The scheduler ignores nodes that lack the label of any spread constraint. Many clusters have no zones, so it would
    ignore all of their nodes.
    """
    term = {"topologyKey": NODE, "labelSelector": {"matchLabels": wanted.names.selector}}
    wish = {"weight": 100, "podAffinityTerm": term}
    return {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [wish]}}


def _broker_container(wanted: Wanted) -> Json:
    names, ports = wanted.names, {**PORTS, **wanted.spec.optional_ports}
    return {
        "name": BROKER,
        "image": wanted.image,
        "imagePullPolicy": wanted.spec.image_pull_policy,
        "args": ["serve", "--config", f"{CONFIG_DIRECTORY}/{CONFIG_KEY}"],
        "env": [
            {"name": "SYBLINE_MEMBER__NAME", "valueFrom": _field_ref("metadata.name")},
            {
                "name": "SYBLINE_MEMBER__ADDRESS",
                "value": f"$(SYBLINE_MEMBER__NAME).{names.peer_service}.{names.namespace}.svc:{PEER_PORT}",
            },
            {
                "name": "SYBLINE_ADMIN__USERNAME",
                "valueFrom": {"secretKeyRef": {"name": names.admin_secret, "key": "username"}},
            },
            *pepper_variables(wanted),
            *_definitions_file_variables(wanted),
            # These name files that an older pod lacks, so they are not in the configuration file either.
            *({"name": environment_variable_of(key), "value": value} for key, value in wanted.spec.logins.items()),
            *wanted.spec.pod_template.env,
        ],
        "ports": [{"name": name, "containerPort": port, "protocol": "TCP"} for name, port in ports.items()],
        **({"resources": wanted.spec.resources} if wanted.spec.resources else {}),
        # Reading a long log takes time. Until it is read, only this probe counts.
        "startupProbe": {**_probe(wanted, "/livez"), "periodSeconds": 2, "failureThreshold": 300},
        # Checks only the member's own event loop, because a restart never restores a quorum.
        "livenessProbe": {**_probe(wanted, "/livez"), "periodSeconds": 10, "failureThreshold": 6},
        "readinessProbe": {**_probe(wanted, "/readyz"), "periodSeconds": 2, "failureThreshold": 2},
        "securityContext": RESTRICTED,
        "volumeMounts": [
            {"name": "data", "mountPath": "/data"},
            {"name": "config", "mountPath": CONFIG_DIRECTORY, "readOnly": True},
            {"name": "peer", "mountPath": PEER_DIRECTORY, "readOnly": True},
            {"name": "admin", "mountPath": ADMIN_DIRECTORY, "readOnly": True},
            {"name": "seed", "mountPath": SEED_DIRECTORY, "readOnly": True},
            {"name": "recovery", "mountPath": RECOVERY_DIRECTORY, "readOnly": True},
            {"name": TMP, "mountPath": "/tmp"},  # noqa: S108 - an emptyDir of the pod
            *(
                {"name": volume["name"], "mountPath": directory, "readOnly": True}
                for directory, volume in _optional_volumes(wanted)
            ),
        ],
    }


def pepper_variables(wanted: Wanted) -> list[Json]:
    """Return the environment variable for the password pepper, or [] if none is configured."""
    secret = wanted.spec.pepper_secret_ref
    if secret is None:
        return []
    source = {"secretKeyRef": {"name": secret.name, "key": secret.key}}
    return [{"name": "SYBLINE_PASSWORDS__PEPPER", "valueFrom": source}]


def _definitions_file_variables(wanted: Wanted) -> list[Json]:
    """Return the environment variable with the path of the definitions file.

    The path is not in the shared configuration file, because pods with an older template do not mount the directory and
    would fail on a container restart.
    """
    given = wanted.spec.definitions
    if given is None:
        return []
    return [{"name": "SYBLINE_DEFINITIONS_FILE", "value": f"{DEFINITIONS_DIRECTORY}/{given.key}"}]


def _recovery_volume(names: Names) -> Json:
    """Return the volume for the recovery file. Every pod mounts it, so a recovery needs no template change."""
    order = [{"key": ORDER_KEY, "path": ORDER_KEY}]
    source = {"name": names.recovery_config_map, "optional": True, "items": order}
    return {"name": "recovery", "configMap": source}


def _field_ref(path: str) -> Json:
    return {"fieldRef": {"fieldPath": path}}


def _probe(wanted: Wanted, path: str) -> Json:
    scheme = "HTTPS" if wanted.spec.tls.enabled else "HTTP"
    return {"httpGet": {"path": path, "port": "http", "scheme": scheme}, "timeoutSeconds": 3}


def _startup_probe(wanted: Wanted) -> Json:
    """Return the startup probe, which holds off the other probes while a member replays its log."""
    connection = f'HTTPConnection("127.0.0.1", {HTTP_PORT})'
    if wanted.spec.tls.enabled:  # The member connects to itself, so no verification is needed.
        unverified = "context=__import__('ssl')._create_unverified_context()"
        connection = f'HTTPSConnection("127.0.0.1", {HTTP_PORT}, {unverified})'
    command = ["python3", "-c", _STARTED.format(connection, STARTS_S)]
    return {"exec": {"command": command}, "periodSeconds": 2, "timeoutSeconds": ATTEMPT_S, "failureThreshold": 6}


def _optional_volumes(wanted: Wanted) -> Iterator[tuple[str, Json]]:
    """Yield (mount path, volume) for each enabled feature that needs files: TLS, logins, Redis and definitions.

    Each is a whole directory, because files mounted by `subPath` are never updated.
    """
    spec = wanted.spec
    if spec.tls.enabled:
        yield TLS_DIRECTORY, {"name": "tls", "secret": {"secretName": wanted.names.tls_secret, "defaultMode": 0o440}}
    login = list(map(_secret_source, spec.login_secret_values))
    if spec.service_accounts.enabled:  # Every ServiceAccount may read the public keys, so members need no RBAC.
        login += [
            {"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}},
            {"configMap": {"name": "kube-root-ca.crt"}},
        ]
    if login:
        yield LOGIN_DIRECTORY, _projected_volume(LOGIN_VOLUME, login)
    if redis := list(map(_secret_source, redis_secret_values(spec.sessions))):
        yield REDIS_DIRECTORY, _projected_volume(REDIS_VOLUME, redis)
    if (given := spec.definitions) is not None:
        # If both have a key, the last source wins.
        sources: list[Json] = [{"secret": {"name": given.secret_name}}] if given.secret_name else []
        sources += [{"configMap": {"name": given.config_map_name}}] if given.config_map_name else []
        yield DEFINITIONS_DIRECTORY, _projected_volume(DEFINITIONS_VOLUME, sources)


def _secret_source(value: SecretValue) -> Json:
    return {"secret": {"name": value.secret, "items": [{"key": value.key, "path": value.file}]}}


def _projected_volume(name: str, sources: list[Json]) -> Json:
    return {"name": name, "projected": {"defaultMode": 0o440, "sources": sources}}


def pod_security(wanted: Wanted) -> Json:
    """Return the security context of every kind of pod."""
    ids = () if wanted.spec.run_as_platform_user else ("runAsUser", "runAsGroup", "fsGroup")
    return {"runAsNonRoot": True, **dict.fromkeys(ids, USER_ID), "seccompProfile": {"type": "RuntimeDefault"}}


RESTRICTED: Final[Json] = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "capabilities": {"drop": ["ALL"]},
}


def with_restricted_security(container: Json) -> Json:
    """Return a sidecar with the restricted security context applied. Validation has rejected looser settings."""
    given = container.get("securityContext") or {}
    own = {key: value for key, value in given.items() if value is not None}  # Null means unset.
    added = own.get("capabilities", {}).get("add")
    capabilities = {"drop": ["ALL"], **({"add": added} if added else {})}
    return {**container, "securityContext": {**RESTRICTED, **own, "capabilities": capabilities}}
