"""The rules of docs/policies.md."""

import asyncio
import json

import pytest

from sybline.state_machine.commands import DeclareExchange, DeleteExchange, DeletePolicy, Tick
from sybline.state_machine.reads.vhost import VhostReads
from tests.support.python_client import connect
from tests.support.refusals import refused
from tests.support.replicas import frame
from tests.support.tenants import call, confirming, drain, publish, put_policy
from tests.unit.broker.amqp.steps import pass_time, renew


async def show(amqp, name="q"):
    async with amqp.api.client() as client:
        return (await call(client, "", "GetQueue", name=name)).queue


async def test_policy_applies_to_existing_and_future_matching_queues(amqp):
    channel = await confirming(amqp, "jobs.old", "other")
    put_policy(amqp.api, {"max-length": 1}, r"^jobs\.")
    await channel.call("queue.declare", queue="jobs.new")
    for queue, kept in (("jobs.old", [b"2"]), ("jobs.new", [b"2"]), ("other", [b"1", b"2"])):
        await publish(channel, queue, b"1", b"2")
        assert await drain(channel, queue) == kept


async def test_redeclaration_is_compared_with_declared_options_not_policy_values(amqp):
    channel = await confirming(amqp, "q")
    async with amqp.api.client() as client:
        await call(client, "", "DeclareQueue", name="native", options={"max_messages": 5})
        put_policy(amqp.api, {"max-length": 1, "expires": 60_000})
        await call(client, "", "DeclareQueue", name="native", options={"max_messages": 5})
    await channel.call("queue.declare", queue="q", durable=True)


async def test_a_queue_returns_to_its_own_options_when_its_policy_is_deleted(amqp):
    channel = await confirming(amqp, "q")
    put_policy(amqp.api, {"max-length": 1})
    amqp.api.log.apply(DeletePolicy(amqp.api.admin, "p"))
    await publish(channel, "q", b"1", b"2")
    assert await drain(channel, "q") == [b"1", b"2"]


async def test_only_the_policy_with_the_highest_priority_applies(amqp):
    await confirming(amqp, "q")
    put_policy(amqp.api, {"max-length": 1}, name="low")
    put_policy(amqp.api, {"message-ttl": 60_000}, name="high", priority=1)
    shown = await show(amqp)
    assert (shown.policy, dict(shown.option_sources)) == ("high", {"message_ttl_ms": "policy"})


async def test_lowest_limit_wins_among_queue_arguments_and_policy_and_operator_policy(amqp):
    channel = await confirming(amqp)
    await channel.call("queue.declare", queue="q", arguments={"x-max-length": 1, "x-message-ttl": 9_000})
    put_policy(amqp.api, {"max-length": 2, "message-ttl": 8_000, "expires": 60_000})
    put_policy(amqp.api, {"max-length": 3, "message-ttl": 8_500, "expires": 50_000}, is_operator=True)
    shown = await show(amqp)
    effective = shown.effective_options
    assert (effective.max_messages, effective.message_ttl_ms, effective.expires_ms) == (1, 8_000, 50_000)
    assert dict(shown.option_sources) == {"message_ttl_ms": "policy", "expires_ms": "operator policy"}
    assert shown.options.message_ttl_ms == 9_000


@pytest.mark.parametrize(
    ("arguments", "target"), [({}, "of-policy"), ({"x-dead-letter-exchange": "amq.fanout"}, "own")]
)
async def test_queue_dead_letter_exchange_overrides_the_policy(amqp, arguments, target):
    channel = await confirming(amqp, "own", "of-policy")
    await channel.call("queue.bind", queue="own", exchange="amq.fanout")
    await channel.call("queue.bind", queue="of-policy", exchange="amq.direct", routing_key="dead")
    await channel.call("queue.declare", queue="q", arguments=arguments)
    put_policy(
        amqp.api, {"max-length": 1, "dead-letter-exchange": "amq.direct", "dead-letter-routing-key": "dead"}, "q"
    )
    await publish(channel, "q", b"1", b"2")
    assert await drain(channel, target) == [b"1"]


