"""A table that has used up its share of the memory rejects new rows through every adapter, until some expire (Z-9)."""

import asyncio
from dataclasses import replace

import pytest

import sybline
from sybline import limits
from sybline.amqp_codec.sequences import PRODUCER_BYTES, SEQUENCE_HEADER, write_sequence
from sybline.config.common import EffectiveSettings
from sybline.definitions import startup
from sybline.replication.interface import PeerStatus
from sybline.state_machine import table_shares as tables
from sybline.state_machine.commands import AdoptSettings
from tests.support.python_client import connect, total
from tests.support.refusals import refused
from tests.support.table_shares import limit_table
from tests.support.tenants import confirming, publish
from tests.support.waiting import wait_for
from tests.unit.broker.rest.rest_site import serving_rest_of


@pytest.fixture
def api(amqp):
    return amqp.api


async def test_new_idempotency_key_is_rejected_and_the_python_client_retries_it(api, monkeypatch):
    limit_table(api.log, monkeypatch, tables.IDEMPOTENCY_KEYS, 1)
    async with connect(api) as broker, api.client() as client, serving_rest_of(api) as site:
        await broker.create_queue("q")
        await broker.publish("q", b"1", idempotency_key="first")
        with refused("RESOURCE_EXHAUSTED", "idempotency keys has reached the limit of 1; retry"):
            await client.publish("q", b"2", idempotency_key="second")
        key = {"syb-idempotency-key": "second"}
        answer = await site.ask("POST", "/Messaging/PublishMessage", {"routing_key": "q"}, **key)
        assert (answer.status, answer.data["reason"]) == (429, "LIMIT")
        index = api.log.machine.applied_index
        waiting = asyncio.create_task(broker.publish("q", b"2", idempotency_key="second"))
        await wait_for(lambda: api.log.machine.applied_index >= index + 2, what="a retry")
        limit_table(api.log, monkeypatch, tables.IDEMPOTENCY_KEYS, 2)
        await waiting
        assert total(api) == 2


async def test_new_timed_unique_key_gets_a_nack_or_a_retryable_error(amqp, api, monkeypatch):
    limit_table(api.log, monkeypatch, tables.TIMED_UNIQUE_KEYS, 1)
    async with connect(api) as broker:
        await broker.create_queue("q", unique_for_ms="1h")
        channel = await confirming(amqp)
        replies = [await publish(channel, "q", headers={"x-deduplication-header": key}) for key in "ab"]
        assert replies == ["basic.ack", "basic.nack"]
        with pytest.raises(sybline.PublishError, match="timed unique keys") as raised:
            await broker.publish("q", b"job", unique_key="b")
        assert raised.value.retryable


async def test_new_producer_gets_a_nack_or_waits_while_the_others_may_resend(amqp, api, monkeypatch):
    limit_table(api.log, monkeypatch, tables.PRODUCERS, 1)
    async with connect(api) as broker:
        await broker.create_queue("q")
        channel = await confirming(amqp)
        numbers = [write_sequence(each * 2 * PRODUCER_BYTES, 1) for each in "aba"]
        replies = [await publish(channel, "q", headers={SEQUENCE_HEADER: each}) for each in numbers]
        assert replies == ["basic.ack", "basic.nack", "basic.ack"]
        waiting = asyncio.create_task(broker.publish("q", b"job"))
        await wait_for(lambda: api.log.machine.count_table_rejections()["producers"] >= 2, what="a rejection")
        limit_table(api.log, monkeypatch, tables.PRODUCERS, 2)
        await waiting
        assert total(api) == 2


async def test_limits_follow_the_memory_of_the_smallest_member(api, monkeypatch):
    monkeypatch.setattr(startup, "LOOK_S", 0.01)
    spare_bytes, machine = 0, api.log.machine
    applier = startup.ConfigurationApplier(
        api.log,
        machine=lambda: machine,
        settings=EffectiveSettings(lambda: machine, lambda: api.settings),
        definitions=None,
        dispatch=api.server.dispatch,
        spare_bytes=lambda: spare_bytes,
    )
    status = api.log.status
    peer = PeerStatus(7, match_index=0, lag_entries=0, last_response_age_s=0, connected=True)
    monkeypatch.setattr(api.log, "status", lambda: replace(status(), peers=(peer,)))
    api.log.apply(AdoptSettings(((f"{tables.SPARE_BYTES_SETTING}.8", "0"),)))  # It has left the cluster.
    following = asyncio.create_task(applier.follow())
    for own_mib, peer_mib, least_mib in ((100, 300, 100), (400, 200, 200), (None, 300, 300), (None, None, None)):
        spare_bytes = own_mib and own_mib * limits.MIB
        of_peer = str(peer_mib * limits.MIB) if peer_mib else ""
        api.log.apply(AdoptSettings(((f"{tables.SPARE_BYTES_SETTING}.7", of_peer),)))
        most = tables.IDEMPOTENCY_KEYS.rows_max(least_mib and least_mib * limits.MIB)
        await wait_for(lambda most=most: machine.table_sizes()["idempotency keys"] == (0, most), what="the limit")
    monkeypatch.setattr(api.log, "status", lambda: replace(status(), role="follower", member=9))
    spare_bytes = 5
    await wait_for(lambda: machine.settings.adopted.get(f"{tables.SPARE_BYTES_SETTING}.9") == "5", what="its report")
    following.cancel()
