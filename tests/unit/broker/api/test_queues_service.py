"""sybline.v1.Queues: queues and their messages as administrators see and change them."""

from collections.abc import Callable
from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline.state_machine.commands import ChooseSettings
from sybline.v1 import mq_pb2
from sybline.v1 import queues_pb2 as pb
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.filter_model import call_as
from tests.support.refusals import refused

Call = Callable[..., Any]


@pytest.fixture
def call(client: Client) -> Call:
    """Call a method as the administrator: `call("GetQueue", name="q")`."""
    return lambda method, **fields: call_as(client, method, **fields)


async def fail_all(client: Client, queue: str) -> None:
    """Fetch and nack all messages."""
    fetched = await client.call("GetMessages", mq_pb2.RequestMessageData(queueName=queue, amount=100))
    ids = [message.id for message in fetched.messages]
    await client.call("BatchNack", mq_pb2.BatchNackUpdate(queueName=queue, ids=ids))


# --- queues ---
async def test_get_queue_returns_limits_routing_keys_and_message_statistics(client: Client, call: Call) -> None:
    limits = pb.QueueLimits(messages=7, bytes=900, deliveries=2)
    created = await call("CreateQueue", name="q", routing_keys=["b", "a"], limits=limits, dead_letters=True)
    assert created.queue.limits == limits
    for body in (b"one", b"three"):
        await client.publish("a", body)
    await client.call("GetMessages", mq_pb2.RequestMessageData(queueName="q", amount=1))
    queue = (await call("GetQueue", name="q")).queue
    assert (list(queue.routing_keys), queue.dead_letter_queue) == (["a", "b"], "q-dlq")
    assert (queue.counts.ready, queue.counts.leased, queue.counts.bytes, queue.counts.consumers) == (1, 1, 8, 1)
    assert queue.counts.oldest_ms > 0
    assert (queue.totals.published, queue.totals.delivered) == (2, 1)
    letters = (await call("GetQueue", name="q-dlq")).queue
    assert letters.dead_letters_of == "q"
    assert not letters.limits.HasField("deliveries")


async def test_queue_keeps_the_default_limits_from_its_creation_time(api: Api, call: Call) -> None:
    def choose(**values: int) -> None:
        api.log.apply(ChooseSettings(api.admin, tuple((f"queues.{name}", str(n)) for name, n in values.items()), ()))

    choose(messages=70, bytes=900, deliveries=3)
    usual = pb.QueueLimits(messages=70, bytes=900, deliveries=3)
    assert (await call("CreateQueue", name="usual")).queue.limits == usual
    own = pb.QueueLimits(deliveries=1)
    assert (await call("CreateQueue", name="own", limits=own)).queue.limits == pb.QueueLimits(messages=70, deliveries=1)
    choose(messages=80, bytes=1_000, deliveries=4)
    assert (await call("CreateQueue", name="usual")).queue.limits == usual, "a program creates it at each start"
    assert (await call("CreateQueue", name="own", limits=own)).queue.limits.messages == 70


async def test_queues_are_paginated_by_name(call: Call) -> None:
    for name in ("b", "aa", "c", "ab", "a"):
        await call("CreateQueue", name=name)
    first = await call("ListQueues", page_size=2)
    second = await call("ListQueues", page_size=2, page_token=first.next_page_token)
    third = await call("ListQueues", page_size=2, page_token=second.next_page_token)
    assert [[queue.name for queue in page.queues] for page in (first, second, third)] == [
        ["a", "aa"],
        ["ab", "b"],
        ["c"],
    ]
    assert (first.total, third.next_page_token) == (5, "")
    some = await call("ListQueues", prefix="a")
    assert ([queue.name for queue in some.queues], some.total) == (["a", "aa", "ab"], 3)
    with refused("INVALID_ARGUMENT", "page_size 1001 exceeds the limit of 1000"):
        await call("ListQueues", page_size=1_001)


async def test_a_consumer_sees_only_the_queues_that_it_may_use(api: Api, call: Call) -> None:
    for name in ("orders", "returns"):
        await call("CreateQueue", name=name)
    document = '{"role": "clerk", "actions": {"GetMessages": "allow:orders"}}'
    async with api.client() as root:
        await root.call("CreateRole", mq_pb2.CreateRoleRequest(role=document))
    await api.add_user("ann", "clerk")
    async with api.client("ann") as ann:
        listed = await call_as(ann, "ListQueues")
        assert ([queue.name for queue in listed.queues], listed.total) == (["orders"], 1)
        for hidden in ("returns", "unknown"):
            with refused("PERMISSION_DENIED", f"'{hidden}'"):
                await call_as(ann, "GetQueue", name=hidden)


