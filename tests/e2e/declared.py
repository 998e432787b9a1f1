"""SyblineQueues and SyblineUsers as an application's team uses them, and the broker as its administrator sees it."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from typing import Any

from sybline.client.broker import Broker
from sybline.client.connections.access import Access, Certificates
from sybline.client.errors import AuthenticationError
from sybline.v1 import accounts_pb2, mq_pb2, queues_pb2
from sybline_operator.names import Names
from sybline_operator.topology import brokers
from tests.e2e.kube import Json, Kube, wait_for
from tests.e2e.life import SETTLED_S, Life
from tests.support.cluster import ADMIN, ADMIN_PASSWORD


@dataclass(frozen=True)
class Team:
    """A namespace with resources of a cluster."""

    life: Life
    kube: Kube

    def build(self, kind: str, name: str, /, **spec: Any) -> Json:
        cluster = {"name": self.life.name, "namespace": self.life.kube.namespace}
        head = {"apiVersion": "sybline.io/v1alpha1", "kind": kind, "metadata": {"name": name}}
        return {**head, "spec": {"cluster": cluster, **spec}}

    def queue(self, name: str, /, **spec: Any) -> None:
        self.kube.apply(self.build("SyblineQueue", name, **spec))

    def user(self, name: str, /, **spec: Any) -> None:
        self.kube.apply(self.build("SyblineUser", name, **spec))

    def wait_warning(self, reason: str) -> None:
        """Wait until the namespace has a Warning event."""
        events = ("get", "events", "-o", "name", f"--field-selector=type=Warning,reason={reason}")
        wait_for(f"the warning {reason}", lambda: bool(self.kube.kubectl(*events)), deadline_s=SETTLED_S)

    def wait_ready(self, *resources: str) -> None:
        """Wait as users do. The resources are like "sybq/orders"."""
        self.kube.kubectl("wait", "--for=condition=Ready", "--timeout=110s", *resources)

    def wait_reason(self, resource: str, reason: str) -> str:
        """Wait until the condition Ready has a reason, and return its message."""
        ready: Json = {}

        def has_it() -> bool:
            ready.update(self.status(resource).get("conditions", [{}])[0])
            return ready.get("reason") == reason

        wait_for(lambda: f"{resource} has the reason {reason}; it has {ready}", has_it, deadline_s=SETTLED_S)
        return str(ready["message"])

    def status(self, resource: str) -> Json:
        status: Json = self.kube.get(*resource.split("/")).get("status", {})
        return status

    def access(self, secret: str) -> Access:
        """Return the login in a user's Secret, with the members' addresses outside Kubernetes."""
        values = self.kube.secret(secret)
        access = _access(self.life, values["SYB_USER"], values["SYB_PASSWORD"], values.get("SYB_CA", "").encode())
        return replace(access, vhost=values.get("SYB_VHOST", ""))


def _access(life: Life, user: str, password: str, ca: bytes) -> Access:
    tls = Certificates(ca, server_name=f"{life.name}.{life.kube.namespace}.svc") if ca else None
    return Access(tuple(life.addresses()), user, password, tls=tls)


def can_log_in(access: Access) -> bool:
    try:
        with Broker(access).blocking():
            return True
    except AuthenticationError:
        return False


class Administrator:
    """Reads and changes the broker by hand."""

    def __init__(self, broker: brokers.Broker) -> None:
        self._broker = broker

    def call(self, method: str, request: Any) -> Any:
        return self._broker.call(method, request, timeout_s=60.0)

    def queue(self, name: str) -> queues_pb2.Queue | None:
        listed = self.call("Queues.ListQueues", queues_pb2.ListQueuesRequest(prefix=name))
        return next((each for each in listed.queues if each.name == name), None)

    def user(self, name: str) -> accounts_pb2.User | None:
        listed = self.call("Accounts.ListUsers", accounts_pb2.ListUsersRequest(prefix=name))
        return next((each for each in listed.users if each.name == name), None)

    def publish(self, key: str) -> None:
        self.call("SubmitMessage", mq_pb2.MessageInfo(routingKey=key, data=b"precious"))


@contextmanager
def administrator(life: Life) -> Iterator[Administrator]:
    trust = life.trust()
    access = _access(life, ADMIN, ADMIN_PASSWORD, b"" if trust is None else trust.ca)
    with closing(brokers.Broker(Names(life.kube.namespace, life.name), access)) as broker:
        yield Administrator(broker)
