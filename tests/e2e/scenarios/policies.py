"""Rules of a namespace: required labels, quotas and memory limits. The operator follows them or names them."""

import json
from typing import Final

from tests.e2e.kube import Json, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario, reason_in
from tests.e2e.scenarios.starts import another

KINDS: Final = "statefulsets,pods,pvc,services,secrets,configmaps,serviceaccounts,pdb,networkpolicies"


def label_everything(life: Life) -> None:
    """Add a label and an annotation to all objects, and remove them again. No member restarts."""
    before = life.incarnations()
    for value in ("shop", None):
        life.patch({"commonMetadata": {"labels": {"team": value}, "annotations": {"example.com/team": value}}})
        _wait_for_team(life, value)
        life.settle(3)
    assert life.incarnations() == before


def _wait_for_team(life: Life, value: str | None) -> None:
    def differing() -> list[str]:
        found = life.kube.list(KINDS, f"sybline.io/cluster={life.name}")
        spec = life.kube.get("statefulset", life.name)["spec"]
        return [
            f"{each.get('kind', 'template')} {each['metadata'].get('name', '')}"
            for each in (*found, spec["template"], *spec["volumeClaimTemplates"])
            if _team(each["metadata"]) != (value, value)
        ]

    wait_for(lambda: f"the team is {value} on {differing()}", lambda: not differing(), deadline_s=SETTLED_S)


def _team(about: Json) -> tuple[str | None, str | None]:
    return about.get("labels", {}).get("team"), about.get("annotations", {}).get("example.com/team")


def reject_pods_by_quota(life: Life) -> None:
    """Let a quota require memory limits. The status quotes it, for the console and for the members of a new cluster."""
    quota = {"hard": {"limits.memory": "64Gi"}}
    life.kube.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "limits"}, "spec": quota})
    try:
        wait_for(
            "the quota applies", lambda: "used" in life.kube.get("quota", "limits")["status"], deadline_s=SETTLED_S
        )
        life.patch({"console": {"enabled": True}})
        with another(life, "rejected") as there:
            _wait_for_words(life, "Console", "must specify limits.memory")
            assert life.condition("Console") == "False"
            _wait_for_words(there, "Degraded", "must specify limits.memory")
    finally:
        life.patch({"console": {"enabled": False}})
        life.kube.kubectl("delete", "resourcequota", "limits")
    life.settle(3)


def run_out_of_memory(life: Life) -> None:
    """Give a member too little memory to start. The status names the OOM kill, and the warning ends with the cause."""
    small = {"requests": {"cpu": "10m", "memory": "24Mi"}, "limits": {"memory": "24Mi"}}
    with another(life, "small", replicas=1, resources=small) as there:
        _wait_for_words(there, "MemorySufficient", "small-0: OOMKilled")
        assert "OOMKilled" in there.status()["phase"]
        there.patch({"resources": {"limits": {"memory": "256Mi"}}})
        there.settle(1)
        assert reason_in(there.status(), "MemorySufficient") == "NoWarning"
        warned = {event["reason"] for event in life.kube.list("event") if event["type"] == "Warning"}
        assert {"MemoryLimitLow", "OOMKilled"} <= warned


def _wait_for_words(life: Life, kind: str, words: str) -> None:
    def said() -> str:
        return json.dumps([each for each in life.status().get("conditions", ()) if each["type"] == kind])

    wait_for(lambda: f"{words!r} in {said()}", lambda: words in said(), deadline_s=SETTLED_S)


SCENARIOS = (
    Scenario("labels on every object", label_everything, unnoticed=True),
    Scenario("a quota rejects pods", reject_pods_by_quota),
    Scenario("a member runs out of memory", run_out_of_memory),
)
