"""Backups, restores and GitOps in a cluster with a mesh, quotas and tenants: `make test SUITE=e2e-operations`.

The operator runs on this machine with the chart's permissions, as in `tenants.py`. Jobs get a sidecar and a role from
a webhook, and store encrypted backups on this machine.
"""

import json
import secrets
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.client.errors import BrokerError
from sybline.v1 import queues_pb2
from tests.e2e.backup_store import await_backup, host_address, request_backup
from tests.e2e.declared import Team, administrator
from tests.e2e.installation import CHARTS
from tests.e2e.kube import Failed, Json, Kube, run, wait_for
from tests.e2e.life import GONE_S, SETTLED_S, Life, reason_in
from tests.e2e.pod_webhook import ACCOUNT, OPT_OUT, pod_webhook
from tests.e2e.stepwise import build_parser, operated_namespaces, run_steps
from tests.support.faulty_s3 import ROLE_TOKEN, FaultyS3, flipped

QUEUE: Final = "shop.orders"
FAILS_S: Final = 15  # how long Helm waits for a release that never gets ready


def _core(kind: str, name: str, **fields: Any) -> Json:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def _await(what: Callable[[], object], text: str) -> None:
    wait_for(lambda: f"{text!r} in {what()}", lambda: text in str(what()), deadline_s=SETTLED_S)


def _events(kube: Kube, reason: str) -> list[str]:
    return [f"{each['type']}: {each['message']}" for each in kube.list("event") if each["reason"] == reason]


def _fails(action: Callable[[], object]) -> str:
    try:
        action()
    except Failed as error:
        return str(error)
    raise AssertionError("it has succeeded")


def _can_publish(access: Access) -> bool:
    try:
        with Broker(access).blocking() as broker:
            broker.publish(QUEUE, b"one more")
    except BrokerError as error:
        print(f"{access.user}: {error}", flush=True)
        return False
    return True


