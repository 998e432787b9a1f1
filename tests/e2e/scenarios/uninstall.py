"""Every row of docs/operations/uninstall.md under a Celery load, after which installing again loses nothing.

`make test SUITE=e2e-uninstall` runs this. It deletes the CRDs, so it cannot run beside other tests.
The worker and the sender run on this machine, and log in over TLS with the Secret of a SyblineUser.
"""

import argparse
import json
import os
import secrets
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from charts.generate import MANIFEST, VERSION
from sybline.addresses import format_amqp_url
from sybline.client.broker import Broker
from sybline.queue_options import count_messages
from sybline.v1 import vhosts_pb2
from sybline_operator import limits
from sybline_operator.resource.definitions import build_crds
from tests.e2e.backup_store import SECRET, await_backup, backup_store, request_backup
from tests.e2e.celery_process import PRELUDE, SENDER, WORKER, read_notes, running
from tests.e2e.chosen import use_or_exit
from tests.e2e.declared import Team, administrator, can_log_in
from tests.e2e.installation import (
    CHARTS,
    CRD,
    OPERATOR_CHART,
    RELEASE,
    create_namespace,
    delete_namespace,
    exists,
    helm,
)
from tests.e2e.kube import Json, Kube, run, wait_for
from tests.e2e.life import GONE_S, SETTLED_S, Life
from tests.e2e.readme import OPERATOR_NAMESPACE, POLICY, make_room, uninstall
from tests.e2e.stepwise import run_steps

SCENARIOS: Final = ()  # None can share a Kubernetes with the other scenarios.
CRDS: Final = [each["metadata"]["name"] for each in build_crds().values()]
TOPOLOGY_CRDS: Final = [
    f"sybline{each}.sybline.io" for each in ("queues", "users", "vhosts", "exchanges", "bindings", "policies")
]
RESOURCES: Final = {  # Each asks for the deletion of its object, so that a mistake of the operator shows.
    ("SyblineQueue", "celery"): {"type": "classic"},
    ("SyblineQueue", "audit"): {},
    ("SyblineExchange", "events"): {"type": "topic"},
    ("SyblineBinding", "audit"): {"source": "events", "destination": "audit", "routingKey": "#"},
    ("SyblinePolicy", "audit"): {"pattern": "^audit$", "definition": {"max-length": 1_000}},
    ("SyblineUser", "app"): {"celery": ["celery"], "publish": ["*"]},
}
# Within this time, Kubernetes' garbage collector learns of a new CRD, and a new operator takes the Lease and watches.
DISCOVERY_S: Final = 35.0
TASKS: Final = """
import uuid

@app.task(name="job")
def job(name):
    time.sleep(0.2)
    note("done", name)

def send():
    while True:
        name = uuid.uuid4().hex
        try:
            job.apply_async((name,), countdown=5 if name < "4" else None, retry=False)
        except Exception:  # Whatever the error is, the job may or may not be stored.
            note("failed", name)
        else:
            note("confirmed", name)
        time.sleep(0.25)
"""


