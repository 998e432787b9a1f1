"""The Django shop takes orders through an upgrade, a deployment and a restart of its members.

`make test SUITE=e2e-shop` runs this.
The Kubernetes tutorial's commands install it, or update it after the upgrade. A task of three minutes runs during the
upgrade, the deployment and the restart. The workers' logs show how often each task ran.
"""

import json
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import yaml

from sybline.state_machine.versions import KNOWN
from tests.e2e.images import EXTRAS, ROOT
from tests.e2e.installation import ENFORCED
from tests.e2e.kube import Json, wait_for
from tests.e2e.life import SETTLED_S, Life
from tests.e2e.readme import follow_steps, read_tutorial, write_kubeconfig
from tests.e2e.stepwise import build_parser, operated_namespaces, run_steps
from tests.e2e.workers import UPGRADE_S

WORKER: Final = "shop-worker"
PERIOD_MS: Final = 10_000  # as in the shop's settings
# One process, as a web server would be. It keeps a backlog, so that each restart meets running tasks.
CUSTOMERS: Final = """
import os, time, django
django.setup()
from shop.models import Order
from shop.orders import place_order
while not os.path.exists("/database/closed"):
    if Order.objects.filter(is_paid=False).count() < 8:
        place_order("bakery")
    time.sleep(0.1)
"""
# These stand for other releases of the shop. Each runs the worker's command after one change.
RELEASE: Final = "import sys; from shop import app\n{}\napp.worker_main(sys.argv[1:])"
WITHOUT_CONTROL: Final = "app.conf.worker_enable_remote_control = False"
WITHOUT_LIMITS: Final = "import sybline.celery; sybline.celery.setup(app, queues={})"
WITHOUT_RESULTS: Final = "app.backend_cls = None"  # The members of the last release keep none.
WITH_NEW_TASK: Final = """
@app.task(name="added", bind=True)
def added(self):
    print(f"the added task is due at {self.request.get('x-sybline-due')}")
app.conf.beat_schedule["added"] = {"task": "added", "schedule": 10}
"""
ORDERS: Final = "from shop.models import Order; print(*Order.objects.filter(is_paid={}).values_list('pk', flat=True))"


