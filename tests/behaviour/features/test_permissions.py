"""The rules of docs/permissions.md for expressions and tags."""

import asyncio
from unittest import mock

import pytest

import sybline
from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import machine
from sybline.state_machine.replies import Done, Enqueued, Reason
from tests.support.refusals import refused
from tests.support.replicas import Replicas, batch, frame, reason_of
from tests.support.tenants import call, confirming, publish
from tests.support.waiting import HANG_S

BINDING = {"exchange": "events", "routing_key": "a", "queue": "jobs"}
DEFAULT = r"amq\.default"


def permit(api, configure="", write="", read=""):
    assert isinstance(api.log.apply(c.SetPermissions(api.admin, "ann", c.Expressions(configure, write, read))), Done)


@pytest.fixture
async def api(amqp):
    """The user ann, the topic exchange events, and the queue jobs, which is bound to it."""
    await amqp.api.add_user("ann")
    async with amqp.api.client() as admin:
        await call(admin, "", "DeclareQueue", name="jobs", dead_letters=True)
        await call(admin, "", "CreateExchange", name="events", kind="EXCHANGE_KIND_TOPIC")
        await call(admin, "", "Bind", **BINDING | {"routing_key": "#"})
    return amqp.api


OPERATIONS = (
    ("PublishMessage", {"routing_key": "jobs", "body": b"1"}, {"write": DEFAULT}),
    ("PublishMessage", {"exchange": "events", "routing_key": "a", "body": b"1"}, {"write": "events"}),
    ("FetchMessages", {"queue": "jobs"}, {"read": "jobs"}),
    ("PeekMessages", {"name": "jobs"}, {"read": "jobs"}),
    ("PurgeQueue", {"name": "jobs", "all": True}, {"read": "jobs"}),
    ("RedriveMessages", {"name": "jobs-dlq"}, {"read": "jobs-dlq", "write": DEFAULT}),
    ("DeclareQueue", {"name": "a"}, {"configure": "a"}),
    ("DeclareQueue", {"name": "b", "routing_keys": ["jobs"]}, {"configure": "b", "write": "b", "read": "jobs"}),
    (
        "DeclareQueue",
        {"name": "d", "options": {"dead_letter_routing_key": "jobs"}},
        {"configure": "d", "write": DEFAULT, "read": "d"},
    ),
    ("UpdateExchange", {"name": "events", "alternate": "e"}, {"configure": "events", "write": "e", "read": "events"}),
    ("Bind", BINDING, {"write": "jobs", "read": "events"}),
    ("Unbind", BINDING, {"write": "jobs", "read": "events"}),
    ("BindQueue", {"name": "jobs", "routing_key": "k"}, {"write": "jobs", "read": "k"}),
    ("DeleteExchange", {"name": "events"}, {"configure": "events"}),
    ("DeleteQueue", {"name": "jobs"}, {"configure": "jobs"}),
)


async def test_each_call_needs_exactly_the_documented_permissions(api):
    async with api.client("ann") as ann:
        for method, fields, needs in OPERATIONS:
            for side, name in needs.items():
                permit(api, **{"configure": ".*", "write": ".*", "read": ".*", side: f"^(?!{name}$)"})
                with refused("PERMISSION_DENIED"):
                    await call(ann, "", method, **fields)
            permit(api, **{side: f"^{name}$" for side, name in needs.items()})
            await call(ann, "", method, **fields)


async def test_disabled_user_loses_all_permissions_and_tags(api):
    permit(api, ".*", ".*", ".*")
    api.log.apply(c.SetUserTags(api.admin, "ann", ("administrator",)))
    api.log.apply(c.AssignRole(api.admin, "ann", "DENY"))
    async with api.client("ann") as ann:
        for method, fields, _ in (*OPERATIONS, ("ListUsers", {}, {}), ("DeletePolicy", {"name": "p"}, {})):
            with refused("PERMISSION_DENIED"):
                await call(ann, "", method, **fields)


async def test_role_allow_rules_add_to_regex_permissions_and_role_deny_rules_override_them(api):
    permit(api, ".*", ".*", "^(events|new)$")
    rights = [{"action": each, "deny": ["events/pay.*"]} for each in ("SubmitBatchedMessages", "AddRoutingKey")]
    async with api.client() as admin, api.client("ann") as ann:
        await call(admin, "", "PutRole", name="clerk", rights=[*rights, {"action": "PeekQueue", "allow": ["jobs"]}])
        await call(admin, "", "AssignRole", username="ann", role="clerk")
        await call(ann, "", "PeekMessages", name="jobs")
        await call(ann, "", "Bind", **BINDING)
        for method, fields in (
            ("PublishMessage", {"exchange": "events", "routing_key": "pay.1", "body": b"1"}),
            ("Bind", BINDING | {"routing_key": "*.1"}),
            ("DeclareQueue", {"name": "new", "options": {"dead_letter_exchange": "events"}}),
        ):
            with refused("PERMISSION_DENIED"):
                await call(ann, "", method, **fields)