class Run:
    """A cluster, an application in another namespace, and their operator. Each row leaves all three installed."""

    def __init__(self, life: Life, tenant: Kube, directory: Path, operator_image: str) -> None:
        self.life, self.kube, self.own, self.team = life, life.kube, Team(life, life.kube), Team(life, tenant)
        self.system, self._directory, self._operator_image = Kube(OPERATOR_NAMESPACE), directory, operator_image
        self._manifest = directory / "install.yaml"
        text = MANIFEST.read_text().replace(f"image: sybline-operator:{VERSION}", f"image: {operator_image}")
        self._manifest.write_text(text.replace(f'"sybline:{VERSION}"', f'"{life.image}"'))
        (directory / "tasks.py").write_text(PRELUDE + TASKS)
        self._installed_s, self._audited = 0.0, 0

    # --- installing ---
    def install_by_helm(self) -> None:
        repository, _, tag = self._operator_image.rpartition(":")
        values = f"image.repository={repository},image.tag={tag},brokerImage={self.life.image}"
        helm(self.system, "upgrade", "--install", RELEASE, OPERATOR_CHART, "--set", values)
        self._await_crds()

    def install_by_manifest(self) -> None:
        run(["kubectl", "apply", "--server-side", "--force-conflicts", "-f", str(self._manifest)])
        self.system.kubectl("rollout", "status", f"deployment/{RELEASE}")
        self._await_crds()

    def _await_crds(self) -> None:
        listing = ("get", ",".join(CRDS), "-o", "json")
        wait_for("the CRDs are served", lambda: bool(self.kube.kubectl(*listing)), deadline_s=SETTLED_S)
        self._installed_s = time.monotonic()

    def cluster_spec(self) -> Json:
        tenants = [{"namespace": self.team.kube.namespace, "prefix": ""}]
        own = {"storage": {"size": "1Gi"}, "config": {}, "amqp": {"enabled": True}, "tenants": tenants}
        return {**self.life.resource(3)["spec"], **own}

    def apply_cluster(self) -> None:
        self.kube.apply({**self.life.resource(3), "spec": self.cluster_spec()})
        self.life.settle(3)

    def apply_resources(self) -> None:
        self.kube.apply(self.team.build("SyblineVhost", "other", onDelete="Delete"))
        items = [self.team.build(*key, onDelete="Delete", **spec) for key, spec in RESOURCES.items()]
        self.team.kube.apply({"apiVersion": "v1", "kind": "List", "items": items})
        self.team.wait_ready(*map("/".join, RESOURCES))
        self.own.wait_ready("sybv/other")

    def install(self) -> None:
        self.install_by_helm()
        self.life.choose_password()
        self.apply_cluster()
        self.apply_resources()
        # A cluster that is applied again gets other node ports, so the application has a Service of its own.
        service = self.kube.get("service", self.life.name)["spec"]
        ports = [{"port": 5671, "targetPort": x["targetPort"]} for x in service["ports"] if x["name"] == "amqp"]
        spec = {"type": "NodePort", "selector": service["selector"], "ports": ports}
        self.kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "outside"}, "spec": spec})

    # --- the application ---
    def noted(self, what: str) -> list[str]:
        return read_notes(self._directory, what)

    def _running(self, arguments: tuple[str, ...]) -> AbstractContextManager[None]:
        login = self.team.kube.secret("app")
        address = self.life.node_addresses(self.kube.get("service", "outside")["spec"]["ports"][0]["nodePort"])[0]
        url = format_amqp_url(address, login["SYB_USER"], login["SYB_PASSWORD"], has_tls=True)
        return running(self._directory, arguments, url, self.life.trust())

    def _await_more_jobs(self) -> None:
        wanted = len(self.noted("confirmed")) + 10
        wait_for("jobs are confirmed", lambda: len(self.noted("confirmed")) >= wanted, deadline_s=SETTLED_S)

    @contextmanager
    def under_load(self, *, stops_members: bool = False) -> Iterator[None]:
        """Check that a row loses no job and no object, and that the application's login works throughout."""
        time.sleep(max(0.0, self._installed_s + DISCOVERY_S - time.monotonic()))
        for what in ("confirmed", "failed", "done"):
            (self._directory / what).unlink(missing_ok=True)
        self._login, pods, uid = self.team.access("app"), self.life.uids(), self.life.status()["clusterUid"]
        with self._running(WORKER):
            with self._running(SENDER):
                self._await_more_jobs()
                yield
                self._await_more_jobs()
            with administrator(self.life) as admin:

                def is_drained() -> bool:
                    return not count_messages(admin.queue("celery").counts)

                wait_for("no job is left", is_drained, deadline_s=SETTLED_S)
        self.check_objects()
        runs, confirmed, failed = Counter(self.noted("done")), self.noted("confirmed"), self.noted("failed")
        repeated = runs.total() - len(runs)
        print(f"{len(confirmed)} confirmed, {len(failed)} failed, {repeated} repeated", flush=True)
        assert (set(confirmed) - runs.keys(), self.life.status()["clusterUid"]) == (set(), uid)
        assert stops_members or (failed, repeated, self.life.uids()) == ([], 0, pods)

    def check_objects(self) -> None:
        """Check that the login of the row's start still works, and that its message is routed and joins the others."""
        with Broker(replace(self._login, addresses=tuple(self.life.addresses()))).blocking() as broker:
            broker.publish("order.paid", b"precious", exchange="events", mandatory=True)
        self._audited += 1
        with administrator(self.life) as admin:
            queue = admin.queue("audit")
            vhosts = admin.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest()).vhosts
        assert (queue.counts.ready, queue.policy, len(vhosts)) == (self._audited, "audit", 2)

    def check_objects_stay(self) -> None:
        """Give the operator the time to delete them."""
        time.sleep(limits.TOPOLOGY_ROUND_S + 2 * limits.ORPHAN_DELAY_S)
        self.check_objects()

    def _await_gone(self, kube: Kube, kinds: str, *names: str) -> None:
        found = ("get", kinds, *names, "--ignore-not-found", "-o", "name")
        wait_for(lambda: f"these go: {kube.kubectl(*found)}", lambda: not kube.kubectl(*found), deadline_s=GONE_S)

    def _check_operator_is_gone(self) -> None:
        kinds = "deployment,pod,serviceaccount,role,rolebinding,clusterrole,clusterrolebinding"
        self._await_gone(self.system, kinds, "-l", f"app.kubernetes.io/name={RELEASE}")
        assert all(exists("crd", each) for each in CRDS)
        assert exists("validatingadmissionpolicy", POLICY)

    def _check_cluster_is_gone(self) -> None:
        kinds = "statefulset,pod,service,configmap,networkpolicy,pdb"
        self._await_gone(self.kube, kinds, "-l", f"sybline.io/cluster={self.life.name}")
        assert len(self.kube.list("pvc")) == 3
        self.kube.kubectl("get", "secret", *(f"{self.life.name}-{each}" for each in ("admin", "peer", "ca")))

    # --- the rows ---
    def uninstall_operator_by_helm(self) -> None:
        with self.under_load():
            helm(self.system, "uninstall", RELEASE)
            self._check_operator_is_gone()
            self.install_by_helm()

    def delete_topology_crds(self) -> None:
        with self.under_load():
            run(["kubectl", "delete", "crd", *TOPOLOGY_CRDS])
            self._await_gone(self.team.kube, "secret", "app")
            for noun in ("Queue", "User", "Vhost", "Exchange", "Binding", "Policy"):
                self.own.wait_warning(f"{noun}Retained")
            self.install_by_helm()
            self.check_objects_stay()
            self.apply_resources()
            assert "its Secret was missing" in self.team.status("sybu/app")["adoptionChanges"]

    def delete_topology_crds_without_operator(self) -> None:
        with self.under_load():
            helm(self.system, "uninstall", RELEASE)
            self._check_operator_is_gone()
            run(["kubectl", "delete", "crd", *TOPOLOGY_CRDS])
            self.install_by_helm()
            self.check_objects_stay()
            self.apply_resources()

    def delete_and_restore_namespace(self) -> None:
        with self.under_load():
            secret = self.team.kube.get("secret", "app")
            delete_namespace(self.team.kube)
            self.check_objects_stay()
            create_namespace(self.team.kube)
            about = {key: secret["metadata"][key] for key in ("name", "labels", "annotations")}  # as Velero does
            self.team.kube.apply({**secret, "metadata": about})
            self.check_objects_stay()
            self.apply_resources()
            assert self.team.access("app").password == self._login.password

    def delete_cluster(self) -> None:
        with self.under_load(stops_members=True):
            self.kube.kubectl("delete", "syb", self.life.name)
            self._check_cluster_is_gone()
            chart = str(CHARTS / "sybline-cluster")
            helm(self.kube, "install", self.life.name, chart, "--set-json", f"spec={json.dumps(self.cluster_spec())}")
            self.life.settle(3)
            self._await_more_jobs()
            helm(self.kube, "uninstall", self.life.name)
            self._check_cluster_is_gone()
            self.apply_cluster()

    def orphan_members(self) -> None:
        with self.under_load():
            self.kube.kubectl("delete", "syb", self.life.name, "--cascade=orphan")
            self._await_more_jobs()
            self.apply_cluster()

    def delete_backup_crd(self) -> None:
        with backup_store(self.kube) as store, self.under_load():
            self.kube.apply(SECRET)
            self.life.patch({"backup": {"s3": store.s3("uninstall"), "schedule": "@yearly"}})
            request_backup(self.life, "now")
            await_backup(self.life, "now")
            run(["kubectl", "delete", "crd", "syblinebackups.sybline.io"])
            self._await_gone(self.kube, "job")
            assert store.cluster_uids("uninstall")
            self.install_by_helm()
            self.life.patch({"backup": None})
            self.life.settle(3)

    def delete_cluster_crd(self) -> None:
        with self.under_load(stops_members=True):
            run(["kubectl", "delete", "crd", CRD])
            self._check_cluster_is_gone()
            assert self.team.kube.list("sybu")
            self.install_by_helm()
            self.apply_cluster()

    def delete_downgrade_policy(self) -> None:
        with self.under_load():
            run(["kubectl", "delete", *(f"validatingadmissionpolicy{each}/{POLICY}" for each in ("", "binding"))])
            assert all(exists("crd", each) for each in CRDS)
            self.install_by_helm()
            assert exists("validatingadmissionpolicy", POLICY)

    def uninstall_operator_by_manifest(self) -> None:
        with self.under_load():
            helm(self.system, "uninstall", RELEASE)
            self.install_by_manifest()
            run(["kubectl", "delete", "-f", str(self._manifest), "-l", f"app.kubernetes.io/name={RELEASE}"])
            self._check_operator_is_gone()
            self.install_by_manifest()

    def delete_whole_manifest(self) -> None:
        with self.under_load(stops_members=True):
            run(["kubectl", "delete", "-f", str(self._manifest), "--ignore-not-found"])
            self._check_cluster_is_gone()
            self._await_gone(self.team.kube, "secret", "app")
            assert not any(exists("crd", each) for each in CRDS)
            create_namespace(self.system)
            self.install_by_manifest()
            self.apply_cluster()
            self.check_objects_stay()
            self.apply_resources()

    def delete_resources(self) -> None:
        """After all that, a person's deletion still applies."""
        login = self.team.access("app")
        self.team.kube.kubectl("delete", *map("/".join, RESOURCES))
        with administrator(self.life) as admin:
            wait_for("the objects go", lambda: not (admin.queue("audit") or can_log_in(login)), deadline_s=SETTLED_S)

    def delete_all_data(self) -> None:
        self.life.uninstall()
        for kind in ("pvc", "secret"):
            self.kube.kubectl("delete", kind, "-l", f"sybline.io/cluster={self.life.name}")
        self._await_gone(self.kube, "pvc")
        self._await_gone(self.kube, "secret", f"{self.life.name}-peer", f"{self.life.name}-ca")

    def steps(self) -> dict[str, Callable[[], None]]:
        """Return the steps by name. Helm cannot follow the manifest, so the order matters."""
        ordered = (
            self.install,
            self.uninstall_operator_by_helm,
            self.delete_topology_crds,
            self.delete_topology_crds_without_operator,
            self.delete_and_restore_namespace,
            self.delete_cluster,
            self.orphan_members,
            self.delete_backup_crd,
            self.delete_cluster_crd,
            self.delete_downgrade_policy,
            self.uninstall_operator_by_manifest,
            self.delete_whole_manifest,
            self.delete_resources,
            self.delete_all_data,
        )
        return {each.__name__: each for each in ordered}


