"""Responses have the fields that statically typed clients require, as defined by rabbitmqadmin 2."""

import math

from tests.support.amqp import serving_amqp
from tests.support.replicas import batch
from tests.unit.broker.management.management_site import Site, serving_management

CHANNEL_DETAILS = {"number": int, "peer_port": int} | dict.fromkeys(
    ("name", "connection_name", "node", "peer_host", "user"), str
)
REQUIRED = {
    "/users": {"name": str, "tags": list, "password_hash": str},
    "/nodes": {"name": str, "being_drained": bool},
    "/connections": {"protocol": str, "connected_at": int, "client_properties": dict},
    "/channels": {"messages_unconfirmed": int, "messages_unacknowledged": int},
    "/consumers": {"consumer_tag": str, "ack_required": bool, "exclusive": bool, "consumer_timeout": int},
    "/feature-flags": dict.fromkeys(("desc", "doc_url", "stability", "provided_by"), str),
}


async def test_list_endpoints_return_required_fields_and_actual_consumer_settings() -> None:
    async with serving_amqp() as amqp, serving_management(amqp.api) as site:
        site.declare("q")
        await amqp.api.add_user("ann", "CONSUMER")
        channel = await (await amqp.connect()).channel(3)
        arguments = {"x-priority": 5, "x-consumer-timeout": 90_000}
        await channel.call("basic.consume", queue="q", consumer_tag="host-7", exclusive=True, arguments=arguments)
        for path, fields in REQUIRED.items():
            item = (await site.get(path))[0]
            assert {name: type(item.get(name)) for name in fields} == fields, path

        assert (await site.get("/overview"))["object_totals"]["channels"] == 1
        (connection,), (own,) = await site.get("/connections"), await site.get("/consumers")
        assert 0 < connection["connected_at"] <= amqp.api.clock.wall_ms()
        assert (own["consumer_tag"], own["exclusive"], own["ack_required"]) == ("host-7", True, True)
        assert (own["arguments"], own["consumer_timeout"]) == (arguments, 90_000)
        assert own["channel_details"]["name"] == f"{connection['name']} (3)"

        (foreign,) = await site.get("/consumers", user="ann")
        assert foreign["consumer_tag"] == ""
        assert [name for name, value in foreign["channel_details"].items() if value] == ["node"]
        for each in (own, foreign):
            assert {name: type(value) for name, value in each["channel_details"].items()} == CHANNEL_DETAILS


async def test_limits_and_operator_policies_are_listed_as_parameters(site: Site) -> None:
    assert await site.get("/parameters") == []
    policy = {"pattern": "^a", "definition": {"max-length": 5}, "priority": 0, "apply-to": "queues"}
    await site.change("PUT", "/operator-policies/%2F/cap", policy)
    await site.change("PUT", "/vhost-limits/%2F/max-queues", {"value": 9})
    limits = {"vhost": "/", "component": "vhost-limits", "name": "limits", "value": {"max-queues": 9}}
    assert await site.get("/parameters") == [
        limits,
        {"vhost": "/", "component": "operator_policy", "name": "cap", "value": policy},
    ]
    assert await site.get("/parameters/vhost-limits/%2F") == [limits]
    assert await site.get("/parameters/shovel") == []


async def test_a_publish_to_the_empty_exchange_name_reaches_the_queue_and_counts_as_delivered(site: Site) -> None:
    site.declare("q")
    message = {"properties": {}, "routing_key": "q", "payload": "a", "payload_encoding": "string"}
    assert (await site.change("POST", "/exchanges/%2F//publish", message)).data == {"routed": True}
    await site.change("POST", "/queues/%2F/q/get", {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"})
    assert (await site.get("/queues/%2F/q"))["message_stats"]["deliver"] == 1


async def test_blocked_dead_letters_count_in_the_messages_and_messages_dlx_fields_but_not_in_messages_ready(
    site: Site,
) -> None:
    arguments = {"x-dead-letter-exchange": "missing", "x-dead-letter-strategy": "at-least-once", "x-message-ttl": 100}
    await site.change("PUT", "/queues/%2F/q", {"durable": True, "arguments": {"x-queue-type": "quorum", **arguments}})
    site.api.log.apply(batch(site.api.admin, ("q", b"a")))
    site.api.log.advance(1)
    queue = await site.get("/queues/%2F/q")
    assert (queue["messages"], queue["messages_ready"], queue["messages_dlx"]) == (1, 0, 1)


async def test_the_quorum_check_fails_once_another_member_is_down(site: Site) -> None:
    assert await site.get("/health/checks/node-is-quorum-critical") == {"status": "ok"}
    site.api.log.heard_ages_s[2] = math.inf
    assert (await site.ask("/health/checks/node-is-quorum-critical")).status == 503
