"""A majority of the disks is destroyed. The status reports it, one survivor goes on as requested, and others join it.

Only the followers' disks are destroyed. A leader acknowledges a message only when it is on its own disk. So the
survivor has all acknowledged messages, and the checker allows no loss.
"""

import re
import textwrap
from pathlib import Path
from typing import Final

from tests.e2e.kube import Failed, Json, run, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario

ANNOTATION: Final = "sybline.io/recover-quorum"
PAGE: Final = Path(__file__).parents[3] / "docs/operations/quorum-loss.md"
OFFERED_S: Final = 120.0 + SETTLED_S  # without logins a reconcile takes long


def recover(life: Life) -> None:
    """Destroy all disks but one, and almost that one, too. Make a wrong request, and then the one that is offered."""
    before = life.status()
    survivor = before["leader"]
    ids = {row["name"]: row["memberId"] for row in before["members"]}
    gone = sorted(ids.keys() - {survivor})
    destroy(life, gone)
    life.kube.kubectl("delete", "pvc", f"data-{survivor}", "--wait=false")
    save_volume(life, survivor)
    offered = wait_for_offer(life)
    assert [row["name"] for row in offered["survivors"]] == [survivor], offered
    assert sorted(offered["missing"]) == gone, offered
    assert offered["advised"] == survivor, offered

    refuse(life, "yes, please")
    ask(life, offered["request"])
    wait_for(
        "the survivor leads a new cluster",
        lambda: life.status()["clusterUid"] not in ("", before["clusterUid"]),
        deadline_s=OFFERED_S,
    )
    life.settle(3)
    after = {row["name"]: row["memberId"] for row in life.members()}
    assert after[survivor] == ids[survivor], (ids, after)
    assert not {after[name] for name in gone} & set(ids.values()), (ids, after)
    status = life.status()
    assert status["recovery"]["phase"] == "Completed", status["recovery"]
    assert not order_is_left(life), "the order was taken away"
    life.kube.kubectl("annotate", "syb", life.name, f"{ANNOTATION}-")
    life.settle(3)


def destroy(life: Life, names: list[str]) -> None:
    """Delete pods with their claims, all at once and without a clean stop."""
    claims = [f"data-{name}" for name in names]
    life.kube.kubectl("delete", "pvc", *claims, "--wait=false")
    life.kube.kubectl("delete", "pod", *names, "--grace-period=0", "--force")


def save_volume(life: Life, name: str) -> None:
    """Keep a disk whose claim was deleted while its pod has it, by the commands of the documentation."""
    found = re.search(r"```sh\n(   VOLUME=.*?)```", PAGE.read_text(), re.DOTALL)
    assert found, f"{PAGE} does not say how"
    commands = textwrap.dedent(found[1]).replace("data-orders-1", f"data-{name}")
    namespace = f'kubectl() {{ command kubectl -n {life.kube.namespace} "$@"; }}'
    run(["bash", "-euo", "pipefail", "-c", f"{namespace}\n{commands}"], deadline_s=SETTLED_S)


def wait_for_offer(life: Life) -> Json:
    """Return status.recovery once it has a request to copy. This never happens before the loss is reported."""

    def is_offered() -> bool:
        status = life.status()
        request = status.get("recovery", {}).get("request", "")
        if status.get("recovery", {}).get("phase") != "Offered" or not request:
            return False
        conditions = {c["type"]: c for c in status["conditions"]}
        assert conditions["QuorumHealthy"]["reason"] == "QuorumLost", conditions
        assert "1 of 3 voters responds, 2 are needed" in conditions["QuorumHealthy"]["message"]
        assert conditions["Available"]["status"] == "False", conditions
        return True

    wait_for("a recovery is offered", is_offered, deadline_s=OFFERED_S)
    found: Json = life.status()["recovery"]
    return found


def refuse(life: Life, request: str) -> None:
    """Make a wrong request. The status says what is wrong, and no pod, no claim and no number of replicas changes."""
    pods, uid = life.uids(), life.status()["clusterUid"]
    ask(life, request)

    def is_refused() -> bool:
        found = {c["type"]: c["reason"] for c in life.status()["conditions"]}
        return found.get("Recovery") == "RecoveryRefused"

    wait_for("the request is refused", is_refused, deadline_s=SETTLED_S)
    assert life.uids() == pods
    assert life.status()["clusterUid"] == uid
    assert not order_is_left(life)


def ask(life: Life, request: str) -> None:
    """Set the annotation as an administrator does."""
    life.kube.kubectl("annotate", "--overwrite", "syb", life.name, f"{ANNOTATION}={request}")


def order_is_left(life: Life) -> bool:
    """Return whether the ConfigMap of a recovery exists."""
    try:
        life.kube.get("configmap", f"{life.name}-recovery")
    except Failed:
        return False
    return True


SCENARIOS = (Scenario("two of three disks destroyed, recovered by request", recover),)