def main() -> int:
    """Run the steps, and return 0 if all succeeded."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0], allow_abbrev=False)
    parser.add_argument("--image", required=True, help="the broker's image, loaded into the nodes")
    parser.add_argument("--only", default="", help="a regular expression for the names of steps")
    arguments = parser.parse_args()
    use_or_exit()
    own, tenant = (Kube(f"sybline-{each}-{secrets.token_hex(3)}") for each in ("broker", "shop"))
    system, delete_crds = Kube(OPERATOR_NAMESPACE), ["kubectl", "delete", "crd", *CRDS, "--ignore-not-found"]
    make_room(system)  # It ends the run if others use this Kubernetes.
    run(delete_crds)  # Those of earlier runs have other field managers.
    with ExitStack() as stack:
        stack.callback(run, delete_crds)
        stack.callback(uninstall, system)
        for kube in (own, tenant):
            create_namespace(kube)
            stack.callback(delete_namespace, kube)
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        operator_image = os.environ.get("SYBLINE_E2E_OPERATOR_IMAGE", f"sybline-operator:{VERSION}")
        steps = Run(Life(own, arguments.image), tenant, directory, operator_image).steps()
        return run_steps(steps, f"^install$|{arguments.only}", own)


if __name__ == "__main__":
    sys.exit(main())
