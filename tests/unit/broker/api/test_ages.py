"""An age includes the time in which the cluster was down."""

import pytest

from sybline.state_machine.commands import SetClock
from sybline.v1 import queues_pb2, queues_pb2_grpc
from tests.support.streams import READ_S, frame, publish_frame

HOUR_MS = 3_600_000
pytestmark = pytest.mark.usefixtures("queue")


async def test_only_what_began_before_a_downtime_is_older_by_it(api, client):
    async def call(method, **fields):
        request = getattr(queues_pb2, f"{method}Request")(name="q", **fields)
        stub = queues_pb2_grpc.QueuesStub(client.channel)
        return await getattr(stub, method)(request, metadata=client.metadata, timeout=READ_S)

    api.log.apply(SetClock(0))
    api.clock.now_s += (1_100 - api.log.now_ms() % 1_000) / 1_000  # All of this happens within one second.
    await publish_frame(client, frame(1, b"before"))
    api.clock.now_s += 0.1
    api.log.apply(SetClock(HOUR_MS))
    await publish_frame(client, frame(2, b"after"))

    assert [each.age_ms // HOUR_MS for each in (await call("PeekMessages")).messages] == [1, 0]
    await call("ConfigureQueue", options={"paused": True})
    api.clock.now_s += 0.1
    api.log.apply(SetClock(3 * HOUR_MS))
    queue = (await call("GetQueue")).queue
    assert (queue.counts.oldest_ms // HOUR_MS, queue.flow.paused_ms // HOUR_MS) == (3, 2)
