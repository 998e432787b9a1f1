"""The consumers of a queue, its oldest unacked message and its last rejected publish, as GetQueue shows them."""

import copy
from collections.abc import AsyncIterator
from dataclasses import replace

import grpc
import pytest

from sybline.delivery import consumer_reports
from sybline.delivery.consumer import LEASE_MS
from sybline.delivery.consumer_reports import (
    ConsumerInfo,
    ReportedConsumers,
    decode_query_response,
    encode_query_note,
    encode_report_notes,
)
from sybline.delivery.polls import RecentPolls
from sybline.replication.raft.messages import NOTE_BYTES_MAX
from sybline.service.consumers import POLLER_IDLE_S
from sybline.state_machine.commands import Caller, Renew
from sybline.v1 import queues_pb2 as pb
from sybline.v1 import streams_pb2
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.api_server import Api, build_server
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.manual_clock import ManualClock
from tests.support.streams import receive, stream
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.usefixtures("queue")


async def get_queue(client: Client, name: str, *, with_consumers: bool = True) -> pb.Queue:
    request = pb.GetQueueRequest(name=name, with_consumers=with_consumers)
    return (await QueuesStub(client.channel).GetQueue(request, metadata=client.metadata, timeout=HANG_S)).queue


@pytest.fixture
async def at_follower(api: Api) -> AsyncIterator[Client]:
    """A client of a second member, which has the same state and reports to `api` as its leader."""
    log = copy.copy(api.log)
    log.propose, log.leaders_answer = api.log.propose, lambda note: api.polls.on_note(note)
    log.status = lambda: replace(api.log.status(), member=2, role="follower")
    server = build_server(replace(api.api_context, log=log, polls=RecentPolls(api.clock)))
    await server.start()
    client = await logged_in(f"127.0.0.1:{server.port}", ADMIN, ADMIN_PASSWORD)
    yield client
    await client.close()
    await server.drain(0.0)


async def test_streaming_consumer_is_listed_with_address_prefetch_and_unacked_messages(
    api: Api, client: Client
) -> None:
    await client.publish_batch([("q", b"a")] * 2)
    async with stream(client, "Consume") as consume:
        await consume.write(streams_pb2.ConsumeRequest(queue="q", credit=7))
        await receive(consume, 2)
        [shown] = (await get_queue(client, "q")).consumers
        assert (shown.username, shown.member, shown.kind) == (ADMIN, "m1", pb.CONSUMER_KIND_STREAM)
        assert (shown.prefetch, shown.unacked, shown.address.partition(":")[0]) == (7, 2, "127.0.0.1")
        assert not (await get_queue(client, "q", with_consumers=False)).consumers

        for _ in range(9):
            api.log.advance(10)
            api.log.apply(Renew(Caller(ADMIN, bytes.fromhex(shown.session)), "q", LEASE_MS))
        found = await get_queue(client, "q")
        assert found.counts.oldest_unacked_ms == found.consumers[0].oldest_unacked_ms == 90_000, "despite renewals"
        await consume.call.done_writing()
        await consume.read_all()
    found = await get_queue(client, "q")
    assert (list(found.consumers), found.counts.oldest_unacked_ms) == ([], 0)


async def test_oldest_unacked_age_counts_from_delivery_regardless_of_queue_position(api: Api, client: Client) -> None:
    await client.publish_batch([("q", b"a"), ("q", b"b")])
    [(first, _), _] = await client.fetch("q", 2)
    api.log.advance(100)
    await client.nack("q", first)
    assert await client.fetch("q") == [(first, b"a")]
    found = await get_queue(client, "q")
    assert found.counts.oldest_unacked_ms == found.consumers[0].oldest_unacked_ms == 100_000


async def test_idle_polling_consumer_stays_listed_only_while_it_has_unacked_messages(
    api: Api, client: Client, other: Client
) -> None:
    await client.publish("q", b"a")
    await client.fetch("q", 5)
    await other.fetch("q", 3)
    consumers = (await get_queue(client, "q")).consumers
    assert [(each.kind, each.prefetch, each.unacked) for each in consumers] == [
        (pb.CONSUMER_KIND_POLLING, 5, 1),
        (pb.CONSUMER_KIND_POLLING, 3, 0),
    ]
    api.log.advance(POLLER_IDLE_S + 1)
    [hanging] = (await get_queue(client, "q")).consumers
    assert (hanging.unacked, hanging.address) == (1, consumers[0].address)


@pytest.mark.slow
async def test_every_member_lists_the_consumers_of_all_members(client: Client, at_follower: Client) -> None:
    await client.fetch("q", 3)
    async with stream(at_follower, "Consume") as consume:
        await consume.write(streams_pb2.ConsumeRequest(queue="q", credit=7))

        async def both_list_both() -> bool:
            listings = [(await get_queue(each, "q")).consumers for each in (client, at_follower)]
            return all({(one.member, one.prefetch) for one in each} == {("m1", 3), ("m2", 7)} for each in listings)

        await wait_until(both_list_both, what="the reports of both members")


async def test_consumers_with_unacked_messages_are_listed_even_if_the_leader_ignores_consumer_reports(
    api: Api, client: Client, at_follower: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api.polls, "on_note", lambda _: b"")
    await client.publish("q", b"a")
    await client.fetch("q")
    [shown] = (await get_queue(at_follower, "q")).consumers
    assert (shown.username, shown.unacked, shown.kind, shown.address) == (ADMIN, 1, pb.CONSUMER_KIND_UNSPECIFIED, "")


async def test_names_and_addresses_of_other_users_need_the_permission_to_list_accounts(
    api: Api, client: Client
) -> None:
    await api.add_user("worker", "CONSUMER")
    await client.fetch("q")
    async with api.client("worker") as worker:
        await worker.fetch("q")
        for caller, seen in ((worker, {("", False), ("worker", True)}), (client, {(ADMIN, True), ("worker", True)})):
            assert {(each.username, bool(each.address)) for each in (await get_queue(caller, "q")).consumers} == seen


async def test_a_queue_shows_when_it_last_rejected_a_publish(api: Api, client: Client) -> None:
    await client.create_queue("small", size=1)
    await client.publish("small", b"a")
    assert (await get_queue(client, "small")).counts.last_rejected_ms_ago == 0
    with pytest.raises(grpc.aio.AioRpcError):
        await client.publish("small", b"b")
    api.log.advance(20)
    assert (await get_queue(client, "small")).counts.last_rejected_ms_ago == 20_000


async def test_consumer_reports_are_split_by_size_and_expire_unless_refreshed() -> None:
    clock = ManualClock()
    leader, name = ReportedConsumers(clock), "q" * 255
    reported = [ConsumerInfo(name, n.to_bytes(16), "u" * 128, "[::1]:1", 2, True, n) for n in range(100)]
    notes = list(encode_report_notes([ConsumerInfo("other", b"c", "u", "", 2, False, 1), *reversed(reported)]))
    for note in (*notes, b"C\xc1", b"L", b""):
        assert leader.on_note(note) == b""
    found: list[ConsumerInfo] = []
    while response := leader.on_note(encode_query_note(name, found[-1].consumer if found else b"")):
        notes.append(response)
        found += decode_query_response(response)
    assert found == reported
    assert max(map(len, notes)) <= NOTE_BYTES_MAX
    clock.now_s += 3 * consumer_reports.REPORT_INTERVAL_S
    assert leader.on_note(encode_query_note(name, b"")) == b""
