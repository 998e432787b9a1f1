"""New clusters: with too few disks, one takes no message; if one cannot start, its status says why."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tests.e2e.kube import Json, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.e2e.scenarios.disks import claims, reason_of

NODE: Final = "kubernetes.io/hostname"
TOLD_S: Final = 30.0  # a reconcile begins at once, but logs in to busy members


@contextmanager
def another(life: Life, name: str, **spec: object) -> Iterator[Life]:
    """Apply a second cluster beside the one under load, and later delete it with its disks."""
    there = Life(life.kube, life.image, name)
    body = there.resource(3)
    body["spec"] |= spec
    life.kube.apply(body)
    try:
        yield there
    finally:
        there.uninstall()
        life.kube.kubectl("delete", "pvc,secret", "-l", f"sybline.io/cluster={name}")


def endpoints(there: Life) -> list[Json]:
    """Return the addresses behind the clients' Service."""
    slices = there.kube.list("endpointslice", f"kubernetes.io/service-name={there.name}")
    return [endpoint for each in slices for endpoint in each.get("endpoints") or []]


def only_one_fits(cluster: str, node: str) -> Json:
    """Return `spec.scheduling` with which only one pod of a cluster finds a node: this one."""
    apart = {"topologyKey": NODE, "labelSelector": {"matchLabels": {"sybline.io/cluster": cluster}}}
    return {
        "nodeSelector": {NODE: node},
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
    }


def begin_on_one_disk(life: Life) -> None:
    """Let only one of three pods find a node. Clients are not served before a second member votes."""
    with another(life, "alone", scheduling=only_one_fits("alone", life.members()[0]["node"])) as there:
        wait_for("one member votes", lambda: _voters(there) == 1, deadline_s=SETTLED_S)
        wait_for("two pods find no node", lambda: reason_of(there, "Ready") == "PodCannotStart", deadline_s=SETTLED_S)
        for condition in ("Available", "QuorumHealthy"):
            assert (there.condition(condition), reason_of(there, condition)) == ("False", "TooFewVoters")
        assert not endpoints(there), "a client would be let in"
        there.patch({"scheduling": None})
        wait_for("clients are let in", lambda: there.condition("Available") == "True", deadline_s=SETTLED_S)
        assert _voters(there) >= 2
        there.settle(3)
        assert len(endpoints(there)) == 3


def _voters(there: Life) -> int:
    return sum(member["role"] in ("leader", "voter") for member in there.members())


def name_the_cause(life: Life) -> None:
    """Apply clusters that cannot start: the column STATUS and the condition Ready name what is missing.

    The one with a wrong class starts when that is removed.
    """
    missing_secret = {"tls": {"mode": "Secret", "secretName": "not-there"}}
    missing_class = {"storage": {"size": "1Gi", "className": "not-there", "retention": {"onDelete": "Delete"}}}
    for name, spec, cause in (
        ("without-secret", missing_secret, "the Secret not-there does not exist"),
        ("without-class", missing_class, "no disk of the storage class 'not-there'"),
    ):
        with another(life, name, **spec) as there:
            wait_for(
                f"the column STATUS says that {cause}",
                lambda there=there, cause=cause: cause in there.status().get("phase", ""),
                deadline_s=SETTLED_S,
            )
            ready = next(each for each in there.status()["conditions"] if each["type"] == "Ready")
            assert cause in ready["message"], ready
            if spec is missing_class:
                there.patch({"storage": {"className": None}})
                there.settle(3)


def delete_a_claim_in_use(life: Life) -> None:
    """Delete the claim of a running follower. The status says so within seconds, before the disk is lost."""
    name = life.member("voter")["name"]
    life.kube.kubectl("delete", "pvc", f"data-{name}", "--wait=false")
    wait_for("the deleted claim is told", lambda: reason_of(life, "Degraded") == "DiskDeleted", deadline_s=TOLD_S)
    uid = claims(life)[f"data-{name}"]["metadata"]["uid"]
    life.kube.kubectl("delete", "pod", name)
    wait_for(
        f"{name} has a new disk",
        lambda: claims(life).get(f"data-{name}", {}).get("metadata", {}).get("uid", uid) != uid,
        deadline_s=SETTLED_S,
    )
    life.settle(3)


SCENARIOS = (
    Scenario("a new cluster on one disk", begin_on_one_disk, unnoticed=True),
    Scenario("clusters that cannot start", name_the_cause, unnoticed=True),
    Scenario("a claim deleted in use", delete_a_claim_in_use),
)
