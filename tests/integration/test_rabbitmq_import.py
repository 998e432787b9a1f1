"""After an import, a RabbitMQ program declares what it declared before, and works."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

import pika
import pytest

from sybline.cli.main import main
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.rabbitmq_exports import ONE_VHOST, WHOLE_BROKER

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


async def test_a_program_works_with_its_imported_user(
    own_cluster: Callable[..., Cluster], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = own_cluster(members=1, amqp=True)
    await cluster.start_and_wait()
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    (tmp_path / "shop").write_text("secret")
    export = json.loads(WHOLE_BROKER.read_bytes())
    export["queues"].append({"name": "cache.small", "vhost": "/", "arguments": SMALL})
    export["policies"][0]["definition"]["overflow"] = "reject-publish"
    (file := tmp_path / "export.json").write_text(json.dumps(export))
    command = ["definitions", "import", str(file), "--passwords", str(tmp_path)]
    assert await asyncio.to_thread(main, [*command, "--server", cluster[1].address, "--user", ADMIN]) == 0
    assert await asyncio.to_thread(run_program, cluster.amqp_url(1, user="shop", password="secret")) == b"one"