async def test_redeclaring_with_the_original_limits_succeeds_after_update_queue(client: Client, call: Call) -> None:
    await client.create_queue("q", size=1, retry_limit=3)
    await client.publish("q", b"one")
    updated = await call("UpdateQueue", name="q", limits=pb.QueueLimits(messages=2))
    assert (updated.queue.limits.messages, updated.queue.limits.HasField("deliveries")) == (2, False)
    await client.publish("q", b"two")
    await client.create_queue("q", size=1, retry_limit=3)
    with refused("NOT_FOUND", "queue does not exist: 'other'"):
        await call("UpdateQueue", name="other", limits=pb.QueueLimits(messages=2))


async def test_max_attempts_of_zero_is_rejected(call: Call) -> None:
    with refused("INVALID_ARGUMENT", "deliveries must be more than zero"):
        await call("CreateQueue", name="q", limits=pb.QueueLimits(deliveries=0))


async def test_bindings_are_added_and_removed(client: Client, call: Call) -> None:
    await call("CreateQueue", name="q")
    await call("BindQueue", name="q", routing_key="k")
    await client.publish("k", b"one")
    await call("UnbindQueue", name="q", routing_key="q")
    with refused("FAILED_PRECONDITION", "at least one routing key"):
        await call("UnbindQueue", name="q", routing_key="k")
    await call("DeleteQueue", name="q")
    assert (await call("ListQueues")).total == 0


async def test_access_list_restricts_a_queue_and_rejects_unknown_names(api: Api, call: Call) -> None:
    await api.add_user("ann", "PRODUCER")
    await api.add_user("bob", "PRODUCER")
    await call("CreateQueue", name="q")
    await call("SetQueueAccess", name="q", access=pb.QueueAccess(producers=["ann"], consumers=["role:CONSUMER"]))
    access = (await call("GetQueue", name="q")).queue.access
    assert (list(access.producers), list(access.consumers)) == (["ann"], ["role:CONSUMER"])
    async with api.client("ann") as ann, api.client("bob") as bob:
        await ann.publish("q", b"one")
        with refused("PERMISSION_DENIED"):
            await bob.publish("q", b"two")
    for entry, text in (("anm", "no user has the name 'anm'"), ("role:X", "there is no 'role:X'")):
        with refused("INVALID_ARGUMENT", text):
            await call("SetQueueAccess", name="q", access=pb.QueueAccess(producers=[entry]))
    with refused("INVALID_ARGUMENT", "access is required"):
        await call("SetQueueAccess", name="q")
    with refused("INVALID_ARGUMENT", "limits is required"):
        await call("UpdateQueue", name="q")


# --- messages ---
async def test_peek_shows_message_states_without_leasing(client: Client, call: Call) -> None:
    await call("CreateQueue", name="q")
    for number in range(5):
        await client.publish("q", b"body %d" % number)
    await client.call("GetMessages", mq_pb2.RequestMessageData(queueName="q", amount=1))
    first = await call("PeekMessages", name="q", page_size=3, body_bytes_max=4)
    assert [(each.state, each.body, each.size) for each in first.messages] == [
        (pb.MESSAGE_STATE_LEASED, b"body", 6),
        (pb.MESSAGE_STATE_READY, b"body", 6),
        (pb.MESSAGE_STATE_READY, b"body", 6),
    ]
    holder = first.messages[0].session
    assert [each.session for each in first.messages] == [holder, "", ""]
    held = (await call("PeekMessages", name="q", session=holder)).messages
    assert [each.body for each in held] == [b"body 0"]
    with refused("INVALID_ARGUMENT", "session must be a session id from ListSessions"):
        await call("PeekMessages", name="q", session="x")
    rest = await call("PeekMessages", name="q", after=first.next)
    assert ([each.body for each in rest.messages], rest.next) == ([b"body 3", b"body 4"], 0)
    assert (await call("GetQueue", name="q")).queue.counts.ready == 4


async def test_peek_of_large_bodies_returns_smaller_pages(client: Client, call: Call) -> None:
    await call("CreateQueue", name="q")
    for letter in b"abc":
        await client.publish("q", bytes([letter]) * 900_000)
    seen, after = [], 0
    while True:
        page = await call("PeekMessages", name="q", after=after)
        seen += [each.body[:1] for each in page.messages]
        after = page.next
        if not after:
            break
        assert len(page.messages) == 2
    assert seen == [b"a", b"b", b"c"]


