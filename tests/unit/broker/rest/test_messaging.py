"""Publishing with options and fetching with metadata, over REST."""

import asyncio
import base64
from typing import Any

import pytest

import sybline
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine.commands import AddBinding, DeclareExchange, DeclareQueue
from sybline.state_machine.declared.stored_options import QueueFeatures
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.waiting import HANG_S
from tests.unit.broker.rest.rest_site import RestAnswer, Site


async def publish(site: Site, key: str = "", **fields: Any) -> RestAnswer:
    headers = {"syb-idempotency-key": key} if key else {}
    return await site.ask("POST", "/Messaging/PublishMessage", {"routing_key": "orders", **fields}, **headers)


async def fetch(site: Site, queue: str = "orders", **headers: str) -> list[dict[str, Any]]:
    answer = await site.ask("POST", "/Messaging/FetchMessages", {"queue": queue, "max_messages": 10}, **headers)
    assert answer.status == 200, answer.text
    return list(answer.data["messages"])


def declare(site: Site, name: str, *, size: int = 100, dead_letters: bool = False, **features: Any) -> None:
    command = DeclareQueue(site.api.admin, name, "orders", size, 1, dead_letters, features=QueueFeatures(**features))
    site.api.log.apply(command)


async def test_a_message_keeps_its_options_through_a_delay_and_a_dead_lettering(site: Site) -> None:
    log = site.api.log
    declare(site, "orders", dead_letters=True)
    log.apply(DeclareExchange(site.api.admin, "events", "fanout"))
    log.apply(AddBinding(site.api.admin, "events", "", "orders"))
    options = {"routing_key": "a.b", "exchange": "events", "priority": 3, "group": "g"}
    headers = {"texts": {"trace": "1"}, "data": {}}
    assert (await publish(site, headers=headers, delay_ms=5_000, **options)).data == {
        "skipped_queues": [],
        "duplicate_in": [],
        "warnings": [],
    }
    assert await fetch(site) == []
    log.advance(5)
    [message] = await fetch(site)
    assert message.items() >= {**options, "body": "", "headers": headers, "deliveries": 1}.items()
    assert "dead_letter" not in message
    assert (await site.ask("POST", "/Messages/Nack", {"queueName": "orders", "id": message["id"]})).status == 200
    [dead] = await fetch(site, "orders-dlq")
    assert dead.items() >= options.items()
    assert [(each["queue"], each["reason"]) for each in dead["dead_letter"]["deaths"]] == [("orders", "delivery_limit")]


async def test_each_message_of_a_batch_is_fetched_with_its_body_and_id(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "a", "b", "cc")
    messages = await fetch(site)
    assert [base64.b64decode(each["body"]) for each in messages] == [b"a", b"b", b"cc"]
    acks = {"queueName": "orders", "id": [each["id"] for each in messages]}
    assert (await site.ask("POST", "/Messages/BatchAck", acks)).status == 200
    assert await site.counts("orders") == (0, 0)


async def test_rejected_publish_or_fetch_gets_an_http_error_and_publish_lists_the_full_queues_it_skipped(
    site: Site,
) -> None:
    declare(site, "orders", size=2)
    declare(site, "audit", size=1, overflow="skip", single_active_consumer=True)
    assert [(await publish(site)).data["skipped_queues"] for _ in range(2)] == [[], ["audit"]]
    for fields, status, reason in (
        ({}, 429, "QUEUE_FULL"),
        ({"priority": 256}, 400, "INVALID_ARGUMENT"),
        ({"routing_key": ""}, 400, "INVALID_ARGUMENT"),
        ({"deliver_at_ms": str(2**63)}, 400, "DELAY_TOO_LONG"),
        ({"routing_key": "nowhere"}, 404, "KEY_NOT_FOUND"),
        ({"exchange": "nowhere"}, 404, "EXCHANGE_NOT_FOUND"),
    ):
        answer = await publish(site, **fields)
        assert (answer.status, answer.data["reason"]) == (status, reason)
    for fields, status, reason in (
        ({"queue": "audit"}, 409, "FETCH_NOT_ALLOWED"),
        ({"queue": "orders", "max_messages": 33}, 400, "INVALID_ARGUMENT"),
    ):
        answer = await site.ask("POST", "/Messaging/FetchMessages", fields)
        assert (answer.status, answer.data["reason"]) == (status, reason)


