"""PeekMessages by id and offset, which is how a body that exceeds one response is read."""

from typing import Any

from sybline.v1 import queues_pb2 as pb
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.client import Client
from tests.support.refusals import refused
from tests.support.waiting import HANG_S


async def peek(client: Client, name: str, **fields: Any) -> list[pb.StoredMessage]:
    request = pb.PeekMessagesRequest(name=name, **fields)
    response = await QueuesStub(client.channel).PeekMessages(request, metadata=client.metadata, timeout=HANG_S)
    return list(response.messages)


async def test_message_or_dead_letter_body_is_peeked_from_an_offset(client: Client) -> None:
    await client.create_queue("q", retry_limit=1, dead_letter=True)
    await client.publish_batch([("q", b"first"), ("q", b"second"), ("q", b"third")])
    first, second, _ = await peek(client, "q")
    [_, (failed, _)] = await client.fetch("q", 2)
    await client.nack("q", failed)
    for name, message, chunk in (("q", first, b"rst"), ("q-dlq", second, b"con")):
        [found] = await peek(client, name, id=message.id, body_offset=2, body_bytes_max=3)
        assert (found.id, found.body, found.body_offset, found.size) == (message.id, chunk, 2, message.size)
    assert await peek(client, "q", id=second.id) == await peek(client, "q-dlq", id=first.id) == []
    with refused("INVALID_ARGUMENT"):
        await peek(client, "q", id=first.id, after=1)
