"""A virtual host moves to a cluster of its own, by the commands of docs/operations/cluster-per-vhost.md."""

import re
import shlex
from pathlib import Path
from tempfile import TemporaryDirectory

from sybline.client.broker import Broker
from tests.e2e.declared import Team
from tests.e2e.images import ROOT
from tests.e2e.kube import run
from tests.e2e.life import SETTLED_S, Life, Scenario
from tests.e2e.scenarios.packaging import namespace_beside

PAGE = ROOT / "docs/operations/cluster-per-vhost.md"
BACKLOG = [b"parcel %d" % number for number in range(300)]


def _type_in(life: Life, commands: str) -> None:
    """Run commands with the image under test, and with single members that are reachable from outside."""
    with TemporaryDirectory() as directory:
        for name in re.findall(r"examples/\S+", commands):
            text = re.sub(r"image: \S+", f"image: {life.image}", (ROOT / name).read_text())
            text = text.replace(":15671", "-http:15671")  # a NodePort Service leaves out the management API
            text = re.sub(r"( +- --\w+)-ca=/etc/(\w+).*", r"\g<0>\n\1-amqp=amqps://\2:5671", text)
            copy = Path(directory, Path(name).name)
            copy.write_text(text.replace("  amqp:", "  replicas: 1\n  service: {type: NodePort}\n  amqp:"))
            commands = commands.replace(name, str(copy))
        for command in commands.splitlines():
            print(run([*shlex.split(command), "-n", life.kube.namespace], deadline_s=2 * SETTLED_S), flush=True)


def move_a_vhost(life: Life) -> None:
    """Fill a queue in the shared cluster, follow the page, and consume the backlog with the new Secret."""
    create, move, remove = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    with namespace_beside(life, "growing") as kube:
        shared, own = Team(Life(kube, life.image), kube), Team(Life(kube, life.image, "shipping"), kube)
        shared.life.install(replicas=1)
        _type_in(shared.life, "kubectl apply -f examples/vhost.yaml")
        shared.wait_ready("-f", str(ROOT / "examples/vhost.yaml"))
        with Broker(shared.access("shipping")).blocking() as broker:
            for body in BACKLOG:
                broker.publish("parcel.sent", body, exchange="events")
        _type_in(shared.life, create + move + remove)
        with Broker(own.access("shipping-own")).blocking() as broker, broker.consume("parcels") as consumer:
            broker.publish("parcel.sent", b"new", exchange="events")
            for body in (*BACKLOG, b"new"):
                message = consumer.receive(SETTLED_S)
                assert message.body == body
                message.ack()


SCENARIOS = (Scenario("a virtual host moves to a cluster of its own", move_a_vhost),)
