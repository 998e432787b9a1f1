"""The resources in GitOps tools: the default status for kstatus, and the manual's health check for Argo CD."""

import json
import re
import shutil
import subprocess

import pytest
import yaml

from sybline_operator.json_object import Json
from sybline_operator.status import resource_conditions
from tests.support.needs import missing
from tests.support.operator_specs import SCHEMAS
from tests.support.repository import ROOT
from tests.unit.operator.kube import CLUSTER, NOW, Kube, reconcile_once

PAGE = ROOT / "docs/operations/gitops.md"


def as_lua(value: object) -> str:
    if isinstance(value, dict):
        return (
            "{" + ",".join(f"[{as_lua(key)}]={as_lua(each)}" for key, each in value.items() if each is not None) + "}"
        )
    return "{" + ",".join(map(as_lua, value)) + "}" if isinstance(value, list) else json.dumps(value)


def health(kind: str, resource: Json) -> str:
    """Run the check as Argo CD does: in Lua 5.1, without the string library."""
    checks = yaml.safe_load(re.search(r"```yaml\n(.*?)```", PAGE.read_text(), re.DOTALL)[1])["data"]
    check = checks[f"resource.customizations.health.sybline.io_{kind}"]
    script = f"obj = {as_lua(resource)}; string = nil; print((function() {check} end)().status)"
    lua = shutil.which("lua5.1") or missing("no lua5.1: install Debian's package of this name")
    return subprocess.run(
        [lua, "-"], input=script, capture_output=True, text=True, timeout=60, check=True
    ).stdout.strip()


@pytest.mark.slow
@pytest.mark.parametrize("kind", sorted(SCHEMAS))
def test_default_status_reports_progressing_before_the_first_reconcile(kind: str) -> None:
    status = SCHEMAS[kind]["properties"]["status"]["default"]
    assert status == {"observedGeneration": -1}
    assert health(kind, {"metadata": {"generation": 1}, "status": status}) == "Progressing"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "reason", "is_stalled", "expected"),
    [
        ("SyblineQueue", "Applied", False, "Healthy"),
        ("SyblineQueue", "ClusterUnreachable", False, "Progressing"),
        ("SyblineQueue", "NotAllowed", True, "Degraded"),
        ("SyblineUser", "Conflict", False, "Progressing"),
        *(
            ("SyblineQueue", each, False, "Progressing")
            for each in ("VhostNotFound", "ClusterNotFound", "MembersTooOld")
        ),
        ("SyblineBinding", "Rejected", False, "Progressing"),
        ("SyblinePolicy", "Rejected", True, "Degraded"),
        ("SyblineUser", "PasswordMissing", False, "Progressing"),
        ("SyblineUser", "Disabled", False, "Degraded"),
        ("SyblineCluster", "RestoreFailed", False, "Degraded"),
        ("SyblineUser", "ClusterPaused", False, "Suspended"),
        ("SyblineBackup", "Running", False, "Progressing"),
        ("SyblineBackup", "Expired", True, "Degraded"),
    ],
)
def test_argo_cd_health_check_maps_resource_conditions_to_health_states(
    kind: str, reason: str, is_stalled: bool, expected: str
) -> None:
    resource = {"metadata": {"generation": 1}}
    conditions = resource_conditions(resource, reason, "", is_ready=reason == "Applied", is_stalled=is_stalled, now=NOW)
    assert health(kind, {**resource, "status": {"observedGeneration": 1, "conditions": conditions}}) == expected


@pytest.mark.slow
def test_argo_cd_fails_like_kstatus_on_a_ready_cluster_that_is_stalled() -> None:
    resource = {"metadata": {"generation": 1}}
    conditions = resource_conditions(resource, "BackupsMissed", "", is_ready=True, is_stalled=True, now=NOW)
    assert health("SyblineCluster", {**resource, "status": {"conditions": conditions}}) == "Degraded"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("spec", "stalled", "expected"),
    [
        ({}, "False", "Progressing"),
        ({"pepperSecretRef": {"name": "later"}}, "False", "Progressing"),
        ({"paused": True}, "False", "Suspended"),
        ({"replicas": 2}, "True", "Degraded"),
    ],
)
def test_argo_cd_health_check_reports_a_cluster_as_progressing_suspended_or_degraded(
    kube: Kube, spec: Json, stalled: str, expected: str
) -> None:
    kube.objects[CLUSTER]["spec"] = spec
    for _ in range(2):  # This API server counts the changed spec only with the first write.
        told = reconcile_once(kube)
    assert (told["Stalled"]["status"], health("SyblineCluster", kube.objects[CLUSTER])) == (stalled, expected)
