"""Every name in the examples leads to an object, and the scaler answers each of their triggers."""

import asyncio
from collections.abc import Iterator

import grpc
import pytest
import yaml

from sybline_operator.json_object import Json
from sybline_operator.names import Names
from sybline_operator.process.scaler import serve_scaler
from sybline_operator.scaler import keda_pb2, keda_pb2_grpc
from tests.support.repository import ROOT
from tests.support.waiting import HANG_S
from tests.unit.operator.topology_world import KEY, World

EXAMPLES = ROOT / "examples"
FILES = sorted(str(each.relative_to(EXAMPLES)) for each in EXAMPLES.rglob("*.yaml"))
# The examples that are applied before.
BASES = {
    "application.yaml": ["minimal.yaml"],
    "client.yaml": ["minimal.yaml"],
    "service-account.yaml": ["minimal.yaml"],
    "vhost.yaml": ["minimal.yaml"],
    "cluster-per-vhost/move.yaml": ["minimal.yaml", "cluster-per-vhost/shipping.yaml"],
    "django-shop/kubernetes/autoscaling.yaml": ["django-shop/kubernetes/shop.yaml"],
}
# What the comments of an example ask its user to bring.
OF_THE_USER = {
    "backup.yaml": {("Secret", "s3")},
    "definitions.yaml": {("Secret", "orders-passwords")},
    "keda.yaml": {("Deployment", "worker"), ("SyblineQueue", "orders"), ("Secret", "worker")},
    "keda-prometheus.yaml": {("Deployment", "worker")},
    "production.yaml": {("Secret", "orders-certificate")},
    "redis.yaml": {("Secret", "redis-login")},
}
KINDS_BY_FIELD = {
    **dict.fromkeys(("secretName", "secretRef", "secretKeyRef", "secret", "passwordSecretRef"), "Secret"),
    **dict.fromkeys(("configMapName", "configMap"), "ConfigMap"),
    "claimName": "PersistentVolumeClaim",
    "cluster": "SyblineCluster",
    "destination": "SyblineQueue",
    "priorityClassName": "PriorityClass",
    "queue": "SyblineQueue",
    "scalerAddress": "Address",
    "scaleTargetRef": "Deployment",
    "serviceAccountName": "ServiceAccount",
    "source": "SyblineExchange",
    "vhost": "SyblineVhost",
}


def load(*files: str) -> list[Json]:
    return [each for file in files for each in yaml.safe_load_all((EXAMPLES / file).read_text())]


def find_references(value: object) -> Iterator[tuple[str, str]]:
    if isinstance(value, list):
        for each in value:
            yield from find_references(each)
    elif isinstance(value, dict):
        for key, inner in value.items():
            assert key in KINDS_BY_FIELD or not key.endswith(("Ref", "Name")), f"{key} is an unknown reference"
            name = inner.get("name") if isinstance(inner, dict) else inner
            if key in KINDS_BY_FIELD and name:
                yield KINDS_BY_FIELD[key], name
            yield from find_references(inner)


def find_objects(objects: list[Json]) -> Iterator[tuple[str, str]]:
    """Yield the objects, also by their names in the broker, and what the operator creates for them."""
    for each in objects:
        kind, name = each["kind"], each["metadata"]["name"]
        yield from ((kind, name), (kind, each.get("spec", {}).get("name", name)))
        if kind == "SyblineUser":
            yield "Secret", name
        if kind == "SyblineCluster":
            names = Names("default", name)
            yield from (("Secret", names.admin_secret), ("ConfigMap", names.client_ca_config_map))


@pytest.fixture(scope="module")
def addresses() -> set[tuple[str, str]]:
    """The ports of the operator's Services."""
    parts = (ROOT / "operator/install.yaml").read_text().split("\n---\n")
    services = [yaml.safe_load(each) for each in parts if "\nkind: Service\n" in each]
    return {
        ("Address", f"{each['metadata']['name']}.{each['metadata']['namespace']}.svc:{port['port']}")
        for each in services
        for port in each["spec"]["ports"]
    }


@pytest.mark.parametrize("file", FILES)
def test_every_reference_resolves(file: str, addresses: set[tuple[str, str]]) -> None:
    missing = set(find_references(load(file))) - set(find_objects(load(file, *BASES.get(file, ())))) - addresses
    assert missing == OF_THE_USER.get(file, set())
    comments = "".join(line for line in (EXAMPLES / file).read_text().splitlines() if line.startswith("#"))
    assert all(kind.lower() in comments.lower() and name in comments for kind, name in missing)


@pytest.mark.slow
@pytest.mark.parametrize("file", [each for each in FILES if "scalerAddress" in (EXAMPLES / each).read_text()])
async def test_the_scaler_answers_every_trigger(file: str, world: World) -> None:
    objects = load(file, *BASES.get(file, ()))
    queues = {name: {} for kind, name in OF_THE_USER.get(file, ()) if kind == "SyblineQueue"}
    queues |= {each["metadata"]["name"]: each["spec"] for each in objects if each["kind"] == "SyblineQueue"}
    for name, spec in queues.items():
        spec.pop("cluster", None)
        world.put("SyblineQueue", name, {"onDelete": "Retain", **spec}, KEY[0])
    await world.settle()
    await asyncio.to_thread(world.close)
    triggers = [one["metadata"] for each in objects for one in each.get("spec", {}).get("triggers", ())]
    assert triggers
    async with (
        serve_scaler("127.0.0.1:0", world.brokers) as port,
        grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel,
    ):
        for metadata in triggers:
            reference = keda_pb2.ScaledObjectRef(name="worker", namespace=KEY[0], scaler_metadata=metadata)
            request = keda_pb2.GetMetricsRequest(scaled_object_ref=reference)
            response = await keda_pb2_grpc.ExternalScalerStub(channel).GetMetrics(request, timeout=HANG_S)
            assert response.metric_values[0].metric_value == 0
