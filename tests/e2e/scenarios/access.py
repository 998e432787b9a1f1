"""Clients outside and inside Kubernetes connect with the YAML of the manual."""

import re
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Final

import pika
import yaml

from sybline.addresses import host_and_port
from sybline.client.broker import Broker
from sybline.client.connections.access import Access, Certificates
from tests.e2e.declared import Team
from tests.e2e.images import ROOT
from tests.e2e.kind import NODE_PORTS
from tests.e2e.kube import Json, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario

WORKER: Final = """
import base64, json, os, sys, urllib.request
sys.path.append("/library/pika.zip")
import pika
channel = pika.BlockingConnection(pika.URLParameters(os.environ["SYB_AMQP_URL"])).channel()
body = next(channel.consume("outside", inactivity_timeout=30))[2]
login = base64.b64encode("{SYB_USER}:{SYB_PASSWORD}".format(**os.environ).encode()).decode()
request = urllib.request.Request(f"https://{sys.argv[1]}/api/whoami", headers={"Authorization": f"Basic {login}"})
print(body.decode(), json.load(urllib.request.urlopen(request, timeout=30))["tags"])
"""
HANDSHAKE: Final = """
import http.client, ssl, sys
trust = ssl.create_default_context(cafile="/etc/sybline/tls/ca.crt")
http.client.HTTPSConnection(sys.argv[1], context=trust, timeout=30).connect()
"""


def _read_example(page: str, heading: str) -> Json:
    section = (ROOT / "docs" / page).read_text().partition(f"## {heading}\n")[2]
    return yaml.safe_load(re.search(r"```yaml\n(.*?)```", section, re.DOTALL)[1])


def connect_as_documented(life: Life) -> None:
    """Publish from outside, verifying a node's address. A pod consumes by AMQP, and calls the management API."""
    there, kube = replace(life, name="exposed"), life.kube
    taken = kube.kubectl("get", "services", "--all-namespaces", "-o", "jsonpath={..nodePort}").split()
    port = next(each for each in reversed(NODE_PORTS) if str(each) not in taken)
    addresses, spec = there.node_addresses(port), _read_example("kubernetes-clusters.md", "External clients")["spec"]
    spec["externalService"]["nodePorts"]["grpc"] = port
    spec["tls"]["extraNames"] += {host_and_port(each)[0] for each in addresses}
    body, team = there.resource(1), Team(there, kube)
    body["spec"] |= {"service": {}, "amqp": {"enabled": True}, "management": {"enabled": True}, **spec}
    kube.apply(body)
    team.queue("outside")
    team.user("billing", publish=["outside"], consume=["outside"], tags=["monitoring"])
    there.settle(1)
    team.wait_ready("sybq/outside", "sybu/billing")
    endpoints, secret = there.status()["endpoints"], kube.secret("billing")
    assert {each for each in endpoints if each.startswith("outside")} == {"outside", "outsideAmqp"}
    assert (endpoints["outside"], endpoints["management"]) == (
        f"<any node>:{port}",
        f"exposed.{kube.namespace}.svc:15671",
    )
    trust = Certificates(secret["SYB_CA"].encode())
    with Broker(Access(tuple(addresses), secret["SYB_USER"], secret["SYB_PASSWORD"], tls=trust)).blocking() as broker:
        broker.publish("outside", b"hello")
    printed = _run_worker(there, endpoints["management"])
    assert "hello ['monitoring']" in printed.splitlines(), printed
    kube.kubectl("delete", "sybq/outside", "sybu/billing", "pod/worker", "configmap/pika")
    there.uninstall()
    if life.tls:  # This cluster has `service.type: NodePort`, so REST is on another Service.
        kube.kubectl("exec", f"{life.name}-0", "--", "python3", "-c", HANDSHAKE, life.status()["endpoints"]["rest"])


def _run_worker(life: Life, management: str) -> str:
    """Run the manual's pod, and return its output. The image lacks pika, so a ConfigMap brings it."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copytree(Path(pika.__file__).parent, f"{directory}/pika", ignore=shutil.ignore_patterns("__pycache__"))
        archive = shutil.make_archive(f"{directory}/pika", "zip", directory, "pika")
        life.kube.kubectl("create", "configmap", "pika", f"--from-file={archive}")
    pod = _read_example("kubernetes-resources.md", "AMQP with TLS")
    pod["volumes"].append({"name": "pika", "configMap": {"name": "pika"}})
    pod["restartPolicy"] = "OnFailure"  # Its node may learn of the Service late.
    pod["securityContext"] = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    [container] = pod["containers"]
    container["volumeMounts"].append({"name": "pika", "mountPath": "/library"})
    container["securityContext"] = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    container |= {"image": life.image, "command": ["python3", "-c", WORKER, management]}
    life.kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "worker"}, "spec": pod})
    wait_for(
        lambda: f"the worker ends; it printed {life.kube.kubectl('logs', 'worker')}",
        lambda: life.kube.get("pod", "worker")["status"]["phase"] == "Succeeded",
        deadline_s=SETTLED_S,
    )
    return life.kube.kubectl("logs", "worker").strip()


SCENARIOS = (Scenario("clients outside and inside", connect_as_documented),)
