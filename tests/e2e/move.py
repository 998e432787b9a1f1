"""A cluster moves to another namespace under a Celery load, as docs/operations/move.md describes.

`make test SUITE=e2e-move` runs this.
The worker and the sender run on this machine, use TLS, and keep trying the old cluster until it has hibernated.
With `--long`, the clusters have three members, and a node first dies with the pod of a scheduled backup.
"""

import argparse
import os
import secrets
import sys
import tempfile
from collections import Counter
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import sybline
from charts.generate import VERSION
from sybline.addresses import format_amqp_url
from sybline.client.connections.access import Access, Certificates
from tests.e2e.backup_store import SECRET, BackupStore, backup_store
from tests.e2e.celery_process import PRELUDE, SENDER, SLOTS, WORKER, read_notes, running
from tests.e2e.chosen import use_or_exit
from tests.e2e.installation import create_namespace, install_operator
from tests.e2e.kube import Json, Kube, Unsupported, run, wait_for
from tests.e2e.life import SETTLED_S, Life, reason_in
from tests.e2e.measure import OPERATOR_LABEL
from tests.e2e.scenarios.nodes import EVICTED_S, plug_of
from tests.e2e.stepwise import run_steps
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.needs import MUST_RUN

TASKS: Final = """
import itertools

@app.task(name="job")
def job(number):
    note("started", number)
    time.sleep(0.2)
    if number % 5 == 0:
        raise LookupError(number)

def send():
    for number in itertools.count():
        try:
            job.apply_async((number,), countdown=30 if number % 3 == 0 else None, retry=False)
        except Exception:  # Whatever the error is, the job may or may not be stored.
            note("unconfirmed", number)
        else:
            note("confirmed", number)
        time.sleep(0.25)
"""


@dataclass(frozen=True)
class Application:
    """The directory in which the Celery application notes the numbers of its jobs."""

    directory: Path

    def noted(self, what: str) -> list[int]:
        return [int(each) for each in read_notes(self.directory, what)]

    def running(self, life: Life, arguments: tuple[str, ...]) -> AbstractContextManager[None]:
        url = format_amqp_url(life.addresses("amqp")[0], ADMIN, ADMIN_PASSWORD, has_tls=True)
        return running(self.directory, arguments, url, life.trust())


def install(life: Life, store: BackupStore, replicas: int, **more: Json) -> None:
    body = life.resource(replicas)
    body["spec"] |= {"amqp": {"enabled": True}, "backup": {"s3": store.s3("move")}, "config": {}, **more}
    life.choose_password()
    life.kube.apply(SECRET)
    life.kube.apply(body)
    life.settle(replicas)


def lose_node_of_backup(life: Life) -> None:
    """The pod stays Terminating, so Kubernetes never completes its Job, and would start no other one."""
    kube, selector = life.kube, "app.kubernetes.io/name=sybline-backup"
    spared = kube.list("pod", OPERATOR_LABEL)[0]["spec"]["nodeName"]
    plug_of(kube, spared)
    stuck: Json = {}

    def has_pod() -> bool:
        stuck.update(*kube.list("pod", selector)[:1])
        return stuck.get("status", {}).get("phase") == "Running"

    kube.kubectl("cordon", spared)
    try:
        life.patch({"backup": {"schedule": "* * * * *"}})
        wait_for("a backup runs", has_pod, deadline_s=SETTLED_S)
        plug = plug_of(kube, stuck["spec"]["nodeName"])
        run(plug.out)
    finally:
        kube.kubectl("uncordon", spared)
    name, job = stuck["metadata"]["name"], stuck["metadata"]["ownerReferences"][0]["name"]

    def has_later_backup() -> bool:
        return any(each["metadata"]["name"] > job and each["status"].get("succeeded") for each in kube.list("job"))

    try:
        wait_for("a later Job has taken a backup", has_later_backup, deadline_s=EVICTED_S + SETTLED_S)
        pod = kube.get("pod", name)
        assert (pod["status"]["phase"], "deletionTimestamp" in pod["metadata"]) == ("Running", True), pod
    finally:
        run(plug.back)
    life.settle(3)


def begin_under_quota(old: Life, application: Application) -> None:
    """Ask for the move while no Job may be created. It stalls, and the clients notice nothing."""
    kube, pods = old.kube, old.uids()
    quota = {"metadata": {"name": "jobs"}, "spec": {"hard": {"count/jobs.batch": "0"}}}
    old.patch({"backup": {"schedule": None}})
    wait_for(
        "no backup runs",
        lambda: not any(each["status"].get("active") for each in kube.list("job")),
        deadline_s=SETTLED_S,
    )
    kube.apply({"apiVersion": "v1", "kind": "ResourceQuota", **quota})
    wait_for("the quota applies", lambda: "used" in kube.get("quota", "jobs").get("status", {}), deadline_s=SETTLED_S)
    old.patch({"hibernate": True, "backup": {"final": True}})
    wait_for("it stalls", lambda: reason_in(old.status(), "Stalled") == "BackupFailed", deadline_s=SETTLED_S)
    sent = len(application.noted("confirmed"))
    wait_for("jobs are sent", lambda: len(application.noted("confirmed")) >= sent + 5, deadline_s=SETTLED_S)
    assert (old.condition("Available"), old.uids()) == ("True", pods)
    assert "exceeded quota" in old.status()["phase"]
    kube.kubectl("delete", "quota", "jobs")
    old.patch({"backup": {"schedule": "@yearly"}})