async def test_full_queue_declared_without_a_type_rejects_publishes_unless_a_policy_sets_drop_head(amqp):
    async with amqp.api.client() as client:
        await call(client, "", "DeclareQueue", name="q")
        put_policy(amqp.api, {"max-length": 1})
        await call(client, "", "PublishMessage", routing_key="q", body=b"1")
        with refused("RESOURCE_EXHAUSTED"):
            await call(client, "", "PublishMessage", routing_key="q", body=b"2")
        put_policy(amqp.api, {"max-length": 1, "overflow": "drop-head"})
        await call(client, "", "PublishMessage", routing_key="q", body=b"3")
    assert await drain(await amqp.channel(), "q") == [b"3"]


async def test_policies_do_not_apply_to_a_built_in_dead_letter_queue(amqp):
    put_policy(amqp.api, {"message-ttl": 1_000})
    async with amqp.api.client() as client:
        await call(client, "", "DeclareQueue", name="q", dead_letters=True)
    assert [(await show(amqp, name)).policy for name in ("q", "q-dlq")] == ["p", ""]


async def test_policy_with_a_quorum_only_key_does_not_match_a_classic_queue(amqp):
    channel = await confirming(amqp, "classic")
    await channel.call("queue.declare", queue="quorum", durable=True, arguments={"x-queue-type": "quorum"})
    put_policy(amqp.api, {"delivery-limit": 2})
    assert [(await show(amqp, name)).effective_options.max_attempts for name in ("classic", "quorum")] == [0, 3]


@pytest.mark.parametrize("exchange", ["x", "amq.direct"])
async def test_policy_sets_an_alternate_exchange(amqp, exchange):
    channel = await confirming(amqp, "rest")
    await channel.call("exchange.declare", exchange="x")
    await channel.call("queue.bind", queue="rest", exchange="amq.fanout")
    await publish(channel, "k", b"before", exchange=exchange)
    put_policy(amqp.api, {"alternate-exchange": "amq.fanout"}, apply_to="exchanges")
    await publish(channel, "k", b"after", exchange=exchange)
    assert await drain(channel, "rest") == [b"after"]


async def test_consumer_timeout_policy_closes_channel_with_unacked_delivery(amqp, monkeypatch):
    monkeypatch.setattr("sybline.amqp.connection._TICK_S_MAX", 0.01)
    channel = await confirming(amqp, "q")
    put_policy(amqp.api, {"consumer-timeout": 1})
    await publish(channel, "q")
    await channel.call("basic.get", queue="q")
    closing = asyncio.create_task(channel.receive())
    while not closing.done():  # A message ages from the first tick after its delivery.
        await pass_time(amqp, 0.01)
        await asyncio.wait([closing], timeout=0.01)
    assert "timed out after 0.001 s" in closing.result()["reply_text"]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"definition": {"federation-upstream-set": "all"}}, "the key 'federation-upstream-set' is not supported"),
        ({"definition": {"max-length": -1}}, "invalid key 'max-length': it must be an integer from 0"),
        ({"definition": {"overflow": "reject-publish-dlx"}}, "invalid key 'overflow'"),
        ({"definition": {"dead-letter-exchange": "a/b"}}, "must not contain '/'"),
        ({"definition": {}}, "at least one key"),
        ({"definition": {"alternate-exchange": "x"}, "operator": True}, "an operator policy supports message-ttl"),
        ({"definition": {"queue-mode": "lazy"}, "operator": True}, "'queue-mode' is not supported"),
        ({"pattern": r"(a)\1"}, "the pattern is not a valid regular expression: the escape"),
        ({"apply_to": "topics"}, "apply-to must be one of all, queues"),
    ],
)
async def test_an_invalid_policy_is_rejected_with_the_cause(amqp, fields, text):
    policy = {"name": "p", **fields, "definition": json.dumps(fields.get("definition", {"max-length": 1}))}
    async with amqp.api.client() as client:
        with refused("INVALID_ARGUMENT") as caught:
            await call(client, "", "PutPolicy", policy=policy)
        assert text in caught.value.details()
        assert not (await call(client, "", "ListPolicies")).policies


