"""The operator as its chart installs it by default: a standby takes over when the active replica's node is lost."""

from typing import Final

import yaml

from tests.e2e.installation import OPERATOR_VALUES, RELEASE, upgrade_operator
from tests.e2e.kube import Json, wait_for
from tests.e2e.life import Life, Scenario
from tests.e2e.measure import OPERATOR_LABEL
from tests.e2e.scenarios.nodes import powered_off

FAILOVER_S: Final = 60.0


def lose_the_operators_node(life: Life) -> None:
    """Switch off the node of the active operator, which also runs a member. The status soon counts two members."""
    default = yaml.safe_load(OPERATOR_VALUES.read_text())["replicas"]
    upgrade_operator(life.kube, f"replicas={default}")
    try:
        wait_for("a replica is active", lambda: _holder(life) in _operators(life), deadline_s=FAILOVER_S)
        active, pods = _holder(life), _operators(life)
        nodes = {name: pod["spec"]["nodeName"] for name, pod in pods.items()}
        assert len(set(nodes.values())) == default, f"replicas share a node: {nodes}"
        serving = sum(member["node"] != nodes[active] for member in life.members())
        with powered_off(life, nodes[active]):
            before = life.status()["observedAt"]

            def is_reported() -> bool:
                status = life.status()
                return bool(status["observedAt"] > before and status["readyReplicas"] == serving)

            took_s = wait_for(f"the status says that {serving} members serve", is_reported, deadline_s=FAILOVER_S)
            assert _holder(life) != active
            print(f"the standby corrected the status after {took_s:.1f} s", flush=True)
    finally:
        upgrade_operator(life.kube, "replicas=1")
    life.settle(3)


def _holder(life: Life) -> str:
    return str(life.kube.get("lease", RELEASE)["spec"].get("holderIdentity"))


def _operators(life: Life) -> dict[str, Json]:
    pods = life.kube.list("pod", OPERATOR_LABEL)
    return {pod["metadata"]["name"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}


SCENARIOS = (Scenario("the operator's node loses power", lose_the_operators_node),)
