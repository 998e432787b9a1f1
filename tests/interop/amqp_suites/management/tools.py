"""Unmodified programs that use the management API, and the requests of two that cannot run here."""

import contextlib
import http.client
import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from urllib.parse import quote_plus

import pika

from tests.interop.amqp_suites.brokers import BIN, BUILD, GUEST, Broker
from tests.interop.amqp_suites.management.scene import ask, change, eventually
from tests.support.ports import free_port

RUN_S = 60
_BUILD_S = 1_800
_TELEGRAF = "github.com/influxdata/telegraf"


def _url(broker: Broker) -> str:
    return f"http://127.0.0.1:{broker.management_port}"


@contextlib.contextmanager
def _running(command: list[str | Path], directory: Path, environment: Mapping[str, str]) -> Iterator[None]:
    with (directory / f"{Path(command[0]).name}.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.kill()
        process.wait(RUN_S)


def _get(port: int, path: str) -> str:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=RUN_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        assert response.status == 200, f"{path}: {response.status}"
        return response.read().decode()


def build_go(name: str, module: str, version: str, verb: str, *arguments: str) -> Path:
    """Return a program from a Go module, after building it if it is missing."""
    program = BUILD / f"{name}-{version}" / name
    if not program.exists():
        program.parent.mkdir(parents=True, exist_ok=True)
        program.with_name("go.mod").write_text(f"module suite\n\ngo 1.24\n\nrequire {module} {version}\n")
        subprocess.run(
            ["go", verb, "-mod=mod", "-o", program, *arguments], cwd=program.parent, check=True, timeout=_BUILD_S
        )
    return program


def run_telegraf(broker: Broker, directory: Path) -> None:
    """Run the input `rabbitmq` once. It logs each request that fails."""
    tags = "-tags=custom,inputs.rabbitmq,outputs.file,serializers.json"
    program = build_go("telegraf", _TELEGRAF, "v1.37.2", "build", tags, f"{_TELEGRAF}/cmd/telegraf")
    excluded = ["federation"] if broker.name == "rabbitmq" else []  # It runs without that plugin.
    (settings := directory / "telegraf.conf").write_text(
        f'[[inputs.rabbitmq]]\nurl = "{_url(broker)}"\nmetric_exclude = {excluded}\n'
    )
    command: list[str | Path] = [program, "--test", "--config", settings]
    done = subprocess.run(command, env={"HOME": str(directory)}, capture_output=True, text=True, timeout=RUN_S)
    assert not done.returncode, done.stderr
    assert re.search(r"rabbitmq_queue,.*queue=orders,.*messages_ready=5i", done.stdout), done.stdout
    assert all(f"rabbitmq_{each}," in done.stdout for each in ("overview", "node", "exchange")), done.stdout


def run_ansible(broker: Broker, directory: Path) -> None:
    """Run a playbook twice. Each task changes something the first time, and none the second time."""
    command: list[str | Path] = [BIN / "ansible-playbook", Path(__file__).with_name("playbook.yaml")]
    command += ["-e", f"api_port={broker.management_port}"]
    environment = {"HOME": str(directory), "LC_ALL": "C.UTF-8", "PATH": "/usr/bin:/bin"}
    for changed in (6, 0):
        done = subprocess.run(command, env=environment, input="", capture_output=True, text=True, timeout=5 * RUN_S)
        assert re.search(rf"ok=6 +changed={changed} .*failed=0", done.stdout), done.stdout + done.stderr
    change(broker, "DELETE", "/vhosts/shop")
    change(broker, "DELETE", "/users/shop")


def run_amqpstorm(broker: Broker, _: Path) -> None:
    command: list[str | Path] = [BIN / "python", Path(__file__).with_name("amqpstorm_calls.py"), _url(broker)]
    done = subprocess.run(command, env={}, capture_output=True, text=True, timeout=RUN_S)
    assert not done.returncode, done.stderr


def run_nagios_checks(broker: Broker, _: Path) -> None:
    """Run the checks of Debian's nagios-plugins-rabbitmq. Their exit status is 0 for OK, and 2 for CRITICAL."""
    node = "--node=" + ask(broker, "/overview").data["node"].partition("@")[2]
    checks = {
        ("aliveness",): 0,
        ("connections",): 0,
        ("overview",): 0,
        ("partition", node): 0,
        ("queue", "--queue=orders", "--critical=8,6,3"): 0,
        ("queue", "--queue=orders", "--critical=6"): 2,
        ("watermark", node): 0,
    }
    wrong = []
    for (name, *options), status in checks.items():
        program = shutil.which(f"check_rabbitmq_{name}")
        assert program is not None, "install Debian's package nagios-plugins-rabbitmq"
        command = [program, "--hostname=127.0.0.1", f"--port={broker.management_port}", *options]
        done = subprocess.run(command, env={}, capture_output=True, text=True, timeout=RUN_S)
        if done.returncode != status:
            wrong.append(f"{name}: status {done.returncode}: {done.stdout}{done.stderr}")
    assert not wrong, "".join(wrong)


def run_flower(broker: Broker, directory: Path) -> None:
    port, api = free_port(), f"http://{GUEST}:{GUEST}@127.0.0.1:{broker.management_port}/api/"
    options = ("--address=127.0.0.1", f"--port={port}", f"--broker_api={api}")

    def check() -> None:
        (queue,) = json.loads(_get(port, "/api/queues/length"))["active_queues"] or [{}]
        assert (queue.get("name"), queue.get("messages")) == ("celery", 3)
        assert "celery" in _get(port, "/broker")

    command: list[str | Path] = [BIN / "celery", "--broker", broker.urls[0], "flower", *options]
    with _running(command, directory, {"FLOWER_UNAUTHENTICATED_API": "true"}):
        eventually(check, RUN_S)


def send_keda_requests(broker: Broker, _: Path) -> None:
    """Send what KEDA's RabbitMQ scaler does with `protocol: http`, for its modes QueueLength and MessageRate."""
    queue = ask(broker, "/queues/%2F/orders").data
    assert (queue["messages"], queue["messages_ready"], queue["messages_unacknowledged"]) == (7, 5, 2)
    page = ask(
        broker, f"/queues/%2F?page=1&use_regex=true&pagination=false&name={quote_plus('^orders.*')}&page_size=100"
    )
    assert (page.data["page_count"], [each["messages"] for each in page.data["items"]]) == (1, [7, 0])
    with pika.BlockingConnection(pika.URLParameters(broker.urls[-1])) as connection:
        channel = connection.channel()
        channel.queue_declare("steady", exclusive=True)

        def check() -> None:
            for _ in range(10):  # Checks are half a second apart, so this makes nearly 20 each second.
                channel.basic_publish("", "steady", b"")
            stats = ask(broker, "/queues/%2F/steady").data.get("message_stats", {})
            assert 15 < stats.get("publish_details", {}).get("rate", 0) < 22, stats

        eventually(check, 30)


def send_nservicebus_requests(broker: Broker, _: Path) -> None:
    """Send what NServiceBus does at startup. If a queue has a delivery limit, it lifts that with a policy."""
    assert int(ask(broker, "/overview").data["rabbitmq_version"].split(".")[0]) >= 4
    assert {each["name"]: each["state"] for each in ask(broker, "/feature-flags").data}["stream_queue"] == "enabled"
    queue = ask(broker, "/queues/%2F/orders").data
    assert (queue["name"], queue["vhost"], queue["type"]) == ("orders", "/", "quorum")
    assert (queue["delivery_limit"], queue["effective_policy_definition"]) == ("unlimited", {})
    path, policy = "/queues/%2F/endpoint", "/policies/%2F/nsb.endpoint.delivery-limit"
    change(broker, "PUT", path, {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    rule = {"pattern": "^endpoint$", "apply-to": "quorum_queues", "priority": 0, "definition": {"delivery-limit": -1}}
    change(broker, "PUT", policy, rule)

    def check() -> None:
        queue = ask(broker, path).data
        assert (queue.get("delivery_limit"), queue.get("effective_policy_definition")) == (
            "unlimited",
            rule["definition"],
        )

    eventually(check)
    change(broker, "DELETE", policy)
    change(broker, "DELETE", path)


TOOLS: dict[str, Callable[[Broker, Path], None]] = {  # Those that add queues or connections come last.
    "amqpstorm": run_amqpstorm,
    "nagios": run_nagios_checks,
    "telegraf": run_telegraf,
    "ansible": run_ansible,
    "nservicebus": send_nservicebus_requests,
    "keda": send_keda_requests,
    "flower": run_flower,
}
