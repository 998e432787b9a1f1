"""Queues and bindings through the API (wire contract §6; Q-3, Q-4, G-4)."""

from sybline.state_machine.commands import (
    DeclareQueue,
)
from sybline.v1 import mq_pb2 as mq
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.refusals import refused


# --- queues ---
async def test_create_queue_passes_every_request_field_to_the_raft_command(api: Api, client: Client) -> None:
    await client.create_queue("q", key="k", size=7, retry_limit=3, dead_letter=True)
    command = api.log.proposed[-1]
    assert isinstance(command, DeclareQueue)
    assert (command.name, command.routing_key) == ("q", "k")
    assert (command.size, command.retry_limit, command.dead_letter) == (7, 3, True)


async def test_legacy_create_queue_defaults_to_no_retry_limit_and_no_dead_letter_queue(
    api: Api, client: Client
) -> None:
    await client.call("CreateQueue", mq.QueueInfo(routingKey="k", name="q", size=7))
    command = api.log.proposed[-1]
    assert isinstance(command, DeclareQueue)
    assert (command.retry_limit, command.dead_letter) == (0, False)


async def test_creation_is_idempotent_and_a_conflict_names_the_difference(client: Client) -> None:
    for _ in range(2):
        await client.create_queue("q", size=7)
    text = "failed to create new queue: 'q' has max_messages 7; you asked for 8"
    with refused("ALREADY_EXISTS", text):
        await client.create_queue("q", size=8)
    text = "failed to create new queue: 'q' has the routing key 'q'; you asked for 'k'"
    with refused("ALREADY_EXISTS", text):
        await client.create_queue("q", key="k", size=7)


async def test_bind_and_unbind_are_idempotent_and_the_last_routing_key_cannot_be_removed(client: Client) -> None:
    await client.create_queue("q", key="k")
    for _ in range(2):
        await client.call("AddRoutingKey", mq.AddRoute(queueName="q", routeName="l"))
    await client.publish("l", b"a")
    for _ in range(2):
        await client.call("DeleteRoutingKey", mq.DeleteRoute(queueName="q", routeName="l"))
    with refused("NOT_FOUND", "routing key does not exist: 'l'"):
        await client.publish("l", b"b")
    with refused("FAILED_PRECONDITION", "each queue must have at least one routing key: 'q'"):
        await client.call("DeleteRoutingKey", mq.DeleteRoute(queueName="q", routeName="k"))
    for method, request in (("AddRoutingKey", mq.AddRoute), ("DeleteRoutingKey", mq.DeleteRoute)):
        with refused("NOT_FOUND", "queue name used does not exist: 'no-such-queue'"):
            await client.call(method, request(queueName="no-such-queue", routeName="k"))


async def test_deletion_is_idempotent(client: Client) -> None:
    await client.create_queue("q")
    for _ in range(2):
        await client.call("DeleteQueue", mq.DeleteQueueInfo(queueName="q"))


async def test_dead_letter_queue_is_consumable_but_deletable_only_after_its_source_queue(client: Client) -> None:
    await client.create_queue("q", retry_limit=1, dead_letter=True)
    for body in (b"a", b"b"):
        await client.publish("q", body)
        [(message_id, _)] = await client.fetch("q")
        await client.nack("q", message_id)
    deletion = mq.DeleteQueueInfo(queueName="q-dlq")
    with refused("FAILED_PRECONDITION", "cannot be deleted before it; to empty it, purge it"):
        await client.call("DeleteQueue", deletion)
    [(message_id, _)] = await client.fetch("q-dlq", 1)
    await client.ack("q-dlq", message_id)
    assert [body for _, body in await client.fetch("q-dlq")] == [b"b"]
    await client.call("DeleteQueue", mq.DeleteQueueInfo(queueName="q"))
    await client.call("DeleteQueue", deletion)
    with refused("NOT_FOUND", "queue does not exist: 'q-dlq'"):
        await client.fetch("q-dlq")
