"""The bytes in flight on a member with little memory are bounded, and a stalled client blocks only itself (Z-7)."""

import asyncio
from collections.abc import AsyncIterator
from unittest import mock

import grpc
import pytest

from sybline import limits
from sybline.delivery.in_flight import ByteSemaphore, MemoryHolder
from sybline.errors import Overloaded
from sybline.state_machine.commands import Enqueue
from sybline.util.memory_budget import MemoryBudget
from sybline.v1 import mq_pb2
from sybline.v1 import streams_pb2 as pb
from tests.support.api_server import Api, serving_api
from tests.support.client import Client
from tests.support.raw_grpc import unfinished_calls
from tests.support.streams import frame, stream
from tests.support.waiting import HANG_S, wait_for

SUBMIT, FETCH = "/MQ.MQEndpoints/SubmitMessage", "/MQ.MQEndpoints/GetMessages"
BODY = bytes(3_000_000)


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async with serving_api(budget=MemoryBudget(spare_bytes=0)) as made:
        yield made


def waiting(semaphore: ByteSemaphore) -> int:
    return sum(len(each) for sessions in semaphore._waiters.values() for each in sessions.values())


def large_proposals(api: Api) -> int:
    return sum(isinstance(each, Enqueue) and len(each.bodies) == len(BODY) for each in api.log.proposed)


# --- the semaphore ---
async def test_byte_semaphore_serves_sessions_round_robin() -> None:
    semaphore, order = ByteSemaphore("test", 10, per_session=10), []

    async def take(session: bytes) -> None:
        reservation = await semaphore.reserve(MemoryHolder(session), 10, within_s=HANG_S)
        order.append(session)
        reservation.release()

    held = await semaphore.reserve(MemoryHolder(b""), 1, within_s=0)
    takers = asyncio.gather(*map(take, (b"a", b"a", b"a", b"b")))
    await wait_for(lambda: waiting(semaphore) == 4, what="all wait")
    assert semaphore.try_reserve(MemoryHolder(b"c"), 1) is None, "it would overtake them"
    held.release()
    await takers
    assert order == [b"a", b"b", b"a", b"a"]


@pytest.mark.parametrize("is_granted", [False, True])
async def test_cancelled_waiter_holds_no_reservation(is_granted: bool) -> None:
    semaphore = ByteSemaphore("test", 10, per_session=10)
    held = await semaphore.reserve(MemoryHolder(b"a"), 99, within_s=0)
    waiter = asyncio.create_task(semaphore.reserve(MemoryHolder(b"b"), 5, within_s=HANG_S))
    await wait_for(lambda: waiting(semaphore), what="it waits")
    if is_granted:
        held.release()
    waiter.cancel()
    await asyncio.wait([waiter])
    held.release()
    assert semaphore.try_reserve(MemoryHolder(b"c"), 10)


async def test_byte_semaphore_limits_wait_time_and_queued_bytes() -> None:
    semaphore = ByteSemaphore("test", 10, per_session=10, waiting_max=8)
    await semaphore.reserve(MemoryHolder(b"a"), 5, within_s=0)
    with pytest.raises(Overloaded):
        await semaphore.reserve(MemoryHolder(b"b"), 9, within_s=HANG_S)
    late, behind = await asyncio.gather(
        semaphore.reserve(MemoryHolder(b"b"), 6, within_s=0.01),
        semaphore.reserve(MemoryHolder(b"c"), 2, within_s=HANG_S),
        return_exceptions=True,
    )
    assert isinstance(late, Overloaded)
    assert not isinstance(behind, BaseException)


