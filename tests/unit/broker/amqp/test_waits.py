"""The member's reasons why jobs wait, and its count of workers."""

import random
from typing import Any

import grpc
import pytest

from sybline.v1 import queues_pb2 as pb
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.amqp import Amqp, Channel
from tests.support.client import Client
from tests.support.python_client import connect
from tests.support.waiting import HANG_S, wait_for

TENANTS = ("a", "b", "c")
SLOW = {"rate_limit": 1, "rate_period_ms": 3_600_000}
REMEDIES = {
    "paused": {"paused": False},
    "max_running": {"max_unacked": 500},
    "rate_limit": {"rate_limit": 500, "rate_period_ms": 1_000, "rate_burst": 500},
}


async def ask(client: Client, method: str, **fields: Any) -> Any:
    request = getattr(pb, f"{method}Request")(**fields)
    return await getattr(QueuesStub(client.channel), method)(request, metadata=client.metadata, timeout=HANG_S)


async def explain(client: Client, name: str = "q", **fields: Any) -> pb.Waits:
    return (await ask(client, "GetQueue", name=name, with_waits=True, **fields)).queue.waits


async def configure(client: Client, tenant: str, options: dict[str, Any]) -> None:
    if options and tenant:
        await ask(client, "ConfigureGroups", name="q", groups=[{"group": tenant, "options": options}])
    elif options:
        await ask(client, "ConfigureQueue", name="q", options=options)


async def start_worker(amqp: Amqp, slots: int, queue: str = "q", **properties: str) -> Channel:
    channel = await amqp.channel(properties=properties)
    await channel.call("basic.qos", prefetch_count=slots)
    await channel.call("basic.consume", queue=queue)
    return channel


def draw_limits(chance: random.Random, prefix: str = "") -> dict[str, Any]:
    choices = [{"max_unacked": chance.randint(1, 4)}, SLOW | {"rate_burst": chance.randint(1, 4)}]
    choices += [] if prefix else [{"paused": True}]
    return {prefix + name: value for each in choices if chance.random() < 0.35 for name, value in each.items()}


@pytest.mark.parametrize("seed", range(40))
async def test_each_reason_holds_its_tenant_back_and_the_last_remedy_lets_a_job_start(amqp: Amqp, seed: int) -> None:
    chance, api, slots = random.Random(seed), amqp.api, 0

    async def add_worker() -> None:
        nonlocal slots
        slots += (own := chance.randint(1, 4))
        await start_worker(amqp, own)

    async def count_started(tenant: str) -> tuple[int, int]:
        """Return the running jobs of the queue and of a tenant, once no further one can start."""
        machine = api.api_context.machine()

        def is_settled() -> bool:
            api.log.advance(0.05)
            return machine.queue("q").leased == slots or not machine.has_leasable_messages("q", b"", api.log.now_ms())

        api.log.advance(1)  # For the tokens of a raised rate.
        await wait_for(is_settled, what="all leases")
        running = await ask(client, "CountMessages", name="q", filter={"group": tenant, "job_state": "running"})
        return machine.queue("q").leased, running.matched

    async with api.client() as client, connect(api) as broker:
        await broker.create_queue("q")
        await configure(client, "", draw_limits(chance) | draw_limits(chance, "group_"))
        for tenant in TENANTS:
            await configure(client, tenant, draw_limits(chance))
            for _ in range(14):
                await broker.publish("q", b"", group=tenant)
        for _ in range(chance.randint(0, 3)):
            await add_worker()
        tenant = chance.choice(TENANTS)
        first = before = await count_started(tenant)
        while before[1] == first[1]:
            reasons = [each for each in (await explain(client, groups=[tenant])).reasons if each.kind != "turn"]
            assert reasons
            if (wait := chance.choice(reasons)).kind in REMEDIES:
                await configure(client, wait.group, REMEDIES[wait.kind])
            else:
                await add_worker()
            after = await count_started(tenant)
            assert after[0] > before[0] if len(reasons) == 1 else after[1] == before[1], (wait, reasons)
            before = after


async def test_only_a_workers_own_name_joins_its_connections(amqp: Amqp) -> None:
    await amqp.api.add_user("ann", "CONSUMER")
    async with amqp.api.client() as client, amqp.api.client("ann") as ann:
        await ask(client, "DeclareQueue", name="q", options={"job_figures": "always"})
        for properties in [{"product": "py-amqp"}] * 3 + [{"connection_name": "celery@one"}] * 2:
            last = await start_worker(amqp, 1, **properties)
        await last.call("basic.consume", queue="q")
        [listed] = (await ask(client, "ListQueues", with_waits=True)).queues
        assert [listed.waits.workers, (await explain(client)).workers, (await explain(ann)).workers] == [4, 4, 4]


async def test_user_who_may_not_peek_learns_no_name_or_size_of_a_limited_tenant(amqp: Amqp) -> None:
    await amqp.api.add_user("ann", "CONSUMER")
    async with amqp.api.client() as client, amqp.api.client("ann") as ann, connect(amqp.api) as broker:
        await broker.create_queue("q")
        await configure(client, "b", {"paused": True})
        for tenant in "aab":
            await broker.publish("q", b"", group=tenant)
        await (await start_worker(amqp, 5)).receive()
        waits = await explain(ann, groups_max=5)
        assert ([each.text for each in waits.reasons], waits.omitted_groups) == (["Tenant b is paused."], 1)
        with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
            await explain(ann, groups=["a"])
