"""What the crash matrix needs for the workflows that back up and restore."""

import atexit
import json
from contextlib import ExitStack
from functools import cache
from typing import Final

from tests.e2e.backup_store import SECRET, BackupStore, await_backup, backup_store, request_backup
from tests.e2e.kube import Json, Kube, wait_for
from tests.e2e.life import GONE_S, SETTLED_S, Life

QUEUE: Final = "backed-up"
MESSAGES: Final = ("one", "two", "three")


@cache
def _store() -> BackupStore:
    stack = ExitStack()
    atexit.register(stack.close)
    return stack.enter_context(backup_store(Kube("default")))


def _sybline(life: Life, *arguments: str) -> str:
    return life.kube.kubectl("exec", f"{life.name}-0", "--", "sybline", *arguments)


def configure_backups(life: Life) -> None:
    life.kube.apply(SECRET)
    life.patch({"backup": {"s3": _store().s3("crash")}})


def ask_for_backup(life: Life) -> None:
    request_backup(life, "crashed")


def check_backup(life: Life) -> None:
    backup = await_backup(life, "crashed")["id"]
    wait_for(
        "the cluster's status has the backup",
        lambda: life.status()["backup"].get("lastSuccess", {}).get("id") == backup,
        deadline_s=SETTLED_S,
    )
    assert len(life.kube.list("job", f"sybline.io/cluster={life.name}")) == 1, "it was backed up twice"


def back_up_messages(life: Life) -> None:
    configure_backups(life)
    _sybline(life, "publish", "--create", QUEUE, *MESSAGES)
    request_backup(life, "to-restore")
    await_backup(life, "to-restore")


def lose_and_apply(life: Life, resource: Json) -> None:
    """Delete the cluster with its disks, and apply it again with `spec.bootstrap.from`."""
    life.uninstall()
    wait_for("the disks are gone", lambda: not life.kube.list("pvc"), deadline_s=GONE_S)
    resource["spec"]["bootstrap"] = {"from": {"s3": _store().s3("crash")}}
    life.kube.apply(resource)


def check_restore(life: Life) -> None:
    assert life.status()["restoredFrom"]["backup"] == life.kube.get("syblinebackup", "to-restore")["status"]["id"]
    shown = json.loads(_sybline(life, "queues", "show", QUEUE, "--output", "json"))
    assert shown["counts"]["ready"] == len(MESSAGES), shown
