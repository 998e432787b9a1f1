"""The operator's scaler reads backlogs from real members. Only the Kubernetes API is a stub."""

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest

import sybline
from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.process.scaler import serve_scaler
from sybline_operator.scaler import keda_pb2, keda_pb2_grpc
from sybline_operator.topology import brokers
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster
from tests.support.waiting import wait_until
from tests.unit.operator.kube import CLUSTER, ROOT, Kube

pytestmark = pytest.mark.integration
Code = grpc.StatusCode


def declare(kube: Kube, cluster: Cluster) -> None:
    """Store the cluster `shop/orders`, whose pods stay ready, as they do for a while after their nodes have failed."""
    kube.objects[CLUSTER] = {
        "metadata": {"namespace": "shop", "name": "orders"},
        "spec": {"tls": {"mode": "Disabled"}, "tenants": [{"namespace": "billing", "prefix": "billing."}]},
        "status": {"clusterUid": "1"},
    }
    login = {"username": ADMIN, "password": ADMIN_PASSWORD}
    kube.objects[f"{ROOT}/secrets/orders-admin"] = {
        "data": {k: base64.b64encode(v.encode()).decode() for k, v in login.items()}
    }
    for number, address in enumerate(cluster.addresses):
        status = {"podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}
        kube.objects[f"{ROOT}/pods/orders-{number}"] = {"status": status}
    for namespace, name, queue, cluster_name in (
        ("billing", "work", "billing.work", "orders"),
        ("billing", "missing", "billing.missing", "orders"),
        ("billing", "homeless", "billing.work", "none"),
        ("other", "work", "billing.work", "orders"),
    ):
        kube.objects[f"/apis/sybline.io/v1alpha1/namespaces/{namespace}/syblinequeues/{name}"] = {
            "kind": "SyblineQueue",
            "metadata": {"namespace": namespace, "name": name},
            "spec": {"cluster": {"namespace": "shop", "name": cluster_name}, "name": queue},
        }


class Keda:
    def __init__(self, channel: grpc.Channel) -> None:
        self._stub = keda_pb2_grpc.ExternalScalerStub(channel)

    async def poll(self, namespace: str = "billing", queue: str = "work") -> int | Code:
        """Return the backlog, or the status of the error."""
        reference = keda_pb2.ScaledObjectRef(namespace=namespace, scaler_metadata={"queue": queue})
        request = keda_pb2.GetMetricsRequest(scaled_object_ref=reference)
        try:
            response = await asyncio.to_thread(self._stub.GetMetrics, request, timeout=60)
        except grpc.RpcError as error:
            print(error.details())
            return error.code()
        return response.metric_values[0].metric_value

    async def expect(self, backlog: int, *, meanwhile: object = Code.UNAVAILABLE) -> None:
        async def is_there() -> bool:
            found = await self.poll()
            assert found in (backlog, meanwhile, Code.UNAVAILABLE)
            return found == backlog

        await wait_until(is_there, what=f"a backlog of {backlog}", poll_s=0.2)


@asynccontextmanager
async def scaler(kube: Kube) -> AsyncIterator[Keda]:
    async with serve_scaler("127.0.0.1:0", brokers.Brokers(KubernetesApi(kube.new_client()))) as port:
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            yield Keda(channel)


async def test_scaler_tracks_the_backlog_and_never_reports_0_on_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(brokers, "join_address", lambda address, _port: address)  # these members differ by port
    monkeypatch.setattr(limits, "SCALER_LOOKUP_S", 0.5)
    with Cluster(tmp_path, settings=STEADY) as cluster, Kube().serving() as kube:
        await cluster.start_and_wait()
        declare(kube, cluster)
        async with scaler(kube) as keda:
            with sybline.connect(*cluster.addresses, password=ADMIN_PASSWORD).blocking() as broker:
                broker.create_queue("billing.work")
                await keda.expect(0)
                broker.publish("billing.work", b"job")
                await keda.expect(1)
                with broker.consume("billing.work") as consumer:
                    message = consumer.receive(60)
                    await keda.expect(1)  # unacked
                    message.nack(delay=3)
            await keda.expect(0, meanwhile=1)
            await keda.expect(1, meanwhile=0)  # the delay passes although no consumer is left

            assert await keda.poll("other") is Code.PERMISSION_DENIED
            assert await keda.poll(queue="undeclared") is Code.NOT_FOUND
            assert await keda.poll(queue="missing") is Code.FAILED_PRECONDITION
            assert await keda.poll(queue="homeless") is Code.UNAVAILABLE
            kube.instead = lambda _method, _path: (500, {"message": "etcd is down"})
            assert await keda.poll() is Code.UNAVAILABLE
            kube.instead = lambda _method, _path: None

            cluster[1].kill()
            await keda.expect(1)
            cluster[2].kill()
            assert await keda.poll() is Code.UNAVAILABLE
            await cluster.restart(2)
            await keda.expect(1)
    assert {method for method, _ in kube.asked} == {"GET"}
