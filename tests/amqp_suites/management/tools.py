"""Unmodified programs that use the management API, and the requests of two that cannot run here."""

import contextlib
import http.client
import json
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from urllib.parse import quote_plus

import pika

from tests.amqp_suites.brokers import BIN, GUEST, Broker
from tests.amqp_suites.management.scene import ask, eventually
from tests.support.ports import free_port

RUN_S = 60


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
    """Send what NServiceBus does at startup. It would write a policy only if the delivery limit were a number."""
    assert int(ask(broker, "/overview").data["rabbitmq_version"].split(".")[0]) >= 4
    assert {each["name"]: each["state"] for each in ask(broker, "/feature-flags").data}["stream_queue"] == "enabled"
    queue = ask(broker, "/queues/%2F/orders").data
    assert (queue["name"], queue["vhost"], queue["type"]) == ("orders", "/", "quorum")
    assert (queue["delivery_limit"], queue["effective_policy_definition"]) == ("unlimited", {})


TOOLS: dict[str, Callable[[Broker, Path], None]] = {  # Those that add queues or connections come last.
    "amqpstorm": run_amqpstorm,
    "nagios": run_nagios_checks,
    "nservicebus": send_nservicebus_requests,
    "keda": send_keda_requests,
    "flower": run_flower,
}
