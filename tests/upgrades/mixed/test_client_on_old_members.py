"""The Python client on a cluster that still has a member of release 0.2.0."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.releases import SECOND, installed

pytestmark = pytest.mark.integration
NEW: Any = [(b"x", {"delay": 60}), (b"x", {"exchange": "e"}), (b"x", {"group": "g"}), (b"", {})]


async def test_mixed_version_cluster_rejects_publish_options_and_stores_plain_messages_once(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster()
    cluster[1].program = (await asyncio.to_thread(installed, SECOND)).program
    await cluster.start_and_wait()
    for member in (1, 2):
        queue = f"q{member}"
        async with sybline.connect(cluster[member].address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            await broker.create_queue(queue)
            for body, options in NEW:
                outcomes = await asyncio.gather(
                    broker.publish(queue, b"before"),
                    broker.publish(queue, body, **options),
                    broker.publish(queue, b"after"),
                    return_exceptions=True,
                )
                assert [getattr(each, "reason", None) for each in outcomes] == [None, "MEMBERS_TOO_OLD", None], options
            with pytest.raises(sybline.PublishError) as rejected:
                await broker.publish(queue, b"x", idempotency_key="k", delay=60)
            assert rejected.value.reason == "MEMBERS_TOO_OLD"
            with pytest.raises(sybline.BrokerError) as raised:
                await broker.request(queue, b"x", timeout=30)
            assert raised.value.reason == "MEMBERS_TOO_OLD"
            assert (await broker.queue_info(queue)).ready == 2 * len(NEW)
            async with broker.consume(queue) as consumer:
                assert (await anext(consumer)).routing_key == queue
