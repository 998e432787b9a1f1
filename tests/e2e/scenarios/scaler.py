"""The installed operator serves KEDA's external scaler behind its Service, with the permissions of its chart."""

import subprocess

import grpc
import pytest

from sybline_operator.scaler import keda_pb2, keda_pb2_grpc
from tests.e2e.installation import RELEASE
from tests.e2e.kube import Failed, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.support.ports import free_port

QUEUE = "scaled"
CALL_S = 30.0


def ask_scaler(life: Life) -> None:
    """The scaler reports the backlog of a SyblineQueue, and an error once the resource is gone."""
    kube, port = life.kube, free_port()
    spec = {"cluster": {"name": life.name}}
    kube.apply({"apiVersion": "sybline.io/v1alpha1", "kind": "SyblineQueue", "metadata": {"name": QUEUE}, "spec": spec})
    command = ["kubectl", "-n", kube.namespace, "port-forward", f"svc/{RELEASE}-scaler", f"{port}:9090"]
    reference = keda_pb2.ScaledObjectRef(namespace=kube.namespace, scaler_metadata={"queue": QUEUE})
    with subprocess.Popen(command) as forwarding, grpc.insecure_channel(f"127.0.0.1:{port}") as channel:

        def is_active() -> bool:
            try:
                return keda_pb2_grpc.ExternalScalerStub(channel).IsActive(reference, timeout=CALL_S).result
            except grpc.RpcError as error:
                raise Failed(f"{error.code().name}: {error.details()}") from error

        try:
            wait_for("the scaler reports an empty queue", lambda: not is_active(), deadline_s=SETTLED_S)
            kube.kubectl("delete", "syblinequeue", QUEUE)
            with pytest.raises(Failed, match="NOT_FOUND"):
                is_active()
        finally:
            forwarding.terminate()


SCENARIOS = (Scenario("ask the KEDA scaler", ask_scaler, core=True, unnoticed=True),)