async def test_topic_permission_restricts_routing_and_cc_keys_even_if_a_role_allows_publishing(amqp, api):
    api.log.apply(c.AssignRole(api.admin, "ann", "PRODUCER"))
    api.log.apply(c.SetTopicPermissions(api.admin, "ann", "events", c.TopicExpressions(r"^{username}\.", "", "/")))
    replies = [
        await publish(await confirming(amqp, user="ann"), key, exchange="events", headers={"CC": copies})
        for key, copies in (("ann.1", ["ann.2"]), ("bob.1", []), ("ann.1", ["bob.1"]))
    ]
    assert replies == ["basic.ack", "channel.close", "channel.close"]


@pytest.mark.parametrize(("user", "other"), [("a.b", "aXb"), ("a+b_c-d@e", "aab_c-d@e"), ("a(b", "ab")])
async def test_user_name_in_a_topic_permission_is_matched_literally(amqp, api, user, other):
    await api.add_user(user, "PRODUCER")
    api.log.apply(c.SetTopicPermissions(api.admin, user, "events", c.TopicExpressions(r"^{username}\.", "", "/")))
    channel = await confirming(amqp, user=user)
    replies = [await publish(channel, f"{name}.1", exchange="events") for name in (user, other)]
    assert replies == ["basic.ack", "channel.close"]


async def test_an_impersonator_publishes_as_another_user_until_it_loses_the_tag(amqp, api):
    permit(api, write=".*")
    channel = await confirming(amqp, user="ann")
    for tags, reply in ((("impersonator",), "basic.ack"), (("administrator",), "channel.close")):
        api.log.apply(c.SetUserTags(api.admin, "ann", tags))
        assert await publish(channel, "jobs", user_id="bob") == reply


async def test_direct_reply_to_consumer_needs_no_read_permission(amqp, api):
    permit(api, write=DEFAULT)
    requester, responder = await confirming(amqp, user="ann"), await confirming(amqp)
    await requester.call("basic.consume", queue=limits.DIRECT_REPLY_TO, no_ack=True)
    await publish(requester, "jobs", reply_to=limits.DIRECT_REPLY_TO)
    request = await responder.call("basic.get", queue="jobs", no_ack=True)
    await publish(responder, request.properties["reply_to"], b"reply")
    assert (await requester.receive()).body == b"reply"


async def test_python_client_request_reply_works_with_narrow_regex_permissions(api):
    permit(api, write=DEFAULT, read="^jobs$")
    async with sybline.connect(api.address, username="ann", password="ann") as broker:
        service = broker.consume("jobs")
        serving = asyncio.create_task(service.run(lambda message: message.reply(b"reply")))
        assert (await broker.request("jobs", b"1", timeout=HANG_S)).body == b"reply"
        service.stop()
        await serving


def test_publish_with_regex_permissions_uses_the_enqueue_fast_path():
    replicas = Replicas()
    ann = replicas.user("ann")
    replicas.declare("jobs")
    replicas.apply(c.SetPermissions(replicas.root, "ann", c.Expressions("", DEFAULT, "")))
    with mock.patch.dict(machine._HANDLERS, {c.Enqueue: None}):
        assert isinstance(replicas.apply(batch(ann, ("jobs", b"1"))), Enqueued)


def test_expensive_topic_permission_regex_counts_toward_the_routing_cost_limit():
    replicas = Replicas()
    replicas.apply(c.SetTopicPermissions(replicas.root, "root", "amq.topic", c.TopicExpressions("a{2000}", "", "/")))
    messages = [(f"{number:0250}", b"1") for number in range(30)]
    reply = replicas.apply(frame(replicas.root, *messages, exchanges=("amq.topic",) * 30))
    assert [reply.keys[at].refused.reason for at in (0, -1)] == [Reason.FORBIDDEN, Reason.ROUTING_BUDGET_EXCEEDED]


@pytest.mark.parametrize("limit", ["USER_EXPRESSION_BYTES_MAX", "ALL_EXPRESSION_BYTES_MAX"])
def test_size_of_regex_permissions_is_limited(monkeypatch, limit):
    monkeypatch.setattr(limits, limit, 100)
    replicas = Replicas()
    assert replicas.apply(c.SetPermissions(replicas.root, "root", c.Expressions("a", "", ""))) == Done()
    assert (
        reason_of(replicas.apply(c.SetPermissions(replicas.root, "root", c.Expressions("a" * 100, "", ""))))
        is Reason.LIMIT
    )
