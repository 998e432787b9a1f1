"""What an administrator does after losing a password, and to stop or move a cluster."""

import re
import time
from dataclasses import replace
from pathlib import Path

from tests.e2e.crash_workflows import class_of, make_class
from tests.e2e.declared import Team, administrator
from tests.e2e.images import ROOT
from tests.e2e.installation import create_namespace, delete_namespace, upgrade_operator
from tests.e2e.kube import Kube, run, wait_for
from tests.e2e.life import GONE_S, SETTLED_S, Life, Scenario, reason_in
from tests.e2e.scenarios.disks import claims, ids

BODY = "a-body-that-no-report-may-have"


def reset_and_hibernate(life: Life) -> None:
    """Overwrite the admin Secret, and reset. Then hibernate, and wake with the earlier login, which clients use."""
    secret, before, members = f"{life.name}-admin", life.incarnations(), ids(life)
    earlier = life.kube.secret(secret)
    life.kube.patch("secret", secret, {"stringData": {"username": "rescue", "password": "from a late store"}})
    life.kube.kubectl("annotate", "--overwrite", "syb", life.name, f"e2e/reconcile={time.monotonic()}")
    wait_for("it stalls", lambda: reason_in(life.status(), "Stalled") == "LoginRefused", deadline_s=SETTLED_S)
    reset(life)
    assert life.incarnations() == before, "a member was restarted"
    assert "reset-admin" not in life.kube.secret(f"{life.name}-peer")
    wait_for("commands use the new login", lambda: "rescue" in life.sybline("whoami"), deadline_s=SETTLED_S)
    assert '"admin.reset_file"' in "".join(life.kube.kubectl("logs", name) for name in before)
    team = Team(life, life.kube)
    team.queue("sleeping", onDelete="Delete")
    team.wait_ready("sybq/sleeping")
    life.patch({"hibernate": True})
    wait_for("it hibernates", lambda: life.condition("Hibernated") == "True", deadline_s=GONE_S)
    assert (life.pods(), life.condition("Ready")) == ({}, "True")
    team.wait_reason("sybq/sleeping", "Hibernated")
    team.wait_ready("sybq/sleeping")
    life.kube.patch("secret", secret, {"stringData": earlier})
    life.patch({"hibernate": False})
    life.settle(3)
    assert ids(life) == members
    life.kube.kubectl("delete", "sybq/sleeping")
    with administrator(life) as admin:
        wait_for("the queue is deleted", lambda: admin.queue("sleeping") is None, deadline_s=SETTLED_S)


def reset(life: Life) -> None:
    """Reset the password as the manual says, and wait for the end."""
    request = f"{time.monotonic():.0f}"
    life.kube.kubectl("annotate", "--overwrite", "syb", life.name, f"sybline.io/reset-admin={request}")
    wait_for(
        lambda: f"the reset ends; it says {life.status()['phase']}",
        lambda: life.status().get("adminReset") == request,
        deadline_s=SETTLED_S,
    )


def change_class(life: Life) -> None:
    """Move to a class that is created late, and move back to the first class after an approval."""

    def classes() -> list[str]:
        found = claims(life)
        names = (f"data-{life.name}-{ordinal}" for ordinal in range(3))
        return [found[name]["spec"]["storageClassName"] for name in names if name in found]

    first, other = classes()[0], class_of(life.kube)
    life.patch({"storage": {"className": other}})
    wait_for("it stalls", lambda: reason_in(life.status(), "Stalled") == "DiskCannotMove", deadline_s=SETTLED_S)
    make_class(life.kube)
    try:
        wait_for("all disks have moved", lambda: classes() == [other] * 3, deadline_s=2 * SETTLED_S)
        life.settle(3)
        life.patch({"storage": {"className": first}, "restarts": {"policy": "Approval"}})
        wait_for("it waits", lambda: reason_in(life.status(), "Ready") == "RestartWaits", deadline_s=SETTLED_S)
        assert classes() == [other] * 3
        approval = f"sybline.io/approve-restart={life.status()['pendingRestart']['approveWith']}"
        life.kube.kubectl("annotate", "--overwrite", "syb", life.name, approval)
        wait_for("all disks are back", lambda: classes() == [first] * 3, deadline_s=2 * SETTLED_S)
        life.patch({"storage": {"className": None}, "restarts": {"policy": "Automatic"}})
        life.settle(3)
        assert f"{life.name}-trial" not in claims(life)
    finally:
        run(["kubectl", "delete", "storageclass", other])


def lose_namespace(life: Life) -> None:
    """Delete the namespace of another cluster, whose volumes are retained, and follow the manual."""
    there = replace(life, kube=Kube(f"{life.kube.namespace}-lost"))
    body = there.resource(3)
    body["spec"]["service"] = {}

    def create() -> None:
        upgrade_operator(life.kube, f"watchNamespaces={{{life.kube.namespace},{there.kube.namespace}}}")
        there.kube.apply(body)

    create_namespace(there.kube)
    volumes = []
    try:
        create()
        there.settle(3)
        there.sybline("publish", "--create", "parcels", BODY)
        volumes = [claim["spec"]["volumeName"] for claim in claims(there).values()]
        for volume in volumes:
            life.kube.patch("pv", volume, {"spec": {"persistentVolumeReclaimPolicy": "Retain"}})
        run(["kubectl", "delete", "namespace", there.kube.namespace], deadline_s=SETTLED_S)
        page = Path(ROOT, "docs/operations/lost-access.md").read_text().partition("## A deleted namespace")[2]
        script = re.search(r"```sh\nkubectl create namespace shop\n(.*?)```", page, re.DOTALL)[1]
        create_namespace(there.kube)
        run(["bash", "-euo", "pipefail", "-c", script.replace("shop", there.kube.namespace)])
        create()
        wait_for("it stalls", lambda: there.condition("Stalled") == "True", deadline_s=SETTLED_S)
        reset(there)
        there.settle(3)
        assert there.sybline("consume", "parcels", "--count=1").strip() == BODY
    finally:
        for volume in volumes:
            life.kube.patch("pv", volume, {"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
        upgrade_operator(life.kube, f"watchNamespaces={{{life.kube.namespace}}}")
        delete_namespace(there.kube)


SCENARIOS = (
    Scenario("reset the administrator, and hibernate", reset_and_hibernate),
    Scenario("change the storage class", change_class),
    Scenario("a namespace lost, its volumes retained", lose_namespace),
)
