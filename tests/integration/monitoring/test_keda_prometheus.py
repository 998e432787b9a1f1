"""A real Prometheus scrapes real members, which report that, and evaluates examples/keda-prometheus.yaml's query."""

from pathlib import Path

import pytest
import yaml

import sybline
from sybline.v1.admin_pb2 import MemberStatusRequest, MemberStatusResponse
from tests.integration.monitoring.prometheus import expect, prometheus
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN_PASSWORD, ROOT, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

(TRIGGER,) = yaml.safe_load((ROOT / "examples/keda-prometheus.yaml").read_text())["spec"]["triggers"]
QUERY = TRIGGER["metadata"]["query"]


async def test_scrape_counter_ignores_metrics_requests_that_are_not_from_prometheus(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster") as cluster:
        await cluster.start_and_wait()

        async def status() -> MemberStatusResponse:
            return await ask(cluster.addresses[0], "MemberStatus", MemberStatusRequest())

        async def was_scraped() -> bool:
            return (await status()).scrapes > 0

        async def has_aged() -> bool:
            return (await status()).last_scrape_age_ms > 2_000

        await cluster.metrics(1)
        before = await status()
        assert (before.HasField("scrapes"), before.scrapes, before.last_scrape_age_ms) == (True, 0, 0)
        with prometheus(cluster, tmp_path):
            await wait_until(was_scraped, what="a scrape", poll_s=0.5)
        await wait_until(has_aged, what="the last scrape ages", poll_s=0.5)


async def test_keda_query_does_not_double_count_replicas_and_is_empty_without_a_quorum(tmp_path: Path) -> None:
    assert TRIGGER["metadata"]["ignoreNullValues"] == "false", "KEDA would take an empty result for 0"
    with Cluster(tmp_path / "cluster") as cluster, prometheus(cluster, tmp_path) as url:
        await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, password=ADMIN_PASSWORD) as broker:
            for queue in ("orders", "other"):
                await broker.create_queue(queue)
            await broker.publish("other", b"not counted")
            await expect(url, QUERY, [0])
            for _ in range(5):
                await broker.publish("orders", b"work")
            await expect(url, QUERY, [5])
            async with broker.consume("orders") as consumer:
                await (await consumer.receive(60)).ack()
                await consumer.receive(60)
                await expect(url, QUERY, [4])  # one of them, at least, is unacked
        leader = await cluster.wait_leader()
        for follower in {1, 2, 3} - {leader}:
            cluster[follower].kill()
        await expect(url, QUERY, [])
        assert (await cluster.metrics(leader))['sybline_queue_backlog{queue="orders"}'] == 4
