"""A shop whose namespace is lost and restored. Its backups need SeaweedFS's `weed` in PATH."""

import json
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Final

from tests.e2e.backup_store import SECRET, BackupStore, backup_store
from tests.e2e.kube import Json, Kube, wait_for
from tests.e2e.life import SETTLED_S, Life

BEFORE, AFTER = 1_000, 100  # orders that are placed before the backup, and after the restore
API: Final = "sybline.io/v1alpha1"
# The programs get everything from the Secret of their SyblineUser.
WORKER: Final = """
import asyncio, sybline
async def main():
    async with sybline.connect() as broker:
        async for message in broker.consume("orders"):
            async with message:
                await broker.publish("invoices", message.body)
asyncio.run(main())
"""
# Places orders, and waits until the worker has made invoices of all. With `audit`, it then consumes the invoices.
SHOP: Final = """
import asyncio, json, sys, sybline
first, end, audit = map(int, sys.argv[1:])
async def main():
    async with sybline.connect() as broker:
        found = (await broker.queue_info("invoices")).ready
        await asyncio.gather(*(broker.publish("orders", b"%d" % number) for number in range(first, end)))
        while (await broker.queue_info("invoices")).ready < end:
            await asyncio.sleep(0.2)
        total, numbers = (await broker.queue_info("invoices")).ready, []
        if audit:
            async for message in broker.consume("invoices"):
                await message.ack()
                numbers.append(int(message.body))
                if len(numbers) == total:
                    break
        missing = len(set(range(end)) - set(numbers))
        print(json.dumps({"found": found, "consumed": len(numbers), "missing": missing}))
asyncio.run(main())
"""


def _pod(image: str, program: str, *arguments: object, restart: str) -> Json:
    container = {
        "name": "program",
        "image": image,
        "command": ["python3", "-c", program, *map(str, arguments)],
        "envFrom": [{"secretRef": {"name": "shop-broker"}}],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    return {
        "restartPolicy": restart,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
    }


def _manifests(life: Life, store: BackupStore) -> Json:
    """Return everything that a team keeps in Git."""
    cluster, own = life.resource(3), {"cluster": {"name": life.name}}
    del cluster["spec"]["config"], cluster["spec"]["image"]
    cluster["spec"] |= {
        "pepperSecretRef": {"name": "pepper"},
        "backup": {"s3": store.s3("shop"), "schedule": "* * * * *", "keep": 2},
        "bootstrap": {"from": {"ifNone": "Empty"}},
    }
    names, labels = ["orders", "invoices"], {"app": "worker"}
    user = {**own, "publish": names, "consume": names, "secretName": "shop-broker"}
    template = {"metadata": {"labels": labels}, "spec": _pod(life.image, WORKER, restart="Always")}
    items = [
        SECRET,
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pepper"}, "stringData": {"pepper": "of the shop"}},
        cluster,
        *({"apiVersion": API, "kind": "SyblineQueue", "metadata": {"name": name}, "spec": own} for name in names),
        {"apiVersion": API, "kind": "SyblineUser", "metadata": {"name": "shop"}, "spec": user},
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "worker"},
            "spec": {"selector": {"matchLabels": labels}, "template": template},
        },
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def _apply(life: Life, manifests: Json) -> float:
    """Apply the manifests, and return the seconds until the cluster, its queues and its user are ready."""
    began_s = time.monotonic()
    life.kube.apply(manifests)
    life.settle(3)
    waiting = ("wait", "--for=condition=Ready", "syblinequeues,syblineusers", "--all", "--timeout=100s")
    life.kube.kubectl(*waiting)
    return time.monotonic() - began_s


def _shop(life: Life, first: int, end: int, *, audit: bool) -> Json:
    spec = {"backoffLimit": 0, "template": {"spec": _pod(life.image, SHOP, first, end, int(audit), restart="Never")}}
    life.kube.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "shop"}, "spec": spec})

    def status() -> Json:
        return life.kube.get("job", "shop")["status"]

    wait_for("the shop's Job ends", lambda: bool(status().keys() & {"succeeded", "failed"}), deadline_s=SETTLED_S)
    log = life.kube.kubectl("logs", "job/shop")
    assert status().get("succeeded"), log
    return {**json.loads(log.splitlines()[-1]), "at": status()["conditions"][0]["lastTransitionTime"]}


def _await_scheduled_backup(life: Life, *, after: str) -> Json:
    def backup() -> Json:
        return life.status().get("backup", {})

    wait_for(
        lambda: f"a scheduled backup; the status has {backup()}",
        lambda: backup().get("lastSuccess", {}).get("time", "") > after,
        deadline_s=SETTLED_S,
    )
    assert life.condition("BackedUp") == "True"
    return backup()["lastSuccess"]


def lose_namespace(image: str, namespace: Callable[[], AbstractContextManager[Kube]]) -> None:
    """Run a shop, delete its namespace, and apply the same manifests. `namespace` creates and deletes it."""
    with backup_store(Kube("default")) as store:
        with namespace() as kube:
            life = Life(kube, image)
            manifests = _manifests(life, store)
            print(f"ready {_apply(life, manifests):.0f} s after the first apply", flush=True)
            assert life.status()["restoredFrom"] == {"backup": ""}
            placed = _shop(life, 0, BEFORE, audit=False)
            backup = _await_scheduled_backup(life, after=placed["at"])
            print(f"{BEFORE} messages wait; backup {backup['id']} has {backup['bytes']} bytes", flush=True)
        with namespace():
            seconds = _apply(life, manifests)
            restored = life.status()["restoredFrom"]
            assert restored["time"] >= backup["time"]
            counts = _shop(life, BEFORE, BEFORE + AFTER, audit=True)
            print(f"ready {seconds:.0f} s after the second apply, from {restored['backup']}: {counts}", flush=True)
            assert (counts["found"], counts["consumed"], counts["missing"]) == (BEFORE, BEFORE + AFTER, 0)
            _await_scheduled_backup(life, after=restored["time"])
            assert len(store.cluster_uids("shop")) == 2, "both the old and the new cluster have backups"