# --- the adapters ---
@pytest.mark.slow
@pytest.mark.usefixtures("queue")
async def test_large_requests_wait_for_memory_and_small_ones_do_not(api: Api, client: Client) -> None:
    api.log.released.clear()
    first = asyncio.create_task(client.publish("q", BODY))
    await wait_for(lambda: large_proposals(api), what="the first is proposed")
    with (
        mock.patch.object(limits, "SHARE_OF_DEADLINE", 0.001),
        pytest.raises(grpc.aio.AioRpcError, match="limit reached: memory for replicating publishes"),
    ):
        await client.publish("q", BODY)
    async with stream(client, "Publish") as publish:
        await publish.write(frame(1, BODY))
        await wait_for(lambda: waiting(api.api_context.in_flight.replicating), what="the frame waits")
        proposed = len(api.log.proposed)
        small = asyncio.create_task(client.publish("q", b"small"))
        await wait_for(lambda: len(api.log.proposed) > proposed, what="the small one is proposed")
        assert large_proposals(api) == 1
        api.log.released.set()
        await asyncio.gather(first, small)
        assert (await publish.read()).confirmed == 1
    await client.publish("q", BODY)
    assert await client.drain("q") == [BODY, b"small", BODY, BODY]


@pytest.mark.slow
@pytest.mark.usefixtures("queue")
async def test_rejected_publishes_release_their_memory_reservation(client: Client) -> None:
    async with stream(client, "Publish") as publish:
        await publish.write(frame(1, BODY, counts=[1, 1]))
        with pytest.raises(grpc.aio.AioRpcError, match=r"must have the same .*length"):
            await publish.read()
    with pytest.raises(grpc.aio.AioRpcError, match="NOT_FOUND"):
        await client.publish("nowhere", BODY)
    await client.publish("q", BODY)


@pytest.mark.slow
@pytest.mark.usefixtures("queue")
async def test_client_that_never_sends_its_request_bodies_does_not_block_other_clients(
    api: Api, client: Client, other: Client
) -> None:
    async with unfinished_calls(api.address, SUBMIT, 20, headers=client.metadata):
        await wait_for(lambda: waiting(api.api_context.in_flight.receiving) == 18, what="only two are being read")
        await other.publish("q", BODY)
    await client.publish("q", BODY)


@pytest.mark.slow
@pytest.mark.usefixtures("queue")
async def test_session_that_does_not_read_its_responses_cannot_exhaust_the_response_memory_budget(
    api: Api, client: Client, other: Client
) -> None:
    for _ in range(6):
        await client.publish("q", BODY)
    sending = api.api_context.in_flight.sending
    request = mq_pb2.RequestMessageData(queueName="q", amount=1).SerializeToString()
    async with unfinished_calls(api.address, FETCH, 3, request=request, headers=client.metadata):
        await wait_for(lambda: waiting(sending) == 2, what="only one response is built")
        assert [body for _, body in await other.fetch("q", 1)] == [BODY]
        async with stream(client, "Consume") as consume:
            await consume.write(pb.ConsumeRequest(queue="q", credit=1))
            await wait_for(lambda: waiting(sending) == 3, what="its stream waits too")
    await wait_for(lambda: not sending._held, what="all is released")


def test_member_with_1_gib_gets_the_maximum_buffer_sizes() -> None:
    budget = MemoryBudget()
    assert budget.pending_proposal_bytes == limits.PENDING_PROPOSAL_BYTES_MAX
    assert budget.recent_entries_bytes == limits.RECENT_ENTRIES_BYTES_MAX
    assert budget.max_concurrent_hashes == limits.PASSWORD_HASHES_AT_ONCE


@pytest.mark.parametrize("spare_mib", [0, 46, 150, 763, 100_000])
@pytest.mark.parametrize("request_bytes", [limits.MESSAGE_BYTES_MAX, limits.REFUSED_REQUEST_BYTES_MAX])
def test_every_memory_budget_fits_the_largest_request(spare_mib: int, request_bytes: int) -> None:
    budget = MemoryBudget(spare_mib * limits.MIB, request_bytes)
    assert budget.pending_proposal_bytes > request_bytes + limits.MIB
    assert budget.awaiting_replication_bytes >= request_bytes
