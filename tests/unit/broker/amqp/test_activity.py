"""Every member reports the channels, exchange rates and last backup of the whole cluster."""

import copy
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection
from sybline.client.errors import BrokerError
from sybline.delivery import activity_reports
from sybline.delivery.activity_reports import (
    ReportedActivity,
    decode_query_response,
    encode_query_note,
    encode_report_notes,
)
from sybline.delivery.polls import RecentPolls
from sybline.service import activity
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, messaging_pb2, vhosts_pb2
from tests.support.amqp import Amqp, Channel
from tests.support.api_server import build_server
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.manual_clock import ManualClock
from tests.support.waiting import wait_for


class Cluster:
    """The member with the AMQP listener, which leads, and a follower with the same state."""

    def __init__(self, amqp: Amqp) -> None:
        api, log = amqp.api, copy.copy(amqp.api.log)
        log.propose, log.leaders_answer = api.log.propose, api.polls.on_note
        log.status = lambda: replace(api.log.status(), member=2, role="follower")
        api_context = replace(api.api_context, log=log, polls=RecentPolls(api.clock))
        self.api, self.log = api, log
        self.leader = api.server
        self.follower = build_server(api_context)

    async def call(self, method: str, request: Any, *, vhost: str = "", user: str = ADMIN) -> Any:
        """Call the follower."""
        password = ADMIN_PASSWORD if user == ADMIN else user
        connection = Connection(Access((f"127.0.0.1:{self.follower.port}",), user, password))
        try:
            return await connection.call(method, request, vhost=vhost)
        finally:
            await connection.close()

    async def report(self, after_s: float = 2) -> None:
        self.api.log.advance(after_s)
        for member in (self.leader, self.follower):
            member.services.activity.sample()
            await member.services.activity.report()

    async def connections(self) -> list[accounts_pb2.Connection]:
        found = await self.call("Accounts.ListSessions", accounts_pb2.ListSessionsRequest(with_channels=True))
        return [each.connection for each in found.sessions if each.connection.session == each.id]

    async def rates(self, vhost: str = "") -> tuple[float, float]:
        request = exchanges_pb2.GetExchangeRequest(name="events", with_rates=True)
        rates = (await self.call("Exchanges.GetExchange", request, vhost=vhost)).exchange.rates
        return rates.routed, rates.unroutable


@pytest.fixture
async def cluster(amqp: Amqp) -> AsyncIterator[Cluster]:
    started = Cluster(amqp)
    await started.follower.start()
    yield started
    await started.follower.drain(0.0)


async def publish(channel: Channel, *keys: str, **arguments: Any) -> None:
    """Publish to the exchange `events`, which routes the key `order` to a queue with these arguments."""
    await channel.call("exchange.declare", exchange="events", exchange_type="direct", durable=True)
    await channel.call("queue.declare", queue="orders", durable=True, arguments=arguments)
    await channel.call("queue.bind", queue="orders", exchange="events", routing_key="order")
    await channel.call("confirm.select")
    for key in keys:
        channel.publish(key, b"x", exchange="events")
    await channel.call("basic.qos")  # It waits for the publishes.