async def test_setting_a_policy_needs_create_and_delete_permission_on_all_queues(amqp):
    policy = {"name": "p", "definition": '{"max-length": 1}'}
    await amqp.api.add_user("ann")
    async with amqp.api.client() as admin, amqp.api.client("ann") as client:
        for allowed in ("ann.*", "*"):
            with refused("PERMISSION_DENIED"):
                await call(client, "", "PutPolicy", policy=policy)
            rights = [{"action": action, "allow": [allowed]} for action in ("CreateQueue", "DeleteQueue")]
            await call(admin, "", "PutRole", name="own", rights=rights)
            await call(admin, "", "AssignRole", username="ann", role="own")
        await call(client, "", "PutPolicy", policy=policy)
        with refused("PERMISSION_DENIED"):
            await call(client, "", "PutPolicy", policy=policy | {"operator": True})


async def test_expires_policy_does_not_delete_a_queue_with_an_active_consumer(amqp):
    channel, consuming = await confirming(amqp, "q"), await amqp.channel()
    await consuming.call("basic.consume", queue="q", no_ack=True)
    put_policy(amqp.api, {"expires": 1_000})
    await pass_time(amqp, 60)
    renew(amqp)
    amqp.api.log.apply(Tick())
    await publish(channel, "q")
    assert (await consuming.receive()).name == "basic.deliver"


async def test_listing_exchanges_yields_to_the_event_loop_between_expensive_policy_matches(amqp, monkeypatch):
    log, admin, match = amqp.api.log, amqp.api.admin, VhostReads.exchange_policy
    for number in range(20):
        put_policy(amqp.api, {"alternate-exchange": "x"}, "a.{250}c", name=str(number))
    for name in "ab":
        log.apply(DeclareExchange(admin, name * 250, "direct"))

    def delete_the_second_in_the_next_turn(vhost, name):
        asyncio.get_running_loop().call_soon(log.apply, DeleteExchange(admin, "b" * 250))
        return match(vhost, name)

    monkeypatch.setattr(VhostReads, "exchange_policy", delete_the_second_in_the_next_turn)
    async with amqp.api.client() as client:
        assert [each.name for each in (await call(client, "", "ListExchanges")).exchanges] == ["a" * 250]


@pytest.mark.parametrize(("key", "reason"), [("ha-mode", "UNROUTABLE"), ("alternate-exchange", "ROUTE_TOO_COMPLEX")])
async def test_matching_alternate_exchange_policies_counts_toward_the_routing_cost_limit(amqp, key, reason):
    for number in range(20):
        put_policy(amqp.api, {key: "all"}, "a.{250}c", name=str(number))
    amqp.api.log.apply(DeclareExchange(amqp.api.admin, "a" * 250, "direct"))
    reply = amqp.api.log.apply(frame(amqp.api.admin, ("k", b"1"), exchanges=("a" * 250,)))
    assert reply.keys[0].refused.reason.name == reason


async def test_alternate_exchange_policy_is_ignored_if_a_higher_priority_policy_matches(amqp):
    channel = await confirming(amqp, "rest")
    await channel.call("queue.bind", queue="rest", exchange="amq.fanout")
    put_policy(amqp.api, {"alternate-exchange": "amq.fanout"})
    put_policy(amqp.api, {"ha-mode": "all"}, "direct", name="high", priority=1)
    for exchange in ("amq.direct", "amq.topic"):
        await publish(channel, "k", exchange.encode(), exchange=exchange)
    assert await drain(channel, "rest") == [b"amq.topic"]


@pytest.mark.parametrize(
    ("options", "definition", "expected"),
    [
        ({}, {"max-length": 1_000_000, "overflow": "drop-head"}, (1_000_000, "drop_oldest")),
        ({}, {"max-length-bytes": 10**9, "overflow": "drop-head"}, (2**32 - 1, "drop_oldest")),
        ({}, {"max-length-bytes": 10**9}, (100_000, "")),
        ({}, {"overflow": "drop-head"}, (100_000, "")),
        ({"max_messages": 100_000}, {"max-length": 1_000_000}, (100_000, "")),
        ({"max_messages": 10, "overflow": "reject"}, {"overflow": "drop-head"}, (10, "")),
    ],
)
async def test_policy_overrides_default_queue_options_but_not_explicitly_set_options(
    amqp, options, definition, expected
):
    async with amqp.api.client() as client:
        await call(client, "", "DeclareQueue", name="q", options=options)
        await call(client, "", "DeclareQueue", name="changed")
        await call(client, "", "ConfigureQueue", name="changed", options=options | {"retry_factor": 2})
    put_policy(amqp.api, definition)
    for name in ("q", "changed"):
        effective = (await show(amqp, name)).effective_options
        assert (effective.max_messages, effective.overflow) == expected


