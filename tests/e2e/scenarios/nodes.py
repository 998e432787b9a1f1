"""Nodes: one is drained, one is lost for good, and the operator does nothing unsafe while a member is away."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import grpc

from tests.e2e.cluster import SCRIPTS, script
from tests.e2e.installation import RELEASE
from tests.e2e.kube import Kube, Unsupported, run, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.e2e.measure import OPERATOR_LABEL
from tests.e2e.scenarios.disks import claims, ids, reason_of

EVICTED_S: Final = 420.0  # by default, Kubernetes waits for five minutes
CONNECT_S: Final = 3.0
NOTICED_S: Final = 20.0  # less than Kubernetes needs to report that a node is lost


@dataclass(frozen=True)
class Plug:
    """The commands that cut the power of a node and bring it back."""

    out: Sequence[str]
    back: Sequence[str]


def plug_of(kube: Kube, node: str) -> Plug:
    """Return how to cut a node's power. A node of kind is a container, and one of the test cluster has a number.

    Raises:
        Unsupported: it is neither.
    """
    provider = kube.get("node", node)["spec"].get("providerID", "")
    if provider.startswith("kind://"):
        return Plug(["docker", "kill", node], ["docker", "start", node])
    number = node.removeprefix("node")
    if not (number.isdecimal() and os.environ.get(SCRIPTS)):
        raise Unsupported(f"the tests cannot switch off the node {node}")
    return Plug([script("node-stop"), number], [script("node-start"), number])


@contextmanager
def powered_off(life: Life, node: str) -> Iterator[None]:
    """Cut the power of a node for the time of a block. Afterwards, wait until clients reach members through it."""
    plug = plug_of(life.kube, node)
    run(plug.out)
    try:
        yield
    finally:
        run(plug.back)
    wait_for(f"{node} is back", lambda: _is_ready(life.kube, node), deadline_s=SETTLED_S)
    wait_for("all nodes lead clients", lambda: _all_lead_clients(life), deadline_s=SETTLED_S)


def _move_operator_from(kube: Kube, node: str) -> None:
    """Keep the run's single operator off a node that is about to fail; failover.py loses the operator's node."""
    if all(pod["spec"].get("nodeName") != node for pod in kube.list("pod", OPERATOR_LABEL)):
        return
    kube.kubectl("cordon", node)
    try:
        kube.kubectl("delete", "pod", "-l", OPERATOR_LABEL)
        kube.kubectl("rollout", "status", f"deployment/{RELEASE}")
    finally:
        kube.kubectl("uncordon", node)


def drain(life: Life) -> None:
    """Drain the leader's node. It hands over and stops. If its disk is tied to the node, it waits for the node."""
    leader = life.member("leader")
    name, node, before = leader["name"], leader["node"], life.uids()
    # A drain is not limited to a namespace, and other clusters may have pods there.
    label = f"sybline.test/drained={life.kube.namespace}"
    life.kube.kubectl("label", "pod", "-l", f"sybline.io/cluster={life.name}", label)
    try:
        life.kube.kubectl(
            "drain", node, "--ignore-daemonsets", "--delete-emptydir-data", f"--pod-selector={label}", "--timeout=100s"
        )
        wait_for("another leads", lambda: _leads_elsewhere(life, name), deadline_s=SETTLED_S)
        gone = [pod for pod, uid in before.items() if life.uids().get(pod) != uid]
        assert name in gone, gone
        wait_for("the budget allows no other eviction", lambda: _may_go(life) == 0, deadline_s=30.0)
        _told_if_tied(life, name, node)
    finally:
        life.kube.kubectl("uncordon", node)
    life.settle(3)
    wait_for("the budget lets one go again", lambda: _may_go(life) == 1, deadline_s=30.0)


def _leads_elsewhere(life: Life, name: str) -> bool:
    return life.status().get("leader") not in ("", None, name)


def _may_go(life: Life) -> int:
    """Return how many pods Kubernetes would evict now."""
    budget = life.kube.get("poddisruptionbudget", life.name)
    allowed: int = budget["status"]["disruptionsAllowed"]
    return allowed


def _told_if_tied(life: Life, name: str, node: str) -> None:
    """Check the status of a pod that finds no node with its disk. A pod whose disk follows it just runs."""

    def is_told() -> bool:
        if life.pods()[name]["spec"].get("nodeName"):
            return True
        row = next(member for member in life.members() if member["name"] == name)
        return f"`kubectl uncordon {node}`" in row["trouble"]

    wait_for("the status says why it waits", is_told, deadline_s=SETTLED_S)


