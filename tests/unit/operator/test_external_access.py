"""Enabling external access keeps all ports available inside Kubernetes."""

import pytest

from sybline_operator.json_object import Json
from sybline_operator.manifests.certificates import host_names
from sybline_operator.resource.parsing import SpecError, parse_spec
from tests.unit.operator.desired import wanted
from tests.unit.operator.kube import CLUSTER, ROOT, Kube, reconcile_once, settle

ALL = {"amqp": {"enabled": True}, "management": {"enabled": True}}
EXTERNAL = f"{ROOT}/services/orders-external"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("field", "exposed", "inside"),
    [("externalService", "orders-external", "orders"), ("service", "orders", "orders-http")],
)
def test_http_apis_are_not_exposed_externally(kube: Kube, field: str, exposed: str, inside: str) -> None:
    spec = kube.objects[CLUSTER]["spec"] = {**ALL, field: {"type": "LoadBalancer"}}
    settle(kube)
    kube.objects[f"{ROOT}/services/{exposed}"]["status"] = {"loadBalancer": {"ingress": [{"hostname": "lb"}]}}
    reconcile_once(kube)
    assert kube.objects[CLUSTER]["status"]["endpoints"] == {
        "clients": "orders.shop.svc:2221",
        "amqp": "orders.shop.svc:5671",
        "rest": f"{inside}.shop.svc:7879",
        "management": f"{inside}.shop.svc:15671",
        "outside": "lb:2221",
        "outsideAmqp": "lb:5671",
    }
    assert f"{inside}.shop.svc" in host_names(wanted(**spec))


@pytest.mark.slow
def test_external_service_is_deleted_only_after_the_client_service_becomes_a_load_balancer(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"externalService": {}}
    settle(kube)
    kube.objects[CLUSTER]["spec"] = {"service": {"type": "LoadBalancer"}}
    kube.instead = lambda method, path: (422, {}) if (method, path) == ("PATCH", f"{ROOT}/services/orders") else None
    assert (reconcile_once(kube)["Stalled"]["status"], EXTERNAL in kube.objects) == ("True", True)
    kube.instead = lambda *_: None
    assert (reconcile_once(kube)["Stalled"]["status"], EXTERNAL in kube.objects) == ("False", False)


@pytest.mark.parametrize(
    ("service", "words"),
    [
        ({"nodePorts": {"amqp": 30001}}, "without spec.amqp.enabled"),
        ({"nodePorts": {"rest": 30001}}, "need spec.externalService.rest"),
        ({"loadBalancerSourceRanges": ["all"]}, "spec.externalService.loadBalancerSourceRanges"),
    ],
)
def test_invalid_or_ineffective_external_service_field_is_rejected(service: Json, words: str) -> None:
    with pytest.raises(SpecError, match=words):
        parse_spec({"externalService": service})


@pytest.mark.slow
@pytest.mark.parametrize("service", [{"rest": False}, {"type": "LoadBalancer", "rest": True}], ids=str)
def test_http_service_is_omitted_if_rest_is_disabled_or_exposed_externally(kube: Kube, service: Json) -> None:
    kube.objects[CLUSTER]["spec"] = {"service": service}
    settle(kube)
    assert f"{ROOT}/services/orders" in kube.objects
    assert f"{ROOT}/services/orders-http" not in kube.objects