async def test_idempotency_key_deduplicates_publishes_and_stays_usable_after_a_rejected_publish(site: Site) -> None:
    assert (await publish(site, "once", body="YQ==")).status == 404
    await site.create_queue("orders")
    assert [(await publish(site, "once", body="YQ==")).status for _ in range(2)] == [200, 200]
    assert (await publish(site, "once", body="YQ==", priority=1)).data["reason"] == "IDEMPOTENCY_CONFLICT"
    site.api.log.short = ResourceAlarm(2, Resource.DISK)
    assert [(await publish(site, key, body="YQ==")).status == 200 for key in ("once", "other")] == [True, False]
    assert await site.counts("orders") == (1, 0)


@pytest.mark.slow
async def test_rest_consumer_can_reply_to_a_python_client_request_using_reply_to_headers(site: Site) -> None:
    await site.create_queue("orders")

    async def respond() -> None:
        [request] = await fetch(site, **{"syb-wait-ms": "20000"})
        texts = request["headers"]["texts"]
        headers = {"texts": {"correlation-id": texts["correlation-id"]}}
        reply = {"routing_key": texts["reply-to"], "ttl_ms": texts["reply-ttl-ms"], "body": request["body"]}
        assert (await publish(site, headers=headers, **reply)).status == 200

    async with sybline.connect(site.api.address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        reply, _ = await asyncio.gather(broker.request("orders", b"echo", timeout=HANG_S), respond())
    assert reply.body == b"echo"


async def test_nack_carries_an_error_by_which_messages_are_counted_and_purged(site: Site) -> None:
    await site.create_queue("jobs")
    await site.publish("jobs", "b25l", "dHdv")
    [fetched] = (await site.ask("POST", "/Messaging/FetchMessages", {"queue": "jobs"})).data["messages"]
    nack = {"queueName": "jobs", "id": fetched["id"]}
    assert (await site.ask("POST", "/Messages/Nack", nack, **{"syb-error": "ung%C3%BCltig"})).status == 200
    wanted = {"name": "jobs", "filter": {"error": "ungültig", "states": ["ready"]}}
    counted = (await site.ask("POST", "/Queues/CountMessages", wanted)).data
    assert (counted["matched"], counted["progress"]["complete"]) == ("1", True)
    for empty in ({}, {"headers": {}}, {"error": "", "states": ["ready"]}, {"error": None, "states": ["ready"]}):
        assert (await site.ask("POST", "/Queues/PurgeMatching", {"name": "jobs", "filter": empty})).status == 400
    assert (await site.ask("POST", "/Queues/PurgeMatching", wanted)).data["purged"] == "1"
    assert await site.counts("jobs") == (1, 0)


async def test_waiting_job_is_replaced_run_now_and_cancelled(site: Site) -> None:
    await site.create_queue("jobs")
    job, named = {"routing_key": "jobs", "body": "b25l", "delay_ms": 60_000}, {"name": "jobs", "unique_key": "k"}
    assert (await site.ask("POST", "/Messaging/PublishMessage", job | {"replace": True})).status == 400
    for rule, duplicate_in in (
        ({"unique_until": "ack"}, []),
        ({"replace": True}, []),
        ({"unique_for_ms": 5}, ["jobs"]),
    ):
        response = await site.ask("POST", "/Messaging/PublishMessage", job | rule | {"unique_key": "k"})
        assert response.data["duplicate_in"] == duplicate_in
    assert (await site.ask("POST", "/Queues/RunMatching", {"name": "jobs", "all": True})).data["released"] == "1"
    assert (await site.ask("POST", "/Queues/CancelByKey", named)).data["cancelled"] == "1"
