"""After an import, a RabbitMQ program declares what it declared before, and works."""

import asyncio
import base64
import json
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pika
import pytest

from sybline.cli.main import main
from tests.support.backups import Store, succeeded
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster
from tests.support.rabbitmq_exports import ONE_VHOST, WHOLE_BROKER
from tests.unit.broker.rest.rest_site import request

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),  # existing programs use it
]
QUEUES = ("orders", "orders.failed", "mail", "cache.prices", "retry", "transient")
EXCHANGES = ("events", "dead", "audit", "by-header", "shards")
SMALL = {"x-max-length": 5}  # A policy gives this queue its overflow.


def run_program(url: str) -> bytes | None:
    """Declare everything as the export has it, and return a message that was routed and then dead-lettered."""
    export = json.loads(ONE_VHOST.read_bytes())
    queues, exchanges = ({each["name"]: each for each in export[section]} for section in ("queues", "exchanges"))
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name in QUEUES:
            channel.queue_declare(name, durable=queues[name]["durable"], arguments=queues[name]["arguments"])
        channel.queue_declare("cache.small", durable=True, arguments=SMALL)
        for name in EXCHANGES:
            declared = {key: exchanges[name][key] for key in ("durable", "auto_delete", "internal", "arguments")}
            channel.exchange_declare(name, exchanges[name]["type"], **declared)
        channel.queue_bind("orders", "events", "orders.#")
        channel.basic_publish("events", "orders.created", b"one", mandatory=True)
        delivery = channel.basic_get("orders")[0]
        assert delivery is not None
        channel.basic_reject(delivery.delivery_tag, requeue=False)
        body: bytes | None = next(channel.consume("orders.failed", inactivity_timeout=30))[2]
        return body


async def test_amqp_client_works_with_a_user_imported_from_rabbitmq(
    own_cluster: Callable[..., Cluster], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = own_cluster(members=1, amqp=True)
    await cluster.start_and_wait()
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    (tmp_path / "shop").write_text("secret")
    export = json.loads(WHOLE_BROKER.read_bytes())
    export["queues"].append({"name": "cache.small", "vhost": "/", "arguments": SMALL})
    for each in export["permissions"]:
        each.update(configure=".*", write=".*", read=".*")  # As in RabbitMQ, repeated declarations need them.
    export["policies"][0]["definition"]["overflow"] = "reject-publish"
    (file := tmp_path / "export.json").write_text(json.dumps(export))
    command = ["definitions", "import", str(file), "--passwords", str(tmp_path)]
    assert await asyncio.to_thread(main, [*command, "--server", cluster[1].address, "--user", ADMIN]) == 0
    assert await asyncio.to_thread(run_program, cluster.amqp_url(1, user="shop", password="secret")) == b"one"


# --- queues that release 0.4.0 imported ---
# That release wrote this backup. It had imported `build_export` with its command into the virtual hosts `old-command`
# and `old-http`, and over HTTP into `http-http`. Then each queue got a message, `tuned` of `old-command` a retry delay,
# and `tuned` of `http-http` the binding below.
BACKUP = ROOT / "tests/data/fourth_release/imported.tar.xz"
BINDING_ARGUMENTS = {"x-match": "any", "size": 5}
OLD_QUEUES: dict[str, dict[str, Any]] = {
    "capped": {"x-queue-type": "classic"},
    "timed": {"x-queue-type": "classic", "x-queue-mode": "lazy", "x-max-priority": 3},
    "retried": {"x-queue-type": "quorum", "x-dead-letter-exchange": "amq.fanout"},
    "tuned": {"x-queue-type": "classic", "x-max-length": 7},
}
OLD_POLICIES = {"capped": {"max-length": 2}, "timed": {"message-ttl": 3_600_000, "queue-mode": "lazy"}}


def build_export(*vhosts: str) -> dict[str, Any]:
    return {
        "vhosts": [{"name": each} for each in vhosts],
        "queues": [
            {"vhost": each, "name": name, "arguments": table} for each in vhosts for name, table in OLD_QUEUES.items()
        ],
        "policies": [
            {"vhost": each, "name": name, "pattern": name, "definition": keys}
            for each in vhosts
            for name, keys in OLD_POLICIES.items()
        ],
    }


async def test_reimporting_definitions_keeps_the_messages_of_queues_imported_by_release_0_4(
    own_cluster: Callable[..., Cluster],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The virtual hosts are named for how they are imported, before and after the upgrade."""
    cluster = own_cluster(members=1, management=True)
    with tarfile.open(BACKUP) as archive:
        archive.extractall(tmp_path)
    succeeded(await Store(str(tmp_path / "store")).restore(cluster[1], "--suspend-expiry"))
    await cluster.start_and_wait()
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    server = ["--server", cluster[1].address, "--user", ADMIN]
    login = {"authorization": f"Basic {base64.b64encode(f'{ADMIN}:{ADMIN_PASSWORD}'.encode()).decode()}"}

    async def ask(method: str, path: str, body: object = None) -> Any:
        response = await request(cluster[1].management_port or 0, method, f"/api/{path}", body, login)
        assert response.status < 300, response.text
        return response.data if response.text else None

    async def run(*words: str) -> Any:
        capsys.readouterr()
        assert await asyncio.to_thread(main, [*words, *server, "--output", "json"]) == 0
        return json.loads(capsys.readouterr().out)

    def importing(*vhosts: str) -> list[str]:
        (file := tmp_path / "export.json").write_text(json.dumps(build_export(*vhosts)))
        return ["definitions", "import", str(file), "--all-vhosts"]

    [binding] = await ask("GET", "bindings/http-http/e/amq.headers/q/tuned")
    assert binding["arguments"] == BINDING_ARGUMENTS
    await ask("POST", "definitions", build_export("old-http", "http-http"))
    vhosts = ("old-command", "old-http", "http-http")
    assert (await run(*importing(*vhosts)))["changes"] == []
    for vhost in vhosts:
        listed = {each["name"]: each["messages"] for each in await ask("GET", f"queues/{vhost}")}
        assert listed == dict.fromkeys(OLD_QUEUES, 1), vhost
