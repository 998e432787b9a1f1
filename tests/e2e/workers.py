"""Eight Celery workers run tasks of 60 s over `amqp://` through an upgrade and a node drain.

`make test SUITE=e2e-workers` runs this.
The members begin with the last release. The workers share one user, reach the members through the operator's Service,
and always have a backlog. Their pods fetch Celery from this machine, and report each task's start and end to it.
"""

import io
import sys
import tarfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from sybline.addresses import format_amqp_url
from sybline.state_machine.versions import KNOWN
from tests.e2e.backup_store import host_address
from tests.e2e.images import EXTRAS
from tests.e2e.kube import Json, run, wait_for
from tests.e2e.life import SETTLED_S, Life
from tests.e2e.stepwise import build_parser, operated_namespaces, run_steps
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

WORKERS, SLOTS, TASK_S, DRAIN_S = 8, 2, 60, 90
TASKS: Final = 500  # More than the workers can run in the time of both steps.
UPGRADE_S: Final = 900.0
FETCH: Final = """
import os, tarfile, urllib.request
tarfile.open(fileobj=urllib.request.urlopen(os.environ["HOST_URL"]), mode="r|").extractall("/app", filter="data")
"""
APPLICATION: Final = f"""
import os, time, urllib.request
from celery import Celery

app = Celery("tasks", broker=os.environ["AMQP_URL"])
app.conf.update(broker_transport_options={{"confirm_publish": True}}, task_acks_late=True, worker_prefetch_multiplier=1)

@app.task
def job(number):
    urllib.request.urlopen(f"{{os.environ['HOST_URL']}}/start/{{number}}", b"").close()
    time.sleep({TASK_S})
    urllib.request.urlopen(f"{{os.environ['HOST_URL']}}/end/{{number}}", b"").close()
"""


class Tasks:
    """What the workers have reported: the number and the time of each start and each end."""

    def __init__(self) -> None:
        self.url = ""
        self.events: dict[str, list[tuple[int, float]]] = {"start": [], "end": []}

    def count_running(self) -> int:
        return len(self.events["start"]) - len(self.events["end"])

    def check(self, began_s: float) -> None:
        """Print how busy the workers were. Then let the running tasks end, and check that none was repeated."""
        ended_s, starts = time.monotonic(), list(self.events["start"])
        busy_s = sum(max(0.0, min(at_s + TASK_S, ended_s) - max(at_s, began_s)) for _, at_s in starts)
        share = busy_s / (WORKERS * SLOTS * (ended_s - began_s))
        print(f"it took {ended_s - began_s:.0f} s, in which {share:.0%} of the slots were busy", flush=True)
        # A requeued task is first in its queue, so it has started again once every slot has taken a new one.
        wait_for(
            "every slot has started another task",
            lambda: len(self.events["start"]) >= len(starts) + WORKERS * SLOTS,
            deadline_s=SETTLED_S,
        )
        counts = Counter(number for number, _ in self.events["start"])
        print(f"{len(counts)} tasks have started {counts.total()} times", flush=True)
        assert len(counts) == counts.total(), f"these were repeated: {[each for each, n in counts.items() if n > 1]}"
        earlier = dict(starts).keys()
        wait_for("those tasks have ended", lambda: dict(self.events["end"]).keys() >= earlier, deadline_s=SETTLED_S)


