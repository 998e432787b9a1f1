"""A cluster with the tenant `shop`, its resources, and an operator whose clock and watches the test controls."""

import asyncio
import base64
from typing import Any
from urllib.parse import urlencode

from sybline.state_machine.commands import AnyCommand, ResetAccess
from sybline.state_machine.replies import Rejected
from sybline_operator import limits
from sybline_operator.cluster import kubernetes_api
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.names import plural
from sybline_operator.topology.brokers import Brokers
from sybline_operator.topology.index import Index
from sybline_operator.topology.reconciler import TopologyReconciler
from sybline_operator.topology.resources import API_VERSION, KINDS, Resource
from tests.support.api_server import Api
from tests.support.replicas import batch
from tests.unit.operator.kube import NOW
from tests.unit.operator.lifecycle import LifecycleKube

KEY = ("messaging", "main")
CLUSTER = f"/apis/{API_VERSION}/namespaces/messaging/syblineclusters/main"


class InProcess(KubernetesApi):
    """Calls the stub without HTTP."""

    def __init__(self, kube: LifecycleKube) -> None:
        super().__init__(None)
        self._kube = kube

    def _call(self, verb: str, path: str, *, query: Any = None, body: Any = None, content: str = "") -> Json:
        method = kubernetes_api._METHODS[verb]
        status, answer = self._kube.instead(method, path) or self._answer(method, path, query, body)
        if status >= 300:
            raise (kubernetes_api._NotFoundError if status == 404 else kubernetes_api.ApiError)(
                verb, status, "rejected"
            )
        return answer

    def _answer(self, method: str, path: str, query: Any, body: Any) -> Any:
        if rejection := self._kube.admit(method, path):
            return rejection
        if "dryRun" in (query or {}):
            return 200, body
        if "fieldManager" in (query or {}):  # An apply of a Secret, which has no other manager.
            return 200, self._kube._store(path, body)
        return self._kube.answer(method, f"{path}?{urlencode(query or {})}", body or {})


class World:
    """See the module."""

    def __init__(self, api: Api) -> None:
        self.api, self.kube, self.now_s = api, LifecycleKube(), 0.0
        self.kubernetes = InProcess(self.kube)
        self.brokers = Brokers(self.kubernetes)
        self.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}])
        self.restart_operator()

    @property
    def machine(self) -> Any:
        return self.api.log.machine

    def restart_operator(self) -> None:
        """Forget everything but the resources that exist."""
        self.index = Index(lambda: self.now_s)
        self._reconciler = TopologyReconciler(self.brokers, self.index, lambda: NOW)
        for body in self.kube.objects.values():
            if body.get("kind") in KINDS:
                self.index.record_resource(Resource(body))

    def close(self) -> None:
        self.brokers.close(KEY)

    def set_cluster(self, *, cluster_uid: str = "7", **spec: Any) -> None:
        about = {"namespace": KEY[0], "name": KEY[1]}
        body = {"apiVersion": API_VERSION, "kind": "SyblineCluster", "metadata": about}
        spec = {"tls": {"mode": "Disabled"}, **spec}
        self.kube._store(CLUSTER, {**body, "spec": spec, "status": {"clusterUid": cluster_uid}})

    # --- resources ---
    def queue(self, name: str, /, **spec: Any) -> str:
        return self.put("SyblineQueue", name, {"name": f"shop.{name}", "onDelete": "Retain", **spec})

    def user(self, name: str, /, **spec: Any) -> str:
        return self.put("SyblineUser", name, {"onDelete": "Delete", **spec})

    def vhost(self, name: str, /, **spec: Any) -> str:
        return self.put("SyblineVhost", name, {"onDelete": "Retain", **spec}, KEY[0])

    def exchange(self, name: str, /, **spec: Any) -> str:
        return self.put("SyblineExchange", name, {"name": f"shop.{name}", "onDelete": "Retain", **spec})

    def binding(self, name: str, /, **spec: Any) -> str:
        ends = {"source": "shop.events", "destination": "shop.orders", "destinationType": "queue"}
        return self.put("SyblineBinding", name, {**ends, "onDelete": "Delete", **spec})

    def policy(self, name: str, /, namespace: str = "shop", **spec: Any) -> str:
        spec = {"pattern": ".*", "definition": {"max-length": 7}, "onDelete": "Delete", **spec}
        return self.put("SyblinePolicy", name, spec, namespace)

    def put(self, kind: str, name: str, spec: Json, namespace: str = "shop") -> str:
        """Create or change a resource, and return its path."""
        path = f"/apis/{API_VERSION}/namespaces/{namespace}/{plural(kind)}/{name}"
        about = {"namespace": namespace, "name": name}
        before = self.kube.objects.get(path, {"apiVersion": API_VERSION, "kind": kind, "metadata": about})
        cluster = {"namespace": KEY[0], "name": KEY[1]}
        self.index.record_resource(Resource(self.kube._store(path, {**before, "spec": {"cluster": cluster, **spec}})))
        return path

    def delete(self, path: str, *, is_seen: bool = True) -> None:
        body = self.kube.remove(path)
        if is_seen:
            self.index.record_resource(Resource(body), is_deleted=True)
        else:
            self.restart_operator()

    def status(self, path: str) -> Json:
        return self.kube.objects[path]["status"]

    def reason(self, path: str) -> str:
        return self.status(path)["conditions"][0]["reason"]

    def secret_path(self, name: str) -> str:
        return f"/api/v1/namespaces/shop/secrets/{name}"

    def secret(self, name: str) -> dict[str, str]:
        data = self.kube.objects[self.secret_path(name)]["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def put_secret(self, name: str, password: str) -> None:
        data = {"password": base64.b64encode(password.encode()).decode()}
        self.kube._store(self.secret_path(name), {"metadata": {"name": name}, "data": data})

    def events(self) -> list[str]:
        return [each["reason"] for each in self.kube.objects.values() if each.get("kind") == "Event"]

    # --- the broker ---
    def by_hand(self, command: AnyCommand) -> None:
        assert not isinstance(reply := self.api.log.apply(command), Rejected), reply

    async def call(self, method: str, request: Any, vhost: str = "") -> Any:
        """Make a call as the administrator."""
        return await asyncio.to_thread(
            self.brokers.connect(self.kube.objects[CLUSTER]).call, method, request, vhost=vhost
        )

    def reset_access(self) -> None:
        """Do to the users what a restore does, and log the administrator in again."""
        self.by_hand(ResetAccess(self.api.admin.user, None))
        self.api.open_admin_session()

    def publish(self, key: str) -> None:
        self.by_hand(batch(self.api.admin, (key, b"precious")))

    async def assert_at_rest(self) -> None:
        """Check that further rounds write neither to Kubernetes nor to the broker."""
        before = self.kubernetes.writes, self.machine.applied_index
        await self.settle()
        assert (self.kubernetes.writes, self.machine.applied_index) == before

    async def reconcile_once(self) -> float | None:
        return await asyncio.to_thread(self._reconciler.reconcile, *KEY)

    async def settle(self) -> float | None:
        """Run two rounds, which is what an orphan needs, and return the seconds until the next reconcile."""
        for _ in range(2):
            self.now_s += limits.TOPOLOGY_ROUND_S
            again_s = await self.reconcile_once()
        return again_s