async def test_connections_are_listed_although_a_channel_asks_for_endless_slots(
    amqp: Amqp, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await (await amqp.channel()).call("queue.declare", queue="amq.sybline.slots", arguments={"slots": 2**40})
    monkeypatch.setattr(activity, "_TICK_S", 0.005)
    amqp.api.log.advance(5)
    await wait_for(lambda: amqp.api.polls.activity._values, what="the periodic report")
    assert (await cluster.connections())[0].channels[0].shared_prefetch == 2**32 - 1


async def test_channels_at_another_member_are_listed_after_its_next_report(
    amqp: Amqp, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    connection = await amqp.connect()
    await (await connection.channel(9)).call("tx.select")
    limited = await connection.channel(2)
    await limited.call("confirm.select")
    await limited.call("basic.qos", prefetch_count=5)
    await limited.call("basic.qos", prefetch_count=8, global_=True)
    assert not (await cluster.connections())[0].HasField("channel_count")

    monkeypatch.setattr(activity, "_TICK_S", 0.005)
    amqp.api.log.advance(5)
    await wait_for(lambda: amqp.api.polls.activity._values, what="the periodic report")
    assert list((await cluster.connections())[0].channels) == [
        accounts_pb2.Channel(number=2, prefetch=5, shared_prefetch=8, mode=accounts_pb2.CHANNEL_MODE_CONFIRM),
        accounts_pb2.Channel(number=9, mode=accounts_pb2.CHANNEL_MODE_TRANSACTION),
    ]


async def test_connection_listing_counts_all_channels_but_lists_only_the_first_100(
    amqp: Amqp, cluster: Cluster
) -> None:
    for _ in range(6):  # Together they need more than one note.
        connection = await amqp.connect()
        for _ in range(101):
            await connection.channel()
    await cluster.report()
    found = [(each.channel_count, len(each.channels), each.channels[-1].number) for each in await cluster.connections()]
    assert found == [(101, 100, 100)] * 6


async def test_exchange_rates_are_summed_over_members_and_fall_to_zero_when_idle(amqp: Amqp, cluster: Cluster) -> None:
    await publish(await amqp.channel(), *["order"] * 7, "typo")
    await cluster.call(
        "Messaging.PublishMessage", messaging_pb2.PublishMessageRequest(exchange="events", routing_key="order")
    )
    await cluster.report()
    assert await cluster.rates() == (4, 0.5)
    await cluster.report()
    assert await cluster.rates() == (0, 0)


async def test_message_rejected_by_a_full_queue_counts_as_routed_in_exchange_rates(
    amqp: Amqp, cluster: Cluster
) -> None:
    await publish(await amqp.channel(), *["order"] * 7, **{"x-max-length": 2, "x-overflow": "reject-publish"})
    await cluster.report()
    assert await cluster.rates() == (3.5, 0)


async def test_exchanges_of_one_name_in_two_virtual_hosts_have_their_own_rates(amqp: Amqp, cluster: Cluster) -> None:
    await cluster.call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="eu"))
    await publish(await amqp.channel(), "order", "order")
    await publish(await amqp.channel(virtual_host="eu"), "typo")
    await cluster.report()
    assert (await cluster.rates(), await cluster.rates("eu")) == ((1, 0), (0, 0.5))


async def test_rates_are_omitted_if_the_response_to_their_query_is_empty(amqp: Amqp, cluster: Cluster) -> None:
    await publish(await amqp.channel(), "order")
    cluster.log.leaders_answer = lambda _: b""
    await cluster.report()
    found = await cluster.call("Exchanges.ListExchanges", exchanges_pb2.ListExchangesRequest(with_rates=True))
    assert [(each.name, each.HasField("rates")) for each in found.exchanges] == [("events", False)]


async def test_last_backup_record_survives_a_rolling_restart(cluster: Cluster) -> None:
    assert not (await cluster.call("MemberStatus", admin_pb2.MemberStatusRequest())).HasField("last_backup")
    for backup in ("b", "a"):
        await cluster.call("RecordBackup", admin_pb2.RecordBackupRequest(id=backup))
    for member in (cluster.follower, cluster.leader):
        member.services.api_context.polls.activity.backup = activity_reports.Backup()
        await cluster.report(after_s=30)
    cluster.follower.services.api_context.polls.activity.backup = activity_reports.Backup()
    await cluster.report(after_s=30)
    found = (await cluster.call("MemberStatus", admin_pb2.MemberStatusRequest())).last_backup
    assert (found.id, round(found.age_ms / 1000)) == ("a", 90)


@pytest.mark.parametrize("backup", ["", "x" * 101, "a\nb"])
async def test_a_malformed_backup_id_is_rejected(cluster: Cluster, backup: str) -> None:
    with pytest.raises(BrokerError, match="id must have 1 to 100 printable characters"):
        await cluster.call("RecordBackup", admin_pb2.RecordBackupRequest(id=backup))


def test_leader_drops_stale_and_excess_activity_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(activity_reports, "_REPORTED_BYTES_MAX", 3_000)
    clock, keys = ManualClock(), [b"a", b"b", b"c"]
    leader = ReportedActivity(clock)
    for note in encode_report_notes((key, 1, key * 1_000) for key in keys):
        leader.on_note(note)
    assert decode_query_response(leader.on_note(encode_query_note(keys))) == [[], [b"b" * 1_000], [b"c" * 1_000]]
    clock.now_s += 15
    assert decode_query_response(leader.on_note(encode_query_note(keys))) == [[], [], []]


@pytest.mark.parametrize("note", [b"R", b"Q\x01", b"B\x92\x01\xa1\xff", b"R\x91\x90"])
def test_malformed_activity_report_does_not_crash_the_leader(note: bytes) -> None:
    assert RecentPolls(ManualClock()).on_note(note) == b""