@contextmanager
def serving_pods(host: str, packages: Path) -> Iterator[Tasks]:
    """Serve the archive of the application, and record the workers' reports."""
    tasks, archive = Tasks(), io.BytesIO()
    (packages / "tasks.py").write_text(APPLICATION)
    with tarfile.open(fileobj=archive, mode="w") as packed:
        packed.add(packages, ".")

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.reply(archive.getvalue())

        def do_POST(self) -> None:
            _, what, number = self.path.split("/")
            tasks.events[what].append((int(number), time.monotonic()))
            self.reply(b"")

        def reply(self, body: bytes) -> None:
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Print nothing."""

    with ThreadingHTTPServer((host, 0), Handler) as server:
        tasks.url = f"http://{host}:{server.server_port}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield tasks
        finally:
            server.shutdown()


def build_deployment(life: Life, host_url: str) -> Json:
    url = format_amqp_url(f"{life.name}:5672", ADMIN, ADMIN_PASSWORD, has_tls=False)
    variables = {"AMQP_URL": url, "HOST_URL": host_url, "PYTHONPATH": "/app"}
    container = {
        "image": life.image,
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "volumeMounts": [{"name": "app", "mountPath": "/app"}],
    }
    worker = ["python3", "-m", "celery", "-A", "tasks", "worker", "--concurrency", str(SLOTS), "--loglevel", "INFO"]
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    selector = {"matchLabels": {"app": "worker"}}
    pod = {
        "terminationGracePeriodSeconds": DRAIN_S,
        "enableServiceLinks": False,
        "topologySpreadConstraints": [{**spread, "labelSelector": selector}],
        "initContainers": [{**container, "name": "fetch", "command": ["python3", "-c", FETCH]}],
        "containers": [{**container, "name": "worker", "command": worker}],
        "volumes": [{"name": "app", "emptyDir": {}}],
    }
    template = {"metadata": {"labels": selector["matchLabels"]}, "spec": pod}
    spec = {"replicas": WORKERS, "selector": selector, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "worker"}, "spec": spec}


def install(life: Life, tasks: Tasks) -> None:
    body = life.resource(3)
    body["spec"] |= {"amqp": {"enabled": True, "drainSeconds": DRAIN_S}}
    body["spec"]["resources"]["requests"]["cpu"] = "200m"  # Beside busier pods, a starved member fails its probes.
    life.choose_password()
    life.kube.apply(body)
    life.settle(3)
    life.kube.apply(build_deployment(life, tasks.url))
    life.kube.kubectl("rollout", "status", "deployment/worker")
    send = f"from tasks import job\nfor number in range({TASKS}): job.delay(number)"
    life.kube.kubectl("exec", "deployment/worker", "-c", "worker", "--", "python3", "-c", send)
    wait_for("all slots are busy", lambda: tasks.count_running() == WORKERS * SLOTS, deadline_s=SETTLED_S)


def upgrade(life: Life, tasks: Tasks, image: str) -> None:
    before, began_s = set(life.uids().values()), time.monotonic()
    version = life.status()["stateVersion"]
    life.patch({"image": image})
    wait_for("every pod is another one", lambda: not before & set(life.uids().values()), deadline_s=UPGRADE_S)
    life.settle(3)
    wait_for("the state version is this tree's", lambda: life.status()["stateVersion"] == KNOWN, deadline_s=SETTLED_S)
    print(f"the state version went from {version} to {KNOWN}", flush=True)
    tasks.check(began_s)


def drain_node(life: Life, tasks: Tasks) -> None:
    """Drain the leader's node, with the workers on it."""
    node, began_s = life.member("leader")["node"], time.monotonic()
    label = f"sybline.test/drained={life.kube.namespace}"  # Other namespaces may have pods there.
    life.kube.kubectl("label", "pod", "--all", label)
    try:
        run(["kubectl", "drain", node, "--delete-emptydir-data", f"--pod-selector={label}"], deadline_s=SETTLED_S)
    finally:
        life.kube.kubectl("uncordon", node)
    life.settle(3)
    tasks.check(began_s)


def check_workers(life: Life) -> None:
    restarts = [pod["status"]["containerStatuses"][0]["restartCount"] for pod in life.kube.list("pod", "app=worker")]
    assert restarts == [0] * WORKERS, restarts


def main() -> int:
    """Run the steps, and return 0 if all succeeded."""
    parser = build_parser(__doc__)
    parser.add_argument("--packages", type=Path, required=True, help="a directory in which Celery is installed")
    parser.add_argument("--old-image", default=EXTRAS["release"], help="to upgrade from")
    arguments = parser.parse_args()
    with (
        operated_namespaces(arguments.image) as (with_tls, _, _),
        serving_pods(host_address(with_tls.kube), arguments.packages) as tasks,
    ):
        life = replace(with_tls, tls=False, image=arguments.old_image)
        steps = {
            "install": lambda: install(life, tasks),
            "upgrade": lambda: upgrade(life, tasks, arguments.image),
            "drain": lambda: drain_node(life, tasks),
            "no worker has exited": lambda: check_workers(life),
        }
        return run_steps(steps, f"install|exited|{arguments.only}", life.kube)


if __name__ == "__main__":
    sys.exit(main())
