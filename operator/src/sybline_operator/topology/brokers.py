"""Sessions with clusters, which are kept between reconciles because each login costs a password hash."""

import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any, Final

import structlog
from google.protobuf.message import Message

from sybline.addresses import join_address
from sybline.client.connections.access import Access, Certificates
from sybline.client.errors import BrokerError, ClosedError, UnavailableError
from sybline.tls.files import TlsFileError
from sybline_operator import limits
from sybline_operator.cluster.broker_session import BrokerSession, is_login_rejected
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.observe import read_credentials
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key
from sybline_operator.names import CLIENT_PORT, KIND, Names
from sybline_operator.resource.parsing import with_last_valid_amqp_spec
from sybline_operator.tls.material import key_material_from_secret_data
from sybline_operator.topology.resources import API_VERSION, ClusterUnavailable, NotReady, Reason

log = structlog.get_logger(__name__)
_REASONS: Final = {
    **dict.fromkeys(
        ("OTHER_OWNER", "IS_DEAD_LETTER", "DEAD_LETTER_NAME_TAKEN", "USER_PROTECTED", "IDENTITY_BOUND"), Reason.CONFLICT
    ),
    "MEMBERS_TOO_OLD": Reason.MEMBERS_TOO_OLD,
    "VHOST_NOT_FOUND": Reason.VHOST_NOT_FOUND,
}
_INVALID: Final = ("INVALID_ARGUMENT", "INVALID_BINDING", "INVALID_PATTERN", "OPTION_FIXED")
_CAUSES: Final = {"DISK_FULL": "a disk is full", "OVERLOADED": "it is overloaded"}


class Rejected(NotReady):
    """The cluster rejected a call."""

    def __init__(self, error: BrokerError) -> None:
        super().__init__(_REASONS.get(error.reason, Reason.REJECTED), str(error))
        self.broker_reason = error.reason
        self.is_permanent = error.reason in _INVALID


def unreachable(names: Names, why: str) -> ClusterUnavailable:
    """Return the error for an unreachable cluster.

    `why` goes into resource statuses, so a text that varies between retries would cause needless status writes.
    """
    return ClusterUnavailable(Reason.CLUSTER_UNREACHABLE, f"cluster {names.namespace}/{names.cluster}: {why}")


class Broker:
    """The operator's session with one cluster, logged in as the initial administrator. Thread-safe."""

    def __init__(self, names: Names, access: Access) -> None:
        self.names = names
        self.access = access
        self._session = BrokerSession(access, retry_s=limits.TOPOLOGY_RETRY_S)

    def call(self, method: str, request: Any, *, vhost: str = "", timeout_s: float | None = None) -> Any:
        """Make an idempotent call, such as "Queues.GetQueue". The virtual host "" is the default one.

        Raises:
            ClusterUnavailable: no member completed it in time, or the login failed.
            Rejected: the cluster rejected it.
        """
        with self._translate_errors():
            return self._session.call(method, request, vhost=vhost, timeout_s=timeout_s)

    def list_all[M: Message](self, method: str, request: Any, found: M, *, vhost: str = "") -> M:
        """Return all pages of a list RPC merged into one response. Raises the same errors as `call`."""
        with self._translate_errors():
            return self._session.list_all(method, request, found, vhost=vhost)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except BrokerError as error:
            if is_login_rejected(error):
                why = f"members reject the login in the Secret {self.names.admin_secret}"
            elif isinstance(error, UnavailableError | ClosedError):
                why = _CAUSES.get(error.reason, "no member with a leader responds")
            else:
                raise Rejected(error) from error
            where = {"namespace": self.names.namespace, "cluster": self.names.cluster}
            log.warning("cluster_unreachable", **where, reason=str(error))
            raise unreachable(self.names, why) from error

    def close(self) -> None:
        """Log out."""
        self._session.close()


class Brokers:
    """Finds clusters, and keeps one session with each. Thread-safe."""

    def __init__(self, api: KubernetesApi, namespaces: Collection[str] = ()) -> None:
        """`namespaces` are those that the operator watches; empty means all."""
        self.api = api
        self._namespaces = namespaces
        self._open: dict[Key, Broker] = {}
        self._lock = threading.Lock()

    def watches(self, namespace: str) -> bool:
        """Return whether the operator is responsible for a namespace."""
        return not self._namespaces or namespace in self._namespaces

    def find_cluster(self, key: Key) -> Json:
        """Return a SyblineCluster.

        Raises:
            ClusterUnavailable: it does not exist, or is being deleted.
            ApiError: the API server does not respond.
        """
        namespace, name = key
        if not self.watches(namespace):
            raise ClusterUnavailable(Reason.CLUSTER_NOT_FOUND, f"the operator does not watch the namespace {namespace}")
        cluster = self.api.get(API_VERSION, KIND, namespace, name)
        if cluster is None or "deletionTimestamp" in cluster["metadata"]:
            self.close(key)
            raise ClusterUnavailable(
                Reason.CLUSTER_NOT_FOUND, f"there is no {KIND} {name} in the namespace {namespace}"
            )
        return with_last_valid_amqp_spec(cluster)

    def connect(self, cluster: Json) -> Broker:
        """Return the session with a SyblineCluster. It is replaced when pods, login or certificates have changed.

        Raises:
            ClusterUnavailable: the cluster does not run.
            ApiError: the API server does not respond.
        """
        names = Names.of(cluster)
        key = names.namespace, names.cluster
        if cluster["spec"].get("hibernate"):
            raise unreachable(names, "it has spec.hibernate")
        if not cluster.get("status", {}).get("clusterUid"):
            raise unreachable(names, "it is not bootstrapped yet")
        access = self._read_access(names, has_tls=has_tls(cluster))
        with self._lock:
            before = self._open.get(key)
            if before is not None and before.access == access:
                return before
            broker = self._open[key] = Broker(names, access)
        if before is not None:
            before.close()
        return broker

    def close(self, key: Key) -> None:
        """End the session with a cluster, if there is one."""
        with self._lock:
            broker = self._open.pop(key, None)
        if broker is not None:
            broker.close()

    def _read_access(self, names: Names, *, has_tls: bool) -> Access:
        pods = self.api.list("v1", "Pod", names.namespace, names.selector)
        targets = tuple(sorted(join_address(pod["status"]["podIP"], CLIENT_PORT) for pod in pods if _is_ready(pod)))
        if not targets:
            raise unreachable(names, "no member is ready")
        login = read_credentials(self.api.get("v1", "Secret", names.namespace, names.admin_secret))
        if login is None:
            raise unreachable(names, f"the Secret {names.admin_secret} has no username and password")
        return login.access(targets, self._read_tls(names) if has_tls else None)

    def _read_tls(self, names: Names) -> Certificates:
        secret = self.api.get("v1", "Secret", names.namespace, names.tls_secret) or {}
        try:
            material = key_material_from_secret_data(secret.get("data", {}))
        except TlsFileError as error:
            raise unreachable(names, f"the Secret {names.tls_secret} cannot be used: {error}") from error
        return Certificates(material.bundle, material.certificate, material.key, server_name=names.client_host)


def has_tls(cluster: Json) -> bool:
    """Return whether the members of a SyblineCluster use TLS."""
    return bool(cluster["spec"].get("tls", {}).get("mode") != "Disabled")


def _is_ready(pod: Json) -> bool:
    status = pod.get("status", {})
    conditions = {each["type"]: each["status"] for each in status.get("conditions", ())}
    return bool(status.get("podIP")) and conditions.get("Ready") == "True"