class Operations:
    """A cluster of one member with backups, and a tenant."""

    def __init__(self, life: Life, tenant: Kube, store: FaultyS3) -> None:
        self.life, self.kube, self.store = life, life.kube, store
        self.own, self.shop = Team(life, life.kube), Team(life, tenant)
        self.s3 = {"url": "s3://backups/all", "endpoint": store.endpoint, "serviceAccountName": ACCOUNT}
        self.s3["encryptionKeySecretRef"] = {"name": "backup-key"}

    def manifest(self, life: Life, **spec: Any) -> Json:
        """Return a cluster that restores its latest backup if it has one."""
        body = life.resource(1)
        body["spec"] |= {
            "backup": {"s3": self.s3, "keep": 1},
            "bootstrap": {"from": {"ifNone": "Empty"}},
            "tenants": [{"namespace": self.shop.kube.namespace, "prefix": "shop."}],
            **spec,
        }
        return body

    def back_up(self, name: str, **spec: Any) -> Json:
        request_backup(self.life, name, **spec)
        return await_backup(self.life, name)

    def install_in_a_mesh(self) -> None:
        """A sidecar that never ends holds up neither a restore nor a backup, and the status names a missing key."""
        self.kube.apply(_core("ServiceAccount", ACCOUNT))
        self.life.choose_password()
        self.kube.apply(self.manifest(self.life))
        _await(lambda: self.life.status().get("phase"), 'secret "backup-key" not found')
        self.kube.apply(_core("Secret", "backup-key", stringData={"key": f"{secrets.token_hex(32)}\r\n"}))
        self.life.settle(1)
        self.shop.queue("orders", name=QUEUE)
        self.shop.wait_ready("sybq/orders")
        with administrator(self.life) as admin:
            admin.publish(QUEUE)
        self.back_up("first", pinned=True)
        wait_for("no Job is left running", lambda: not self.kube.list("job"), deadline_s=SETTLED_S)
        assert not any(b"precious" in data for data in self.store.objects.values())
        assert {each.headers["x-amz-security-token"] for each in self.store.requests if each.key} == {ROLE_TOKEN}

    def start_empty_beside_another_cluster(self) -> None:
        """A cluster with the same location does not take the other one's messages. Its Jobs opt out of the mesh."""
        billing = replace(self.life, name="billing")
        billing.choose_password()
        self.kube.apply(self.manifest(billing, podTemplate={"annotations": {OPT_OUT: "false"}}))
        billing.settle(1)
        assert billing.status()["restoredFrom"] == {"backup": ""}
        with administrator(billing) as admin:
            assert admin.queue(QUEUE) is None
        request_backup(billing, "billing")
        job = await_backup(billing, "billing")["job"]
        assert [len(pod["spec"]["containers"]) for pod in self.kube.list("pod", f"job-name={job}")] == [1]
        self.kube.kubectl("delete", "sybb", "billing")
        billing.uninstall()

    def restore_under_a_quota(self) -> None:
        """The restore has the members' limits, and the status names a quota that it exceeds."""
        staging = replace(self.life, name="staging")
        source = {"s3": self.s3, "clusterId": f"{self.kube.namespace}.{self.life.name}"}
        body = self.manifest(staging, bootstrap={"from": source}, resources={"limits": {"memory": "300Mi"}})
        del body["spec"]["backup"]
        self.kube.apply(_core("ResourceQuota", "memory", spec={"hard": {"limits.memory": "100Mi"}}))
        try:
            _await(lambda: self.kube.get("resourcequota", "memory")["status"], "used")
            self.kube.apply(body)
            _await(lambda: staging.status().get("phase"), "exceeded quota: memory")
            self.kube.patch("resourcequota", "memory", {"spec": {"hard": {"limits.memory": "1Gi"}}})
            staging.settle(1)
            assert staging.status()["restoredFrom"]["backup"]
            staging.uninstall()
        finally:
            self.kube.kubectl("delete", "resourcequota", "memory")

    def expire_requests_but_not_pinned_ones(self) -> None:
        """A SyblineBackup says when retention has deleted its backup."""
        for name in ("second", "third"):
            self.back_up(name)
        _await(lambda: self.own.status("sybb/second")["phase"], "Expired")
        assert [self.own.status(f"sybb/{name}")["phase"] for name in ("first", "third")] == ["Completed"] * 2

    def verify_on_a_schedule(self) -> None:
        """An invalid schedule is an invalid spec, and damage in the store reaches the status."""
        self.life.patch({"backup": {"verifySchedule": "0 25 * * *"}})
        _await(lambda: self.life.condition("Stalled"), "True")
        assert (self.life.condition("SpecValid"), self.life.condition("Ready")) == ("False", "False")
        self.life.patch({"backup": {"verifySchedule": "* * * * *"}})
        _await(lambda: self.life.condition("BackupVerified"), "True")
        intact = {key: self.store.objects[key] for key in self.store.keys("chunks")}
        self.store.objects.update({key: flipped(data) for key, data in intact.items()})
        _await(lambda: reason_in(self.life.status(), "BackupVerified"), "VerificationFailed")
        assert "fails its checksum" in self.life.status()["backup"]["lastVerification"]["message"]
        self.life.patch({"backup": {"verifySchedule": None}})
        wait_for("the CronJob is gone", lambda: not self.kube.list("cronjob"), deadline_s=SETTLED_S)
        self.store.objects.update(intact)

    def tell_helm_the_truth(self) -> None:
        """`helm --wait` fails for a cluster that cannot start and a queue that is not allowed, and not otherwise."""

        def install(kube: Kube, chart: Path, timeout_s: int, *more: str) -> None:
            wait = ("--wait", f"--timeout={timeout_s}s")
            try:
                run(["helm", "install", "it", str(chart), "-n", kube.namespace, *wait, *more])
            finally:
                run(["helm", "uninstall", "it", "-n", kube.namespace])

        spec = {"replicas": 1, "image": self.life.image, "storage": {"className": "no-such-class"}}
        cluster = CHARTS / "sybline-cluster"
        assert "SyblineCluster" in _fails(
            lambda: install(self.kube, cluster, FAILS_S, f"--set-json=spec={json.dumps(spec)}")
        )
        with tempfile.TemporaryDirectory() as directory:
            chart = Path(directory)
            (chart / "templates").mkdir()
            (chart / "Chart.yaml").write_text("{apiVersion: v2, name: it, version: 1.0.0}")
            queue = self.shop.build("SyblineQueue", "it", name="{{ .Values.name }}")
            (chart / "templates/queue.yaml").write_text(json.dumps(queue))
            assert "Failed" in _fails(lambda: install(self.shop.kube, chart, FAILS_S, "--set=name=billing.it"))
            install(self.shop.kube, chart, 60, "--set=name=shop.it")

    def adopt_and_reject_queues(self) -> None:
        """Adoption lists what it changes, and wrong specs create nothing and are explained in their own terms."""
        with administrator(self.life) as admin:
            options = queues_pb2.QueueOptions(message_ttl_ms=60_000, dead_letter_routing_key="failed")
            admin.call("Queues.DeclareQueue", queues_pb2.DeclareQueueRequest(name="legacy", options=options))
            self.own.queue("legacy")
            self.own.queue("secret", consumers=["nobody"])
            self.own.queue("slow", retryDelay="2h", retryDelayMax="1h")
            self.own.wait_ready("sybq/legacy")
            [warning] = _events(self.kube, "AdoptionChanged")
            assert all(word in warning for word in ("Warning", "message_ttl", "failed -> none")), warning
            assert "nobody" in self.own.wait_reason("sybq/secret", "Rejected")
            assert admin.queue("secret") is None
        assert "spec.retryDelayMax" in self.own.wait_reason("sybq/slow", "InvalidSpec")
        self.own.user("app")
        self.own.wait_ready("sybu/app")
        here = self.kube.namespace
        for kind, name, field, default in (
            ("sybq", "legacy", "name", "legacy"),
            ("sybu", "app", "username", f"{here}.app"),
        ):
            for spec in (
                {"cluster": {"namespace": None}, field: default},
                {"cluster": {"namespace": here}, field: None},
            ):
                self.kube.patch(kind, name, {"spec": spec})
                for change, text in (({"cluster": {"namespace": "other"}}, "changed"), ({field: "other"}, "renamed")):
                    assert f"cannot be {text}" in _fails(partial(self.kube.patch, kind, name, {"spec": change}))

    def restore_without_revoked_logins(self) -> None:
        """With all disks lost the status names the backup, and its restore revives no revoked password."""
        life, shop, names = self.life, self.shop, ("deleted", "rotated", "kept")
        for name in names:
            shop.user(name, publish=[QUEUE])
        shop.wait_ready(*(f"sybu/{name}" for name in names))
        old = {name: shop.access(name) for name in names}
        backup = self.back_up("last")["id"]
        _await(lambda: life.status()["backup"], backup)
        shop.kube.kubectl("delete", "sybu", "deleted")
        shop.user("rotated", publish=[QUEUE], rotatePassword="now", passwordGracePeriod="0s")
        _await(lambda: _events(shop.kube, "PasswordRotated"), "rotated")
        shop.user("rotated", publish=[QUEUE], rotatePassword="now")
        _await(lambda: _events(self.kube, "UserDeleted"), "deleted")

        self.kube.kubectl("delete", f"pvc/data-{life.name}-0", f"pod/{life.name}-0", "--wait=false")
        _await(lambda: life.status().get("conditions"), f"the last backup is {backup}")
        life.uninstall()
        wait_for(
            "the disks are gone",
            lambda: not self.kube.list("pvc", f"sybline.io/cluster={life.name}"),
            deadline_s=GONE_S,
        )
        self.kube.kubectl("delete", "secret", f"{life.name}-ca", f"{life.name}-tls", "--ignore-not-found")
        self.kube.apply(self.manifest(life))
        life.settle(1)
        assert life.status()["restoredFrom"]["backup"] == backup
        shop.wait_ready("sybu/rotated", "sybu/kept")
        _await(lambda: _events(shop.kube, "CaReplaced"), "Secret kept")
        now = shop.access("kept")
        works = {name: _can_publish(replace(now, user=each.user, password=each.password)) for name, each in old.items()}
        assert works == {"deleted": False, "rotated": False, "kept": True}, works
        shop.user("deleted", publish=[QUEUE])
        shop.wait_ready("sybu/deleted")
        assert all(_can_publish(shop.access(name)) for name in names)


STEPS: Final = (
    Operations.install_in_a_mesh,
    Operations.start_empty_beside_another_cluster,
    Operations.restore_under_a_quota,
    Operations.expire_requests_but_not_pinned_ones,
    Operations.verify_on_a_schedule,
    Operations.tell_helm_the_truth,
    Operations.adopt_and_reject_queues,
    Operations.restore_without_revoked_logins,
)


def main() -> int:
    """Run the steps, and return 0 if all succeeded."""
    arguments = build_parser(__doc__).parse_args()
    with operated_namespaces(arguments.image) as (life, tenant, _):
        host = host_address(life.kube)
        with FaultyS3(host) as store, pod_webhook(life.kube, host, store.endpoint):
            operations = Operations(life, tenant, store)
            steps = {each.__name__: partial(each, operations) for each in STEPS}
            return run_steps(steps, f"install_in_a_mesh|{arguments.only}", life.kube)  # The others need the first.


if __name__ == "__main__":
    sys.exit(main())
