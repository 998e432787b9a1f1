"""The names and labels of a cluster's objects, all derived from the cluster's name."""

import hashlib
from dataclasses import dataclass
from typing import Final

from sybline_operator.json_object import Json

GROUP: Final = "sybline.io"
VERSION: Final = "v1alpha1"
KIND: Final = "SyblineCluster"
PLURAL: Final = "syblineclusters"
BACKUP_KIND: Final = "SyblineBackup"
FIELD_MANAGER: Final = "sybline-operator"
# The labels of the operator's pods, as the chart sets them.
OPERATOR_LABELS: Final = {"app.kubernetes.io/name": "sybline-operator"}

# Among pods, only members have this label, because users select members by it alone, for example to spread them.
CLUSTER_LABEL: Final = "sybline.io/cluster"
PART_OF_LABEL: Final = "sybline.io/part-of"  # Names the cluster on all of its other pods.
INSTANCE_LABEL: Final = "app.kubernetes.io/instance"
TEMPLATE_ANNOTATION: Final = "sybline.io/template"  # hash of the pod template a pod was made from
DEFINITIONS_ANNOTATION: Final = "sybline.io/definitions"  # digest of the file with which a pod is to start
# The StatefulSet after the operator's last write: its generation, and a hash of the desired object.
LEFT_ANNOTATION: Final = "sybline.io/left"
APPROVE_ANNOTATION: Final = "sybline.io/approve-restart"  # the template hash that may be rolled out
RESTORE_ANNOTATION: Final = "sybline.io/restoring"  # on a claim that a restore has not filled yet
NAMED_CLASS_ANNOTATION: Final = "sybline.io/named-class"  # on a claim whose class came from spec.storage.className
STORE_ANNOTATION: Final = "sybline.io/store"  # on a Job: digest of the spec.backup.s3 that it uses
SERVED_ANNOTATION: Final = "sybline.io/served"  # on a claim: the UID of its cluster, once that has accepted clients
FOR_CLUSTER_ANNOTATION: Final = "sybline.io/for-cluster"  # on a user's Secret: the cluster that may use it by its name
FINAL_BACKUP_ANNOTATION: Final = "sybline.io/final-backup"  # on a claim: the id of the backup that replaces it
DISCARD_FINAL_ANNOTATION: Final = "sybline.io/discard-final-backup"  # the id in status.finalBackup
RECOVER_ANNOTATION: Final = "sybline.io/recover-quorum"  # the request in status.recovery
RESET_ADMIN_ANNOTATION: Final = "sybline.io/reset-admin"  # any value other than status.adminReset

CLIENT_PORT: Final = 2221
HTTP_PORT: Final = 7878
PEER_PORT: Final = 1111
REST_PORT: Final = 7879  # The Services' port; see `manifests.rest` for a member's.
PORTS: Final = {"grpc": CLIENT_PORT, "http": HTTP_PORT, "peer": PEER_PORT}  # A member's ports, by name.
AMQP_PORT_NAME: Final = "amqp"  # Only with `spec.amqp`, in pods and Services.
MANAGEMENT_PORT_NAME: Final = "management"  # The same, with `spec.management`.


