"""The schemas of the CRDs, and what the operator makes of a spec: objects, bindings and metrics."""

from pathlib import Path
from typing import Any

from sybline.config import Settings, load_settings
from sybline.v1 import exchanges_pb2 as pb
from sybline.v1 import vhosts_pb2
from sybline_operator.json_object import Json
from sybline_operator.manifests import network, workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.configuration import CONFIG_KEY, config_map, settings_file
from sybline_operator.metrics import Metrics
from sybline_operator.names import KIND
from sybline_operator.resource.definitions import build_crds
from tests.support.api_server import HANG_S
from tests.unit.operator.topology_world import World

VERSION = build_crds()[KIND]["spec"]["versions"][0]
SCHEMA: Json = VERSION["schema"]["openAPIV3Schema"]

SCHEMAS: dict[str, Json] = {
    kind: crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"] for kind, crd in build_crds().items()
}

ON = {"enabled": True}
SHOP = {"podSelector": {"matchLabels": {"app": "shop"}}}


def files(desired: Wanted) -> dict[str, str]:
    data: dict[str, str] = config_map(desired, settings_file(desired, starting_with=None, present=""))["data"]
    return data


def objects(desired: Wanted) -> list[Any]:
    builders = (workload.pod_template, network.client_service, network.peer_service, network.network_policy, files)
    return [build(desired) for build in builders]


def member_settings(desired: Wanted, directory: Path) -> Settings:
    """Return what a member reads from the ConfigMap. Its Secrets are not mounted here."""
    for name, text in files(desired).items():
        (directory / name).write_text(text)
    secrets = {"SYBLINE_PEER__SECRET": "secret", "SYBLINE_ADMIN__PASSWORD": "password"}
    return load_settings(directory / CONFIG_KEY, secrets).settings


USER = "shop.app"
WHOLE = [{"namespace": "shop", "prefix": ""}]


async def bindings(world: World) -> list[pb.Binding]:
    return list((await world.call("Exchanges.ListBindings", pb.ListBindingsRequest())).bindings)


KEY = ("here", "orders")


def operator_metrics() -> Metrics:
    metrics = Metrics()
    metrics.clusters.ages_s = lambda: {KEY: 3.0}
    metrics.clusters.update(
        KEY,
        {
            "conditions": [{"type": "Available", "status": "True"}, {"type": "Degraded", "status": "False"}],
            "tls": {"notAfter": "2026-01-01T00:00:00Z", "caNotAfter": None},
        },
    )
    metrics.count_request("get", 200)
    metrics.count_request("get", 0)
    return metrics


async def policies(world: World) -> list[str]:
    return [each.name for each in (await world.call("Vhosts.ListPolicies", vhosts_pb2.ListPoliciesRequest())).policies]


async def accepts(world: World, password: str) -> bool:
    credential = world.machine.credential(USER).without_expired_previous(world.api.log.now_ms())
    hashes = filter(None, (credential.password, credential.previous))
    return any([await world.api.hasher.verify(password, each, deadline_s=HANG_S) for each in hashes])
