"""The recording rules with RabbitMQ's names, in a real Prometheus that scrapes three members."""

import asyncio
from pathlib import Path

import pika
import pytest
import yaml

from tests.integration.monitoring.prometheus import expect, prometheus
from tests.support.cluster import ROOT, Cluster

pytestmark = pytest.mark.integration

RULES = ROOT / "charts/sybline-operator/files/rabbitmq-metrics.yaml"
NAMES = [each["record"] for each in yaml.safe_load(RULES.read_text())["groups"][0]["rules"][1:]]
# What RabbitMQ 4.2.5 reports at /metrics/per-object after `work`, summed.
ON_RABBITMQ = {
    'rabbitmq_queue_messages{vhost="/",queue="orders"}': 4,
    'rabbitmq_queue_messages_ready{vhost="/",queue="orders"}': 3,
    'rabbitmq_queue_messages_unacked{vhost="/",queue="orders"}': 1,
    'rabbitmq_queue_messages_bytes{vhost="/",queue="orders"}': 16,
    'rabbitmq_queue_consumers{vhost="/",queue="orders"}': 0,
    'rabbitmq_queue_consumers{vhost="/",queue="idle"}': 2,
    'rabbitmq_queue_messages_published_total{queue_vhost="/",queue="orders"}': 5,
    "rabbitmq_global_messages_routed_total": 10,
    "rabbitmq_global_messages_delivered_total": 3,
    "rabbitmq_global_messages_redelivered_total": 1,
    "rabbitmq_queues": 3,
    "rabbitmq_consumers": 2,
    "rabbitmq_global_consumers": 2,
    "rabbitmq_connections": 1,
    "rabbitmq_channels": 1,
    "rabbitmq_alarms_free_disk_space_watermark": 0,
    "rabbitmq_alarms_memory_used_watermark": 0,
}
# RabbitMQ's dashboards select a cluster like this.
IN_CLUSTER = '* on (instance, job) group_left (rabbitmq_cluster) rabbitmq_identity_info{rabbitmq_cluster="orders"}'


def work(url: str) -> pika.BlockingConnection:
    connection = pika.BlockingConnection(pika.URLParameters(f"{url}?heartbeat=0"))
    channel = connection.channel()
    channel.confirm_delivery()
    for queue in ("orders", "audit", "idle"):
        channel.queue_declare(queue, durable=True)
    for queue in ("orders", "audit"):
        channel.queue_bind(queue, "amq.fanout")
        channel.basic_consume("idle", print)
    for _ in range(5):
        channel.basic_publish("amq.fanout", "", b"work")
    channel.basic_ack(channel.basic_get("orders")[0].delivery_tag)
    channel.basic_nack(channel.basic_get("orders")[0].delivery_tag)
    channel.basic_get("orders")
    return connection


async def test_metrics_match_rabbitmq_without_double_counting_after_failover(tmp_path: Path) -> None:
    settings = {"SYBLINE_LIMITS__MEMORY_HIGH_MARK_BYTES": "4GiB"}
    with (
        Cluster(tmp_path / "cluster", amqp=True, settings=settings) as cluster,
        prometheus(cluster, tmp_path, RULES) as url,
    ):
        leader = await cluster.start_and_wait()
        with await asyncio.to_thread(work, cluster.amqp_url(leader % 3 + 1)):
            for name in NAMES:
                await expect(url, f"group({name})", [1])
            for series, value in ON_RABBITMQ.items():
                await expect(url, f"sum({series} {IN_CLUSTER})", [value])
        cluster[leader].kill()
        await expect(url, "count(rabbitmq_identity_info)", [2])
        await expect(url, 'rabbitmq_queue_messages{queue="audit"}', [5])
        await expect(url, 'rabbitmq_queue_consumers{queue="idle"}', [0])


def test_docs_list_every_rabbitmq_metric_recording_rule() -> None:
    page = (ROOT / "docs/operations/rabbitmq-metrics.md").read_text(encoding="utf-8")
    assert [name for name in NAMES if f"`{name}`" not in page] == []