async def test_explicitly_redeclared_overflow_reject_overrides_a_drop_head_policy(amqp):
    put_policy(amqp.api, {"max-length": 1, "overflow": "drop-head"})
    async with amqp.api.client() as client:
        await call(client, "", "DeclareQueue", name="q")
        await call(client, "", "DeclareQueue", name="q", options={"overflow": "reject"})
        await call(client, "", "PublishMessage", routing_key="q", body=b"1")
        with refused("RESOURCE_EXHAUSTED"):
            await call(client, "", "PublishMessage", routing_key="q", body=b"2")


async def test_policy_overrides_python_client_defaults_but_not_explicit_updates(amqp):
    put_policy(amqp.api, {"max-length": 900, "delivery-limit": 9})
    async with connect(amqp.api) as broker:
        await broker.create_queue("q", dead_letters=True, defaults={"max_messages": 5})
        await broker.update_queue("q", max_bytes=1_000)
        info = await broker.queue_info("q")
        assert (info.max_messages, info.max_attempts) == (900, 10)
        await broker.update_queue("q", max_messages=5)
        assert (await broker.queue_info("q")).max_messages == 5


async def test_changing_the_queue_type_keeps_messages_and_allows_redeclaring_with_old_or_new_arguments(amqp):
    channel = await confirming(amqp, "q")
    await publish(channel, "q", b"1")
    put_policy(amqp.api, {"max-length": 5}, apply_to="quorum_queues")
    async with amqp.api.client() as client:
        await call(client, "", "DefineQueue", name="q", definition={"type": "quorum"}, replace=True)
    assert (await show(amqp)).policy == "p"
    for arguments in ({}, {"x-queue-type": "quorum"}):
        await channel.call("queue.declare", queue="q", durable=True, arguments=arguments)
    assert await drain(channel, "q") == [b"1"]


DROP, REJECT = {"x-max-length": 5, "x-overflow": "drop-head"}, {"overflow": "reject-publish"}


@pytest.mark.parametrize(
    ("queue_type", "name", "option", "arguments", "policy", "expected"),
    [
        ("quorum", "max_messages", 7, {"x-max-length": 5}, {"max-length": 9}, 7),
        ("quorum", "max_messages", 7, {"x-max-length": 5}, {"max-length": 6}, 6),
        ("quorum", "overflow", "reject", DROP, REJECT, "reject"),
        ("classic", "overflow", None, DROP, REJECT, "drop_oldest"),
        ("quorum", "overflow", None, DROP, REJECT, "skip"),
        ("classic", "overflow", "drop_oldest", {"x-max-length": 5}, REJECT, "skip"),
        ("quorum", "dead_letter_exchange", "a", {"x-dead-letter-exchange": "b"}, {"dead-letter-exchange": "c"}, "a"),
        ("quorum", "dead_letter_exchange", None, {"x-dead-letter-exchange": "b"}, {"dead-letter-exchange": "c"}, "b"),
        ("stream", "retention_ms", 2_000, {"x-max-age": "1s"}, {"max-age": "3s"}, 3_000),
    ],
)
async def test_precedence_of_queue_options_x_arguments_and_policies_depends_on_the_option_and_queue_type(
    amqp, queue_type, name, option, arguments, policy, expected
):
    put_policy(amqp.api, policy, "^q$")
    async with connect(amqp.api) as broker:
        await broker.create_queue("q", queue_type=queue_type, arguments=arguments, **{name: option})
    assert (getattr((await show(amqp)).effective_options, name) or "reject") == expected
