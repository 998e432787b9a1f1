"""`member.max_state_version` on a running member. `make test SUITE=rollback` goes back to the last release with it."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from sybline.state_machine import versions
from tests.support.client import Client, logged_in
from tests.support.cluster import STEADY, Cluster
from tests.support.releases import THIS, installed
from tests.support.stored_releases import Question
from tests.support.upgrades import membership
from tests.support.waiting import wait_until
from tests.upgrades.mixed.released_output import wait_for_version
from tests.upgrades.stored.calls import answer, call

pytestmark = pytest.mark.integration


async def test_unsetting_max_state_version_upgrades_the_state_version_without_a_restart(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    (file := tmp_path / "member.yaml").write_text("{}")
    (optional := Path(f"{file}.optional")).write_text(f"member: {{max_state_version: {versions.FLOOR}}}")
    cluster = own_cluster(members=1, settings={"SYBLINE_CONFIG": str(file)})
    await cluster.start_and_wait()
    await wait_for_version(cluster, versions.FLOOR)
    optional.write_text("{}")
    await wait_for_version(cluster, versions.KNOWN)


async def test_member_serves_nothing_while_the_last_release_holds_the_state_below_the_floor(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    (file := tmp_path / "member.yaml").write_text("{}")
    (optional := Path(f"{file}.optional")).write_text(f"member: {{max_state_version: {versions.FLOOR - 1}}}")
    cluster = own_cluster(settings=STEADY | {"SYBLINE_CONFIG": str(file)})
    for member in cluster.members.values():
        member.program = (await asyncio.to_thread(installed)).program
    await cluster.start_and_wait()
    async with await logged_in(cluster[1].address) as client:
        await client.create_queue("orders")
        await call(client, "Queues.DefineQueue", {"name": "events", "definition": {"type": "stream"}}, {})
        new = cluster[3]
        assert await asyncio.to_thread(new.stop) == 0
        new.program = THIS.program
        new.start()
        assert await asyncio.to_thread(new.wait_stopped) != 0
        assert "remove it from all members before the upgrade" in new.log_text()

        async def names_the_hold() -> bool:
            return "member.max_state_version" in (await cluster.http_get(3, "/readyz"))[1]

        del new.environment["SYBLINE_CONFIG"]
        new.start()
        await wait_until(names_the_hold, what="the new member follows, and is not ready")
        token = dict(client.metadata)
        calls = [
            Question("SubmitMessage", {"routingKey": "orders", "data": "job"}, token),
            Question("GetMessages", {"queueName": "orders", "amount": 1}, token),
            Question("Messaging.FetchMessages", {"queue": "orders"}, token),
            Question("Messaging.PublishMessage", {"routing_key": "orders", "body": "job"}, token),
            Question("Messaging.FetchMessages", {"queue": "events", "stream": {"start": "first"}}, token),
            Question("Admin.ListSettings", {}, token),
            Question("Queues.ListQueues", {}, token),
            Question("Queues.PeekMessages", {"name": "orders"}, token),
        ]
        async with Client(new.address) as refused:
            answers = await asyncio.gather(*(answer(refused, each) for each in calls))
        assert answers == [{"error": "UNAVAILABLE"}] * len(calls)
        assert (await membership(cluster, 1)).state_version == versions.FLOOR - 1
        optional.write_text("{}")
        await cluster.wait_serving(3)