@dataclass(frozen=True, slots=True)
class Names:
    """Derives the names, labels and addresses of one cluster's Kubernetes objects."""

    namespace: str
    cluster: str
    given_admin_secret: str = ""  # spec.adminSecretName

    @classmethod
    def of(cls, resource: Json) -> "Names":
        """Return the names of a SyblineCluster."""
        about = resource["metadata"]
        return cls(about["namespace"], about["name"], resource.get("spec", {}).get("adminSecretName", ""))

    @property
    def cluster_id(self) -> str:
        """Return the members' cluster id. It stays the same if the resource is recreated over its old disks."""
        return f"{self.namespace}.{self.cluster}"  # a namespace has no dot

    @property
    def stateful_set(self) -> str:
        return self.cluster

    @property
    def client_service(self) -> str:
        return self.cluster

    @property
    def external_service(self) -> str:
        return f"{self.cluster}-external"

    @property
    def http_service(self) -> str:
        """Return the name of the internal Service for REST and the management API."""
        return f"{self.cluster}-http"

    @property
    def peer_service(self) -> str:
        return f"{self.cluster}-peers"

    @property
    def config_map(self) -> str:
        return f"{self.cluster}-config"

    @property
    def seed_config_map(self) -> str:
        """Return the name of the ConfigMap with the one-time permission to bootstrap the cluster."""
        return f"{self.cluster}-seed"

    @property
    def admin_secret(self) -> str:
        return self.given_admin_secret or f"{self.cluster}-admin"

    @property
    def peer_secret(self) -> str:
        return f"{self.cluster}-peer"

    @property
    def recovery_config_map(self) -> str:
        """Return the name of the ConfigMap with a recovery's progress record and recovery file."""
        return f"{self.cluster}-recovery"

    @property
    def ca_secret(self) -> str:
        """Return the name of the Secret with the operator's own CA, which no pod mounts."""
        return f"{self.cluster}-ca"

    @property
    def tls_secret(self) -> str:
        """Return the name of the Secret with the members' certificate and CAs, which every pod mounts."""
        return f"{self.cluster}-tls"

    @property
    def issued_secret(self) -> str:
        """Return the name of the Secret in which cert-manager or the operator's CA stores each new certificate."""
        return f"{self.cluster}-issued"

    @property
    def certificate(self) -> str:
        """Return the name of the Certificate for cert-manager."""
        return self.cluster

    @property
    def client_ca_config_map(self) -> str:
        """Return the name of the ConfigMap with the CAs that clients should trust."""
        return f"{self.cluster}-ca"

    @property
    def service_account(self) -> str:
        return self.cluster

    @property
    def disruption_budget(self) -> str:
        return self.cluster

    @property
    def network_policy(self) -> str:
        return self.cluster

    @property
    def pod_monitor(self) -> str:
        return self.cluster

    @property
    def console(self) -> str:
        return f"{self.cluster}-console"

    @property
    def console_selector(self) -> dict[str, str]:
        return self.component_selector("console")

    @property
    def restore_job(self) -> str:
        return f"{self.cluster}-restore"

    @property
    def trial(self) -> str:
        """Return the name of the claim and the Job that test a storage class."""
        return f"{self.cluster}-trial"

    @property
    def backup_cron_job(self) -> str:
        return self.cron_job("backup")

    def cron_job(self, component: str) -> str:
        """Return the name of the CronJob for `backup` or `verify`. Kubernetes allows 52 characters."""
        name = f"{self.cluster}-{component}"
        return name if len(name) <= 52 else f"{name[:36]}-{hashlib.sha256(name.encode()).hexdigest()[:8]}-{component}"

    def backup_job(self, request_uid: str) -> str:
        """Return the name of the Job for a SyblineBackup."""
        return f"{self.backup_cron_job}-{hashlib.sha256(request_uid.encode()).hexdigest()[:10]}"

    def component_selector(self, component: str) -> dict[str, str]:
        """Return the pod selector for the console or a Job. It shares no label with the members' selector."""
        return {"app.kubernetes.io/name": f"sybline-{component}", PART_OF_LABEL: self.cluster}

    @property
    def secrets(self) -> frozenset[str]:
        """Return the names of all Secrets that belong to the operator."""
        return frozenset({self.admin_secret, self.peer_secret, self.tls_secret, self.issued_secret, self.ca_secret})

    @property
    def retained_secrets(self) -> tuple[str, ...]:
        """Return the names of the Secrets that are kept when the SyblineCluster is deleted."""
        return (self.admin_secret, self.peer_secret, self.ca_secret)

    def pod(self, ordinal: int) -> str:
        return f"{self.stateful_set}-{ordinal}"

    def claim(self, ordinal: int) -> str:
        return self.claim_of(self.pod(ordinal))

    def claim_of(self, pod: str) -> str:
        return f"data-{pod}"

    def pod_of(self, claim: str) -> str:
        return claim.removeprefix("data-")

    def ordinal(self, pod: str) -> int | None:
        """Return the ordinal in a pod's name, or None if it is not a pod of this cluster."""
        prefix, dash, number = pod.rpartition("-")
        if prefix != self.stateful_set or not dash or not number.isdecimal():
            return None
        return int(number) if str(int(number)) == number else None

    def ordinal_of_claim(self, claim: str) -> int | None:
        """Return the ordinal of the pod that uses the claim with this name, or None if no pod of this cluster does."""
        pod = self.pod_of(claim)
        return None if pod == claim else self.ordinal(pod)

    @property
    def client_host(self) -> str:
        """Return the host name for clients inside Kubernetes."""
        return f"{self.client_service}.{self.namespace}.svc"

    @property
    def peer_identity(self) -> str:
        """Return the URI SAN that identifies a certificate as belonging to a member of this cluster."""
        return f"sybline://{self.cluster_id}/peer"

    def peer_host(self, pod: str) -> str:
        return f"{pod}.{self.peer_service}.{self.namespace}.svc"

    def peer_address(self, pod: str) -> str:
        """Return the address at which other members reach a pod."""
        return f"{self.peer_host(pod)}:{PEER_PORT}"

    @property
    def selector(self) -> dict[str, str]:
        """Return the selector of the members' pods."""
        return {"app.kubernetes.io/name": "sybline", CLUSTER_LABEL: self.cluster}

    @property
    def labels(self) -> dict[str, str]:
        """Return the labels of every object that the operator creates for the cluster.

        INSTANCE_LABEL is left out, because Argo CD treats ownerless objects with that label as part of its application,
        and would prune the retained Secrets.
        """
        return {**self.selector, "app.kubernetes.io/component": "broker", "app.kubernetes.io/managed-by": FIELD_MANAGER}

    @property
    def pod_labels(self) -> dict[str, str]:
        """Return the labels of the pods. They never change, because a change would restart every member."""
        return {**self.labels, INSTANCE_LABEL: self.cluster}


def plural(kind: str) -> str:
    """Return the resource name of a kind, as used in paths and RBAC rules."""
    word = kind.lower()
    if word.endswith("y"):
        return f"{word[:-1]}ies"
    return f"{word}es" if word.endswith(("s", "x", "ch")) else f"{word}s"
