"""SubmitMessage and SubmitBatchedMessages through the API (P-1 to P-8, Z-4, Z-5)."""

import asyncio
from typing import cast

import pytest
from msgspec import structs

from sybline import limits
from sybline.api.legacy.publish import PublishMethods
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.service.call import Call
from sybline.service.errors import CallError
from sybline.service.gate import Gate
from sybline.state_machine.commands import AssignRole, Enqueue, EnqueueRun
from sybline.v1 import admin_pb2, admin_pb2_grpc, mq_pb2, streams_pb2, streams_pb2_grpc
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.refusals import refused

BODY_MAX = limits.BODY_BYTES_DEFAULT


def published(api: Api) -> list[Enqueue]:
    """Return the publishes that were proposed."""
    return [command for command in api.log.proposed if isinstance(command, Enqueue)]


@pytest.fixture
async def queue(client: Client) -> str:
    await client.create_queue("q")
    return "q"


async def test_publish_proposes_one_raft_command_that_contains_the_body(api: Api, client: Client, queue: str) -> None:
    await client.publish(queue, b"abc")
    [command] = published(api)
    assert (command.routing_keys, command.runs, command.bodies, command.batch) == (
        ("q",),
        (EnqueueRun(0, 1, 3),),
        b"abc",
        False,
    )


async def test_batch_publish_proposes_one_raft_command_for_all_its_messages(
    api: Api, client: Client, queue: str
) -> None:
    await client.publish_batch([(queue, b"x" * 1024)] * 256)
    [command] = published(api)
    assert (command.runs, command.batch) == ((EnqueueRun(0, 256, 1024),), True)
    assert len(await client.drain(queue)) == 256


async def test_an_empty_batch_is_ok_and_writes_nothing(api: Api, client: Client) -> None:
    before = len(api.log.proposed)
    await client.publish_batch([])
    assert len(api.log.proposed) == before


async def test_largest_body_round_trips(client: Client, queue: str) -> None:
    body = b"x" * BODY_MAX
    await client.publish(queue, body)
    assert await client.drain(queue) == [body]


async def test_oversized_body_is_rejected_and_the_connection_stays_open(client: Client, queue: str) -> None:
    text = f"message of {BODY_MAX + 1} bytes exceeds the limit of {BODY_MAX} bytes"
    with refused("INVALID_ARGUMENT", text):
        await client.publish(queue, bytes(BODY_MAX + 1))
    with refused("INVALID_ARGUMENT", text + " in message 1"):
        await client.publish_batch([(queue, b"a"), (queue, bytes(BODY_MAX + 1))])
    assert await client.fetch(queue) == []


async def test_permission_is_checked_before_existence_and_denies_the_whole_batch(
    api: Api, client: Client, queue: str
) -> None:
    await api.add_user("ann", "CONSUMER")
    async with api.client("ann") as ann:
        for key in (queue, "no-such-key"):
            text = f"does not have permission to perform action SubmitMessage on '{key}'"
            with refused("PERMISSION_DENIED", text):
                await ann.publish(key, b"a")
        with refused("PERMISSION_DENIED", "SubmitBatchedMessages on 'q'"):
            await ann.publish_batch([(queue, b"a"), ("no-such-key", b"b")])
    assert published(api) == []