async def test_dead_letters_show_their_reason_and_are_redriven_by_id_by_reason_or_all(
    client: Client, call: Call
) -> None:
    await call("CreateQueue", name="q", limits=pb.QueueLimits(deliveries=1), dead_letters=True)
    for number in range(6):
        await client.publish("q", b"%d" % number)
    await fail_all(client, "q")
    letters = (await call("PeekMessages", name="q-dlq")).messages
    assert [(each.dead_letter.queue, each.dead_letter.reason) for each in letters] == [("q", "delivery_limit")] * 6
    assert (await call("RedriveMessages", name="q-dlq", ids=[letters[3].id, letters[1].id])).moved == 2
    assert (await call("RedriveMessages", name="q-dlq", reason="discarded")).moved == 0
    assert (await call("RedriveMessages", name="q-dlq", reason="delivery_limit", count=1)).moved == 1
    assert (await call("PurgeQueue", name="q-dlq", ids=[letters[2].id, letters[3].id])).purged == 1
    assert (await call("RedriveMessages", name="q-dlq")).moved == 2
    bodies = [each.body for each in (await call("PeekMessages", name="q")).messages]
    assert bodies == [b"1", b"3", b"0", b"4", b"5"]
    with refused("FAILED_PRECONDITION", "'q' is not a dead-letter queue"):
        await call("RedriveMessages", name="q")


async def test_purge_keeps_unacked_messages_by_default(client: Client, call: Call) -> None:
    await call("CreateQueue", name="q")
    for _ in range(3):
        await client.publish("q", b"body")
    await client.call("GetMessages", mq_pb2.RequestMessageData(queueName="q", amount=1))
    with refused("INVALID_ARGUMENT", "ids, or set all"):
        await call("PurgeQueue", name="q", ids=[])
    with refused("INVALID_ARGUMENT", "ids, or set all"):
        await call("PurgeQueue", name="q", ids=[1], all=True)
    assert (await call("PurgeQueue", name="q", all=True)).purged == 2
    assert (await call("PurgeQueue", name="q", all=True, leased=True)).purged == 1


@pytest.mark.parametrize(
    ("method", "fields", "action"),
    [
        ("DeclareQueue", {}, "CreateQueue"),
        ("ConfigureQueue", {"options": pb.QueueOptions(retry_factor=3)}, "CreateQueue"),
        ("ConfigureGroups", {"groups": [{"group": "a", "options": {"paused": True}}]}, "CreateQueue"),
        ("CreateQueue", {}, "CreateQueue"),
        ("UpdateQueue", {"limits": pb.QueueLimits()}, "CreateQueue"),
        ("DeleteQueue", {}, "DeleteQueue"),
        ("BindQueue", {"routing_key": "k"}, "AddRoutingKey"),
        ("UnbindQueue", {"routing_key": "k"}, "DeleteRoutingKey"),
        ("SetQueueAccess", {"access": pb.QueueAccess()}, "ManageQueueAccess"),
        ("PurgeQueue", {"all": True}, "PurgeQueue"),
        ("PeekMessages", {}, "PeekQueue"),
        ("RedriveMessages", {}, "RedriveQueue"),
        ("FindMessages", {}, "PeekQueue"),
        ("CountMessages", {}, "PeekQueue"),
        ("ListGroups", {}, "PeekQueue"),
        ("FindJobRuns", {}, "PeekQueue"),
        ("ForgetSchedule", {"schedule": "s"}, "CreateQueue"),
        ("RunSchedule", {"schedule": "s"}, "CreateQueue"),
        ("RunSchedule", {"schedule": "s", "due_at_ms": 1}, "CreateQueue"),
        ("CancelByKey", {"unique_key": "k"}, "PurgeQueue"),
        ("FreeKey", {"unique_key": "k"}, "PurgeQueue"),
        ("RescheduleMessages", {"ids": [1], "delay_ms": 1}, "PurgeQueue"),
        ("RunMatching", {"all": True}, "PeekQueue"),
        ("PurgeMatching", {"filter": pb.MessageFilter(group="a")}, "PeekQueue"),
        ("CancelMatching", {"filter": pb.MessageFilter(group="a")}, "PeekQueue"),
        ("RedriveMatching", {"filter": pb.MessageFilter(group="a")}, "RedriveQueue"),
    ],
)
async def test_every_denial_names_the_missing_permission(
    api: Api, method: str, fields: dict[str, str], action: str
) -> None:
    await api.add_user("ann", "CONSUMER")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED", action):
            await call_as(ann, method, name="q", **fields)


async def test_freeing_the_key_of_an_unacked_job_needs_the_permission_to_ack(api: Api) -> None:
    await api.add_user("ann", "PRODUCER")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED", "BatchAck"):
            await call_as(ann, "FreeKey", name="q", unique_key="k", unacked_only=True)


async def test_audit_log_names_the_length_limit_only_max_messages(client: Client, call: Call) -> None:
    with capture_logs() as lines:
        await client.create_queue("q", size=7)
        await call("ConfigureQueue", name="q", options={"max_messages": 8})
    audited = [(each["max_messages"], "size" in each) for each in lines if each["event"] == "administered"]
    assert audited == [(7, False), (8, False)]
