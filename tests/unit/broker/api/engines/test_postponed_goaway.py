"""grpc-js drops a connection soon after its GOAWAY, so an aged one gets none while a job would be lost (ADR-0076)."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from sybline.v1 import streams_pb2 as pb
from tests.support import raw_http2 as h2
from tests.support.api_server import Api, serving_api
from tests.support.python_client import connect
from tests.support.waiting import wait_for

CONSUME, NODE = "/sybline.v1.Streams/Consume", "grpc-node-js/1.14.7"

pytestmark = pytest.mark.parametrize("engine", ["nghttp2"], indirect=True)  # grpcio ages no connections.


class Worker:
    """One connection, on which every call consumes one message of the queue `q`."""

    def __init__(self, api: Api, raw: h2.RawClient, metadata: list[tuple[str, str]]) -> None:
        self.api, self.raw, self._metadata = api, raw, metadata
        (self._connection,) = (
            each for each in api.server.engine._shared.connections if each.wire.peer.endswith(self._port)
        )

    @property
    def _port(self) -> str:
        return f":{self.raw.writer.get_extra_info('sockname')[1]}"

    def responses(self, call: int) -> list[pb.ConsumeResponse]:
        body, parsed = self.raw.bodies[call], []
        while body:
            end = 5 + int.from_bytes(body[1:5])
            parsed.append(pb.ConsumeResponse.FromString(body[5:end]))
            body = body[end:]
        return parsed

    def open(self, call: int) -> None:
        first = pb.ConsumeRequest(queue="q", credit=1, subscription=f"call {call}").SerializeToString()
        self.raw.send(h2.headers(call, CONSUME, self._metadata), h2.data(call, h2.message(first), ends=False))

    async def take_job(self, call: int) -> None:
        self.open(call)
        await self.raw.until(lambda: any(each.ids for each in self.responses(call)))

    async def finish_job(self, call: int) -> None:
        done = pb.MessageRanges(ids=[id_ for each in self.responses(call) for id_ in each.ids])
        self.raw.send(h2.data(call, h2.message(pb.ConsumeRequest(done=done).SerializeToString())))
        assert await self.raw.status(call) == "0"

    def age(self) -> None:
        self._connection._on_max_age()

    async def has_goaway(self) -> bool:
        """The ack of a ping follows all that the member has sent before."""
        acks = len(self.raw.ping_acks)
        self.raw.send(h2.ping(), h2.ping())  # The second one ends the delay of the first one's ack.
        await self.raw.until(lambda: len(self.raw.ping_acks) > acks)
        return bool(self.raw.goaways)

    async def wait_for_ending(self, call: int) -> None:
        await self.raw.until(lambda: any(each.ending for each in self.responses(call)))


@contextlib.asynccontextmanager
async def working(engine: str, jobs: int, *metadata: tuple[str, str]) -> AsyncIterator[Worker]:
    async with serving_api(engine=engine) as api, connect(api) as broker, api.client() as client:
        await broker.create_queue("q")
        await broker.publish_many("q", [b"job"] * jobs)
        async with h2.raw_client(api.server.port) as raw:
            await raw.until(lambda: raw.settings)
            yield Worker(api, raw, [*client.metadata, *metadata])


async def test_goaway_waits_for_the_jobs_of_all_calls_also_of_later_ones(engine: str) -> None:
    async with working(engine, 3, ("user-agent", NODE)) as worker:
        await worker.take_job(1)
        worker.age()
        await worker.wait_for_ending(1)
        await worker.take_job(3)
        await worker.finish_job(1)
        assert not await worker.has_goaway()
        await worker.finish_job(3)
        assert await worker.has_goaway()
        worker.open(5)  # It has crossed the GOAWAY.
        await worker.wait_for_ending(5)
        assert not any(each.ids for each in worker.responses(5))


@pytest.mark.parametrize(("agent", "jobs"), [(NODE, 0), ("grpc-go/1.81.0", 1)], ids=["idle", "go"])
async def test_goaway_is_not_postponed_for_an_idle_consumer_or_another_library(
    engine: str, agent: str, jobs: int
) -> None:
    async with working(engine, jobs, ("user-agent", agent)) as worker:
        worker.open(1)
        await wait_for(lambda: worker.api.waiting("q") or worker.api.log.machine.queue("q").leased, what="the call")
        worker.age()
        assert await worker.has_goaway()


async def test_consumer_that_can_resume_gets_the_goaway_at_once_and_keeps_its_job_if_that_breaks_its_call(
    engine: str,
) -> None:
    async with working(engine, 1, ("user-agent", NODE), ("syb-resumable", "true")) as worker:
        await worker.take_job(1)
        worker.age()
        await worker.wait_for_ending(1)
        assert await worker.has_goaway()
        worker.raw.writer.close()
        await wait_for(lambda: not worker.api.server.services.gate.consumers._open, what="the end of the call")
        await asyncio.sleep(0.05)  # A requeue would be committed by now.
        assert worker.api.log.machine.queue("q").leased == 1