class Shop:
    """The running shop, with the logs of all workers that it has had."""

    def __init__(self, life: Life, directory: Path, stack: ExitStack) -> None:
        self.life, self.kube = life, life.kube
        self._directory, self._stack = directory, stack

    def upgrade(self) -> None:
        """Open the shop on the last release, with the grants of 0.8.0, and upgrade the members."""
        objects = list(yaml.safe_load_all((ROOT / "examples/django-shop/kubernetes/shop.yaml").read_text()))
        specs = {each["kind"]: each["spec"] for each in objects}
        specs["SyblineCluster"]["image"] = EXTRAS["release"]
        # As in the shop of 0.10.0, whose members cannot resume the export.
        specs["SyblineCluster"]["amqp"]["drainSeconds"] = 240
        user = specs["SyblineUser"]
        names = [*user["celery"], "shop/*"]
        user.update(consume=user.pop("celery"), publish=names, configure=names)
        worker = _change_release(specs["Deployment"], f"{WITHOUT_CONTROL}\n{WITHOUT_LIMITS}\n{WITHOUT_RESULTS}")
        worker["command"] += ["--without-gossip", "--without-mingle", "--without-heartbeat"]
        self.kube.kubectl("apply", "-f", "-", text=yaml.safe_dump_all(objects))
        self._open()
        version = self.life.status()["stateVersion"]
        with self._exporting("upgrade"):
            self._roll_members({"image": self.life.image})
        wait_for("the state version rises", lambda: self.life.status()["stateVersion"] == KNOWN, deadline_s=SETTLED_S)
        print(f"the state version went from {version} to {KNOWN}", flush=True)

    def install(self) -> None:
        follow_steps(read_tutorial()[2], write_kubeconfig(self._directory, self.kube.namespace))
        self._open()
        assert "pong" in self._run_celery("inspect", "ping", "--timeout=10")

    def _open(self) -> None:
        """Wait for the workers, and start the customers unless they run."""
        self.life.settle(3)
        wait_for("two workers run", lambda: len(self._count(r"(\S+) ready\.")) >= 2, deadline_s=UPGRADE_S)
        if not self.kube.list("pod", "app=customers"):
            pod = self.kube.get("deployment", WORKER)["spec"]["template"]["spec"]
            pod["containers"][0]["command"] = ["python", "-c", CUSTOMERS]
            about = {"name": "customers", "labels": {"app": "customers"}}
            pod["restartPolicy"] = "Never"
            self.kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": about, "spec": pod})
        self._await_traffic()

    def deploy_workers(self) -> None:
        """Roll out a release with a periodic task that the old workers do not know."""
        before, spec = self._follow_logs(), self.kube.get("deployment", WORKER)["spec"]
        _change_release(spec, WITH_NEW_TASK)
        with self._exporting("deployment"):
            self.kube.patch("deployment", WORKER, {"spec": spec})
            wait_for("all workers are new", lambda: not before & self._follow_logs(), deadline_s=UPGRADE_S)
        self._await_traffic()
        assert self._count("the added task is due")

    @contextmanager
    def _exporting(self, name: str) -> Iterator[None]:
        """Start the long task before a block, and wait for its end afterwards."""
        task = self._run_celery("call", "shop.tasks.export_orders", f'--args=["{name}"]').strip()
        wait_for("the export starts", lambda: bool(self._count(f"exporting {name}")), deadline_s=SETTLED_S)
        yield
        wait_for("the export ends", lambda: bool(self._count(rf"{task}\] succeeded")), deadline_s=UPGRADE_S)

    def _run_celery(self, *words: str) -> str:
        return self.kube.kubectl("exec", "customers", "--container=worker", "--", "celery", "--app=shop", *words)

    def restart_members(self) -> None:
        with self._exporting("restart"):
            self._roll_members({"podTemplate": {"env": [{"name": "RESTARTED", "value": "1"}]}})

    def _roll_members(self, change: Json) -> None:
        before = set(self.life.uids().values())
        self.life.patch(change)
        wait_for("all members are new", lambda: not before & set(self.life.uids().values()), deadline_s=UPGRADE_S)
        self.life.settle(3)
        self._await_traffic()

    def count_runs(self) -> None:
        """Close the shop, and check that each order, task and occurrence ran once."""
        self.kube.kubectl("exec", "customers", "--", "touch", "/database/closed")
        self.kube.kubectl("wait", "pod/customers", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=100s")
        wait_for("all orders are paid", lambda: not self._list_orders(is_paid=False), deadline_s=SETTLED_S)
        orders = self._list_orders(is_paid=True)
        wait_for(
            "each order's invoice is sent or has failed",
            lambda: len(self._count(r"send_invoice\[(\S+)\] (?:succeeded|raised)")) >= len(orders),
            deadline_s=SETTLED_S,
        )
        charged, tasks = self._count(r"charging order (\d+)"), self._count(r"Task (\S+) (?:succeeded|raised)")
        due = self._count(r"are unpaid at (\d+)")
        added, exports = self._count(r"added task is due at (\d+)"), self._count(r"exporting (\w+)")
        counts = {"orders": charged, "tasks": tasks, "occurrences": due, "new occurrences": added, "exports": exports}
        for what, runs in counts.items():
            print(f"{len(runs)} {what} ran {runs.total()} times", flush=True)
            assert len(runs) == runs.total(), f"repeated {what}: {[each for each, n in runs.items() if n > 1]}"
        assert charged.keys() == set(orders)
        assert sum("send_invoice" in each for each in tasks) == len(orders)
        shown = [
            self.life.sybline("queues", "show", f"{name}-dlq", "--output=json")
            for name in ("shop", "payments", "exports")
        ]
        dead = sum(json.loads(each)["counts"]["ready"] for each in shown)
        print(f"{dead} dead letters", flush=True)
        assert not dead
        assert not (missing := _list_missing(due)), f"these occurrences are missing: {missing}"
        # The copy that an old worker makes of an unknown task has no headers of its schedule.
        copies, missing = self._count("added task is due at None").total(), _list_missing(added)
        print(f"{copies} further occurrences ran after an old worker had them; {len(missing)} gaps", flush=True)
        assert len(missing) <= copies, f"these new occurrences are missing: {missing}"
        restarts = [pod["status"]["containerStatuses"][0]["restartCount"] for pod in self._workers()]
        assert restarts == [0, 0], restarts

    def _workers(self) -> list[Json]:
        return list(self.kube.list("pod", f"app={WORKER}"))

    def _follow_logs(self) -> set[str]:
        """Copy the logs of new workers from now on, because they end with their pods. Return all workers' names."""
        pods = self._workers()
        for name in (pod["metadata"]["name"] for pod in pods if pod["status"]["phase"] == "Running"):
            if not (log := self._directory / f"{name}.log").exists():
                command = ["kubectl", "-n", self.kube.namespace, "logs", "--follow", name, "--container=worker"]
                process = subprocess.Popen(command, stdout=self._stack.enter_context(log.open("w")))
                self._stack.enter_context(process)
                self._stack.callback(process.kill)
        return {pod["metadata"]["name"] for pod in pods}

    def _count(self, pattern: str) -> Counter[str]:
        self._follow_logs()
        return Counter(each for log in self._directory.glob("*.log") for each in re.findall(pattern, log.read_text()))

    def _await_traffic(self) -> None:
        def has_grown(pattern: str, least: int) -> bool:
            return len(self._count(pattern)) >= least

        for pattern, more in (("charging order .*", 20), ("are unpaid at .*", 2)):
            condition = partial(has_grown, pattern, len(self._count(pattern)) + more)
            wait_for(f"{more} more lines {pattern!r}", condition, deadline_s=SETTLED_S)

    def _list_orders(self, *, is_paid: bool) -> list[str]:
        shell = ("django-admin", "shell", "--verbosity=0", "--command", ORDERS.format(is_paid))
        return self.kube.kubectl("exec", f"deployment/{WORKER}", "--container=worker", "--", *shell).split()


def _list_missing(due: Counter[str]) -> list[int]:
    times = set(map(int, due))
    return [each for each in range(min(times, default=0), max(times, default=0), PERIOD_MS) if each not in times]


def _change_release(deployment: Json, change: str) -> Json:
    """Let the workers of a Deployment's spec run `change` first, and return their container."""
    (worker,) = deployment["template"]["spec"]["containers"]
    worker["command"][:2] = ["python", "-c", RELEASE.format(change)]
    return worker


def main() -> int:
    """Run the steps, and return 0 if all succeeded."""
    arguments = build_parser(__doc__).parse_args()
    with ExitStack() as stack:
        life, _, _ = stack.enter_context(operated_namespaces(arguments.image))
        shop = Shop(replace(life, name="shop"), Path(stack.enter_context(tempfile.TemporaryDirectory())), stack)
        life.kube.kubectl("label", "namespace", life.kube.namespace, *map("=".join, ENFORCED.items()))
        steps = {
            "upgrade from the last release": shop.upgrade,
            "install": shop.install,
            "deploy the workers": shop.deploy_workers,
            "restart the members": shop.restart_members,
            "each ran once": shop.count_runs,
        }
        return run_steps(steps, f"install|once|{arguments.only}", life.kube)


if __name__ == "__main__":
    sys.exit(main())
