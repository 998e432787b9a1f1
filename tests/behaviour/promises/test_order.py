"""An ack, nack or reject and a publish have the same effect as if the client had waited between them (O-6)."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

import sybline
from sybline.state_machine.commands import Ack, Enqueue, Nack, Reject
from tests.support.option_rows import JOBS, TENANT

NEXT = b"next!"
HEADERS = {"x-deduplication-header": "job 1"}


@asynccontextmanager
async def python_worker(scene, queue, verdict):
    await scene.create(queue)
    publisher, confirmations = scene.broker.publisher(), []

    async def act(step):
        if step == "publish":
            await publisher.send(queue, NEXT, HEADERS | scene.headers, group=TENANT)
        elif step == "settle":
            confirmations.append(getattr(job, verdict)())
        else:
            with suppress(sybline.PublishError):  # The queue's contents show a rejection.
                await publisher.flush()
            for each in confirmations:
                await each

    async with scene.consume(queue) as worker, publisher:
        job = await worker.receive()
        yield act


@asynccontextmanager
async def amqp_worker(scene, queue, verdict):
    channel = await scene.amqp.channel()
    await scene.create(queue, channel=channel)
    await channel.call(f"{queue}.select")
    await scene.amqp_consume(channel, queue)
    await channel.receive()

    async def act(step):
        if step == "publish":
            channel.publish(queue, NEXT, headers=HEADERS | scene.headers | {"x-sybline-group": TENANT})
        elif step == "wait":
            reply = await channel.ask("tx.commit" if queue == "tx" else "confirm.select")
            return reply.name == "channel.close"
        elif verdict == "ack":
            channel.send("basic.ack", delivery_tag=1)
        else:
            channel.send("basic.reject", delivery_tag=1, requeue=verdict == "nack")
        return False

    yield act


async def run(scene, queue, worker, verdict, *steps):
    """Return what is left in the queue, and whether the last step has failed."""
    async with worker(scene, queue, verdict) as act:
        await scene.set_pause(True, queue)
        if scene.row.keys() & {"max_messages", "max_bytes"}:  # A delivery in between would change what overflows.
            await scene.broker.update_queue(queue, paused=True)
        failures = [await act(step) for step in steps]
        return await scene.bodies(queue), failures[-1]


def slow_down(scene, kinds):
    """Let other commands overtake these, as they can when a leader rejects a proposal (O-5)."""
    propose = scene.api.log.propose

    async def delayed(command, **options):
        if (
            any(isinstance(each, kinds) for each in getattr(command, "commands", [command]))
            and bytes(getattr(command, "bodies", NEXT)) == NEXT
        ):
            await asyncio.sleep(0.01)
        return await propose(command, **options)

    scene.api.log.propose = delayed


@pytest.mark.parametrize("verdict", ["ack", "nack", "reject"])
@pytest.mark.parametrize(("first", "second"), [("settle", "publish"), ("publish", "settle")])
async def test_second_operation_does_not_overtake_the_first(scene, verdict, first, second):
    expected, _ = await run(scene, "waiting", python_worker, verdict, first, "wait", second, "wait")
    if first == "settle" and verdict != "nack" and not scene.is_stream:
        assert expected == (JOBS[1:] if "unique_for_ms" in scene.row else [*JOBS[1:], NEXT])
    slow_down(scene, Enqueue if first == "publish" else Ack | Nack | Reject)
    for queue, worker in {"python": python_worker, "confirm": amqp_worker, "tx": amqp_worker}.items():
        left, has_failed = await run(scene, queue, worker, verdict, first, second, "wait")
        if has_failed:  # A transaction whose message has no room acks nothing.
            assert (queue, left, NEXT in expected) == ("tx", JOBS, False)
        else:
            assert left == expected, queue