def move(old: Life, new: Life, store: BackupStore, application: Application, replicas: int) -> None:
    with application.running(old, WORKER), application.running(old, SENDER):
        wait_for("jobs run", lambda: len(application.noted("started")) >= 20, deadline_s=SETTLED_S)
        begin_under_quota(old, application)
        wait_for(
            lambda: f"it hibernates; it says: {old.status()['phase']}",
            lambda: old.condition("Hibernated") == "True",
            deadline_s=SETTLED_S,
        )
    backup, confirmed = old.status()["finalBackup"]["id"], set(application.noted("confirmed"))
    waiting = confirmed - set(application.noted("started"))
    assert waiting, "no job is left to move"

    old.patch({"hibernate": None, "backup": {"final": None}})  # as when a GitOps tool reverts the change
    install(new, store, replicas, bootstrap={"from": {"backup": backup}})
    with application.running(new, WORKER):
        wait_for(
            lambda: f"these jobs run: {sorted(confirmed - set(application.noted('started')))}",
            lambda: confirmed <= set(application.noted("started")),
            deadline_s=SETTLED_S,
        )
        trust = new.trust()
        access = Access(
            tuple(new.addresses()), ADMIN, ADMIN_PASSWORD, tls=Certificates(trust.ca, server_name=trust.host)
        )
        with sybline.Broker(access).blocking() as broker:
            wait_for("no job is left", lambda: not count_messages(broker, "celery"), deadline_s=SETTLED_S)
            dead_letters = count_messages(broker, "celery-dlq")
    starts = Counter(application.noted("started"))
    repeated = sorted(number for number, count in starts.items() if count > 1)
    print(f"{len(confirmed)} confirmed, {len(waiting)} moved, {dead_letters} dead letters, repeated: {repeated}")
    assert len(repeated) <= SLOTS, "more jobs were repeated than can have been running"
    assert dead_letters == sum(number % 5 == 0 for number in starts)

    status = old.body()
    assert status["status"]["observedGeneration"] == status["metadata"]["generation"]
    assert (reason_in(old.status(), "Hibernated"), old.pods()) == ("Hibernated", {}), "the old cluster has woken"
    assert all(each["spec"]["suspend"] for each in old.kube.list("cronjob"))


def count_messages(broker: sybline.BlockingBroker, queue: str) -> int:
    info = broker.queue_info(queue)
    return info.ready + info.leased + info.delayed + info.scheduled


def go_back(old: Life, replicas: int) -> None:
    backup = old.status()["finalBackup"]["id"]
    old.kube.kubectl("annotate", "syb", old.name, f"sybline.io/discard-final-backup={backup}")
    old.settle(replicas)
    wait_for("it serves", lambda: old.condition("Available") == "True", deadline_s=SETTLED_S)


def main() -> int:
    """Run the steps, and return 0 if all succeeded."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0], allow_abbrev=False)
    parser.add_argument("--long", action="store_true", help="three members, a dead node, and the way back")
    is_long = parser.parse_args().long
    use_or_exit()
    image, replicas = os.environ.get("SYBLINE_E2E_IMAGE", f"sybline:{VERSION}"), 3 if is_long else 1
    old, new = (Life(Kube(f"sybline-{each}-{secrets.token_hex(3)}"), image, tls=True) for each in ("old", "new"))
    with ExitStack() as stack:
        try:
            store = stack.enter_context(backup_store(old.kube))
        except Unsupported as error:
            print(f"not run: {error}")
            return int(bool(os.environ.get(MUST_RUN)))
        for kube in (old.kube, new.kube):
            create_namespace(kube)
            stack.callback(run, ["kubectl", "delete", "namespace", kube.namespace, "--wait=false"])
        operator = os.environ.get("SYBLINE_E2E_OPERATOR_IMAGE", f"sybline-operator:{VERSION}")
        install_operator(old.kube, operator, image, f"watchNamespaces={{{old.kube.namespace},{new.kube.namespace}}}")
        application = Application(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        (application.directory / "tasks.py").write_text(PRELUDE + TASKS)
        steps = {
            "install": lambda: install(old, store, replicas),
            "a node dies with a backup's pod": lambda: lose_node_of_backup(old),
            "move": lambda: move(old, new, store, application, replicas),
            "go back": lambda: go_back(old, replicas),
        }
        return run_steps(steps, "" if is_long else "install|move", old.kube)


if __name__ == "__main__":
    sys.exit(main())