def lose(life: Life) -> None:
    """Cut the power of a follower's node. The administrator deletes pod and disk, and a new member replaces it."""
    nodes = [member["node"] for member in life.members()]
    lost = next(m for m in life.members() if m["role"] == "voter" and nodes.count(m["node"]) == 1)
    name, node = lost["name"], lost["node"]
    _move_operator_from(life.kube, node)
    with powered_off(life, node):
        wait_for("the silent node is told", lambda: _is_told(life, name), deadline_s=EVICTED_S)
        life.kube.kubectl("delete", "pvc", f"data-{name}", "--wait=false")
        life.kube.kubectl("delete", "pod", name, "--grace-period=0", "--force")
        wait_for(
            f"{name} is another member elsewhere",
            lambda: ids(life).get(name) not in ("", None, lost["memberId"]),
            deadline_s=SETTLED_S,
        )
        life.settle(3)
        assert life.pods()[name]["spec"]["nodeName"] != node
        assert claims(life)[f"data-{name}"]["metadata"]["uid"] != lost["claimUid"]
    life.settle(3)
    _move_apart(life)


def _move_apart(life: Life) -> None:
    """Follow the advice in the status about members that share a node, until each has its own node again."""
    for _ in range(2):
        if reason_of(life, "Degraded") != "NodeShared":
            break
        assert life.status()["tolerates"]["nodes"] == 0, life.status()
        told = next(c["message"] for c in life.status()["conditions"] if c["type"] == "Degraded")
        moved = re.search(r"delete the claim data-(\S+), then the pod \1:", told)
        assert moved, told
        life.kube.kubectl("delete", "pvc", f"data-{moved[1]}", "--wait=false")
        life.kube.kubectl("delete", "pod", moved[1])
        life.settle(3)
    assert len({member["node"] for member in life.members()}) == 3, life.members()
    assert life.status()["tolerates"] == {"nodes": 1, "disks": 1, "summary": "1 node, 1 disk"}


def lose_power(life: Life) -> None:
    """Switch off the leader's node for a while. The status soon names the new leader, and the members that serve."""
    leader = life.member("leader")
    _move_operator_from(life.kube, leader["node"])
    with powered_off(life, leader["node"]):
        took_s = wait_for(
            "the status names a new leader", lambda: _leads_elsewhere(life, leader["name"]), deadline_s=60.0
        )
        assert took_s < NOTICED_S, f"the dead leader was named for {took_s:.0f} s"
        wait_for("two members serve", lambda: life.status()["readyReplicas"] == 2, deadline_s=NOTICED_S)
    life.settle(3)


def _is_told(life: Life, name: str) -> bool:
    row = next(member for member in life.members() if member["name"] == name)
    return reason_of(life, "Degraded") == "NodeLost" and "does not respond" in row["trouble"]


def _is_ready(kube: Kube, node: str) -> bool:
    conditions = kube.get("node", node)["status"]["conditions"]
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def _all_lead_clients(life: Life) -> bool:
    """Return whether clients reach members through every node. A node may be Ready before its network works."""
    trust = life.trust()
    for address in life.addresses() * 3:  # each connection leads to any of the three members
        if trust:
            channel = grpc.secure_channel(address, trust.credentials, trust.options)
        else:
            channel = grpc.insecure_channel(address)
        with channel:
            try:
                grpc.channel_ready_future(channel).result(CONNECT_S)
            except grpc.FutureTimeoutError:
                return False
    return True


def scale_while_one_is_away(life: Life) -> None:
    """Scale down while a remaining member is down. The operator waits until it is back."""
    away = f"{life.name}-0"
    pods = len(life.kube.list("pod"))
    life.kube.apply(
        {
            "apiVersion": "v1",
            "kind": "ResourceQuota",
            "metadata": {"name": "one-less"},
            "spec": {"hard": {"pods": str(pods - 1)}},
        }
    )
    try:
        life.kube.kubectl("delete", "pod", away)
        life.kube.kubectl("scale", "syb", life.name, "--replicas=1")
        wait_for(
            "the refusal is told", lambda: reason_of(life, "Progressing") == "NotSafeToRemove", deadline_s=SETTLED_S
        )
        assert len(ids(life)) == 3, "a member left"
        told = life.kube.list("event")
        assert any(event["reason"] == "NotSafeToRemove" for event in told)
    finally:
        life.kube.kubectl("delete", "resourcequota", "one-less")
    life.settle(1)
    life.kube.kubectl("scale", "syb", life.name, "--replicas=3")
    life.settle(3)


SCENARIOS = (
    Scenario("drain the leader's node", drain),
    Scenario("the leader's node loses power", lose_power),
    Scenario("lose a node for good", lose),
    Scenario("scale down while a member is away", scale_while_one_is_away),
)