async def test_batch_with_too_many_body_size_changes_between_messages_is_rejected_before_replication(
    api: Api, client: Client, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PUBLISHED_RUNS_MAX", 2)
    mixed = [(queue, b"x" * size) for size in (1, 2, 1)]
    with refused("FAILED_PRECONDITION", "make 3 ranges in all queues, at most 2 are allowed"):
        await client.publish_batch(mixed)
    await api.add_user("ann")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED"):
            await ann.publish_batch(mixed)
    assert published(api) == []
    await client.publish_batch(mixed[:2])


async def test_parsing_a_large_batch_yields_to_the_event_loop(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """The last message is malformed. Parsing happens before the permission check."""
    monkeypatch.setattr(limits, "MESSAGES_READ_AT_ONCE", 2)
    messages = [mq_pb2.MessageInfo(routingKey="q", data=b"a")] * 8 + [mq_pb2.MessageInfo()]
    turns = 0

    async def go_on() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    others = asyncio.create_task(go_on())
    call = cast("Call", None)  # nobody asks whose it is
    publishing = PublishMethods(api.api_context, Gate(api.api_context))
    with pytest.raises(CallError, match="routingKey cannot be empty in message 8"):
        await publishing.submit_batch(call, mq_pb2.BatchMessages(messages=messages))
    others.cancel()
    assert turns == 4


async def test_validation_precedes_the_permission_check(api: Api) -> None:
    await api.add_user("ann")
    async with api.client("ann") as ann:
        with refused("INVALID_ARGUMENT", "data must contain some information"):
            await ann.publish("q", b"")


async def test_permission_granted_at_another_member_applies_immediately(api: Api, client: Client, queue: str) -> None:
    await api.add_user("ann")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED"):
            await ann.publish(queue, b"a")
        api.log.commit_elsewhere(AssignRole(api.admin, "ann", "PRODUCER"))
        await ann.publish(queue, b"a")


async def test_unknown_routing_keys_fail_the_batch_and_up_to_ten_are_listed(client: Client, queue: str) -> None:
    with refused("NOT_FOUND", "routing key does not exist: 'k0', 'k1'") as info:
        await client.publish_batch([(queue, b"a"), *((f"k{n}", b"b") for n in range(12))])
    assert "'k9'" in (info.value.details() or "")
    assert "'k10'" not in (info.value.details() or "")
    assert await client.fetch(queue) == []


# --- idempotency keys ---
async def test_retry_with_the_same_idempotency_key_is_stored_once(client: Client, queue: str) -> None:
    for _ in range(3):
        await client.publish(queue, b"a", idempotency_key="one")
    await client.publish(queue, b"a", idempotency_key="two")
    assert await client.drain(queue) == [b"a", b"a"]


async def test_idempotency_key_reused_with_other_content_is_rejected(client: Client, queue: str) -> None:
    await client.publish(queue, b"a", idempotency_key="one")
    with refused("ALREADY_EXISTS", "idempotency key 'one' was already used for different content"):
        await client.publish(queue, b"b", idempotency_key="one")


async def test_batch_accepts_an_idempotency_key(client: Client, queue: str) -> None:
    batch = mq_pb2.BatchMessages(messages=[mq_pb2.MessageInfo(routingKey=queue, data=b"a")] * 2)
    client.metadata = (*client.metadata, ("syb-idempotency-key", "one"))
    for _ in range(2):
        await client.call("SubmitBatchedMessages", batch)
    assert await client.drain(queue) == [b"a", b"a"]


@pytest.mark.parametrize("key", ["", "a b", "k" * 129])
async def test_malformed_idempotency_key_is_rejected(client: Client, queue: str, key: str) -> None:
    client.metadata = (*client.metadata, ("syb-idempotency-key", key))
    with refused("INVALID_ARGUMENT", "syb-idempotency-key must be 1 to 128 bytes"):
        await client.publish(queue, b"a")


# --- resource alarms ---
@pytest.mark.parametrize(
    ("resource", "text"),
    [(Resource.DISK, "disk is almost full on member 2"), (Resource.MEMORY, "memory is almost full on member 2")],
)
async def test_a_resource_alarm_blocks_only_publishes(
    api: Api, client: Client, queue: str, resource: Resource, text: str
) -> None:
    await client.publish(queue, b"a")
    api.log.short = ResourceAlarm(2, resource)
    for publish in (lambda: client.publish(queue, b"b"), lambda: client.publish_batch([(queue, b"b")])):
        with refused("RESOURCE_EXHAUSTED", text):
            await publish()
    [(message_id, _)] = await client.fetch(queue)
    await client.ack(queue, message_id)
    await client.create_queue("another")
    await client.login()
    api.log.short = None
    await client.publish(queue, b"b")


async def test_retried_idempotent_publish_succeeds_during_a_resource_alarm_without_a_log_entry(
    api: Api, client: Client, queue: str
) -> None:
    await client.publish(queue, b"a", idempotency_key="one")
    api.log.short = ResourceAlarm(2, Resource.DISK)
    before = len(api.log.proposed)
    await client.publish(queue, b"a", idempotency_key="one")
    with refused("ALREADY_EXISTS", "idempotency key 'one' was already used for different content"):
        await client.publish(queue, b"b", idempotency_key="one")
    with refused("RESOURCE_EXHAUSTED", "disk is almost full"):
        await client.publish(queue, b"a", idempotency_key="two")
    assert len(api.log.proposed) == before


async def test_denied_publish_does_not_reveal_resource_alarms(api: Api, queue: str) -> None:
    await api.add_user("ann")
    api.log.short = ResourceAlarm(2, Resource.DISK)
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED"):
            await ann.publish(queue, b"a")


async def test_new_cluster_rejects_only_publishes_until_it_has_enough_voters(api: Api, client: Client) -> None:
    whole = api.log.configuration
    api.log.configuration = structs.replace(whole, voters_awaited=4)
    await client.create_queue("q")
    for publish in (client.publish("q", b"a"), client.publish_batch([("q", b"a")])):
        with refused("UNAVAILABLE", "this cluster is new, and accepts messages once it has 4 voting members"):
            await publish
    assert published(api) == []
    frame = streams_pb2.PublishRequest(sequence=1, routing_keys=["q"], sizes=[1], bodies=b"a")
    with refused("UNAVAILABLE", "this cluster is new"):
        async for _ in streams_pb2_grpc.StreamsStub(client.channel).Publish(iter([frame]), metadata=client.metadata):
            pass
    request = admin_pb2.TakeMessagesRequest(expected_version=api.log.configuration.version)
    answer = await admin_pb2_grpc.AdminStub(client.channel).TakeMessages(request, metadata=client.metadata)
    assert answer.configuration.voters_awaited == 0
    await client.publish("q", b"b")
    assert await client.drain("q") == [b"b"]
