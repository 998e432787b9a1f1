"""A member that is started with a definitions file. `test_takeover.py` has what followers do with theirs."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask, run_members
from tests.support.client import logged_in
from tests.support.cluster import START_S, Cluster
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration
FILE = """
queues:
  orders: {messages: 500, dead_letters: true}
  returns: {messages: 70}
users:
  shop: {roles: [PRODUCER], password_file: shop.txt}
"""


class ClusterWithDefinitions:
    """A cluster of one member, and its file."""

    def __init__(self, make: Callable[..., Cluster], directory: Path) -> None:
        self.file = directory / "definitions.yaml"
        self.file.write_text(FILE)
        (directory / "shop.txt").write_text("secret")
        self.cluster = make(members=1, settings={"SYBLINE_DEFINITIONS_FILE": str(self.file)})

    async def ask(self, method: str, request: Any) -> Any:
        return await ask(self.cluster[1].address, f"Queues.{method}", request)

    async def queues(self) -> dict[str, int]:
        """Return the queues with their length limits."""
        listed = await self.ask("ListQueues", pb.ListQueuesRequest())
        return {queue.name: queue.limits.messages for queue in listed.queues}

    async def applied(self, times: int) -> None:
        """Wait until a file has been applied the given number of times."""
        await wait_for(
            lambda: self.cluster[1].log_text().count('"definitions_applied"') == times,
            what=f"{times} files are applied",
        )


async def test_a_changed_file_is_applied_at_the_next_start_and_deletes_nothing(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    defined = ClusterWithDefinitions(own_cluster, tmp_path)
    cluster = defined.cluster
    await cluster.start_and_wait()
    await defined.applied(1)
    assert await defined.queues() == {"orders": 500, "orders-dlq": 500, "returns": 70}
    await (await logged_in(cluster[1].address, "shop", "secret")).close()

    await defined.ask("DeleteQueue", pb.DeleteQueueRequest(name="returns"))
    limits = pb.QueueLimits(messages=600)
    await defined.ask("UpdateQueue", pb.UpdateQueueRequest(name="orders", limits=limits))

    assert await cluster.stop_all() == {1: 0}
    defined.file.write_text("queues: {new: {messages: 5}}")
    await cluster.restart()
    await defined.applied(2)
    assert await defined.queues() == {"orders": 600, "orders-dlq": 500, "new": 5}


async def test_conflicting_definitions_file_is_reported_and_applied_once_the_conflict_is_resolved(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    defined = ClusterWithDefinitions(own_cluster, tmp_path)
    await defined.cluster.start_and_wait()
    await defined.applied(1)
    await defined.cluster.stop_all()
    users = "users: {shop: {roles: [PRODUCER], password_file: shop.txt}}"
    defined.file.write_text(f"queues: {{returns: {{max_priority: 3, dead_letters: true}}}}\n{users}")
    defined.file.with_name("shop.txt").write_text("another")
    await defined.cluster.restart()

    async def told() -> bool:
        status = (await run_members(defined.cluster[1].address, "status")).out
        return "queue returns: max_priority is" in status and "`sybline users set-password shop`" in status

    await wait_until(told, what="the status says why the file is not applied, and that the password is not")
    await defined.ask("DeleteQueue", pb.DeleteQueueRequest(name="returns"))
    await defined.applied(2)
    assert "returns-dlq" in await defined.queues()


async def test_invalid_file_fails_startup_with_its_location(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    defined = ClusterWithDefinitions(own_cluster, tmp_path)
    defined.file.write_text("queues: {orders: {size: 5}}")
    member = defined.cluster[1]
    member.start()
    assert await asyncio.to_thread(member.wait_stopped, START_S) == 1
    last = member.log_text().splitlines()[-1]
    assert last.startswith(f"sybline: {defined.file} line 1: queues: orders: 'size' is unknown; known are routing_keys")
    assert not member.data_dir.exists()
