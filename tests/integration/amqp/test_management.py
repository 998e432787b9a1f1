"""The management API of one member shows the connections and idle consumers of another."""

import asyncio
import base64
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

import pika
import pytest
from pika.exceptions import ConnectionClosedByBroker

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import wait_until
from tests.unit.broker.rest.rest_site import request

pytestmark = pytest.mark.integration
LOGIN = {"authorization": "Basic " + base64.b64encode(f"{ADMIN}:{ADMIN_PASSWORD}".encode()).decode()}
QUEUES = [f"{number:02}-{'q' * 200}" for number in range(25)]  # Their counts need two notes from the leader.


def consume_all(url: str) -> pika.BlockingConnection:
    connection = pika.BlockingConnection(pika.URLParameters(f"{url}?heartbeat=0"))
    channel = connection.channel()
    for queue in QUEUES:
        channel.queue_declare(queue)
        channel.basic_consume(queue, lambda *_: None)
    return connection


async def test_management_api_of_one_member_reports_the_whole_cluster(own_cluster: Callable[..., Cluster]) -> None:
    cluster = own_cluster(amqp=True, management=True)
    leader = await cluster.start_and_wait()
    asked, other = (member for member in cluster.members if member != leader)

    async def get(path: str) -> Any:
        return (await request(cluster[asked].management_port or 0, "GET", f"/api{path}", None, LOGIN)).data

    async def has_all_consumers() -> bool:
        return bool(await get("/queues?columns=consumers") == [{"consumers": 1}] * len(QUEUES))

    async def misses_one_node() -> bool:
        return {each["name"] for each in await get("/nodes") if not each["running"]} == {f"rabbit@member-{other}"}

    connection = await asyncio.to_thread(consume_all, cluster.amqp_url(other))
    await wait_until(has_all_consumers, what="the idle consumers count")
    assert await get("/connections?columns=user,node") == [{"user": ADMIN, "node": f"rabbit@member-{other}"}]
    checks = [await get(f"/health/checks/protocol-listener/{each}") for each in ("amqp", "mqtt")]
    assert [each["status"] for each in checks] == ["ok", "failed"]
    assert sorted(each["queue"]["name"] for each in await get("/consumers")) == sorted(QUEUES)
    path = "/api/connections/" + quote((await get("/connections"))[0]["name"])
    assert (await request(cluster[asked].management_port or 0, "DELETE", path, None, LOGIN)).status == 204
    with pytest.raises(ConnectionClosedByBroker, match="CONNECTION_FORCED"):
        await asyncio.to_thread(connection.sleep, 20)
    cluster[other].kill()
    await wait_until(misses_one_node, what="the killed member is not running")
