"""What a worker over AMQP learns of cancelled jobs (F-27)."""

import json

from sybline.amqp_codec.extensions import CALLS_EXCHANGE, CANCELS_QUEUE, ORPHANS_QUEUE, orphan_arguments
from sybline.client.job_views.cancelling import build_cancel_requests
from sybline.jobs.origins import origin_of
from sybline.service import cancelling
from sybline.state_machine.results.table import hash_key
from sybline.v1 import queues_pb2 as pb
from tests.support.amqp import Amqp, Channel
from tests.unit.broker.amqp.steps import counts, take, until, with_queue
from tests.unit.broker.amqp.worker_connections import connect


async def send(member: Amqp, count: int, **headers: object) -> None:
    channel = await with_queue(member)
    for number in range(count):
        channel.publish("q", b"job", headers={"task": "t", "id": str(number), **headers})
    await until(lambda: counts(member)[0] == count)


async def cancel(member: Amqp, *ids: str, **stamps: object) -> pb.CancelJobsResponse:
    channel, [request] = await member.channel(), build_cancel_requests(ids, stamps, terminate=True)
    channel.publish("CancelJobs", request.SerializeToString(), exchange=CALLS_EXCHANGE)
    return pb.CancelJobsResponse.FromString((await channel.receive()).body)


async def watch(channel: Channel, cannot_stop: str) -> Channel:
    await channel.call("queue.declare", queue=CANCELS_QUEUE, passive=True, arguments={"cannot_stop": cannot_stop})
    return channel


async def test_holder_is_notified_and_again_after_it_has_resumed(member: Amqp) -> None:
    await send(member, 2)
    worker = await watch(await connect(member, 0), "its pool is solo")
    await worker.call("basic.consume", queue="q")
    job, _ = await take(worker, 2)
    response = await cancel(member, "0")
    assert (response.running, list(response.not_stopped)) == (1, ["Job 0 may run on: its pool is solo."])
    notice = json.loads((await worker.receive()).body)
    assert (notice["by"], notice["terminate"]) == ("sybline", True)
    assert job.properties["headers"]["x-sybline-receipt"].startswith(notice["messages"][0] + "-")
    assert notice["messages"][0].endswith(f"-{origin_of(job.properties['headers']):x}")

    later = await watch(await connect(member, 1), "")
    later.send("queue.declare", queue="amq.sybline.resume", passive=True, nowait=True, arguments={"connections": [0]})
    assert json.loads((await later.receive()).body) == notice


async def test_jobs_with_a_stamp_reach_a_polling_worker_in_batches(member: Amqp) -> None:
    await send(member, 60, stamps={"order": [6, 7]})
    assert (await cancel(member, order=8)).cancelled == 0
    assert (await cancel(member, order=7)).cancelled == 60
    worker, ids = await member.channel(), set()
    await worker.call("basic.consume", queue="q")
    worker.send("queue.declare", queue=ORPHANS_QUEUE, nowait=True)
    for _ in range(60):
        orphan = await worker.receive()
        ids.add(orphan.properties["headers"]["id"])
        worker.send(
            "queue.declare", queue=ORPHANS_QUEUE, nowait=True, arguments=orphan_arguments("q", orphan["reply_text"])
        )
    await until(lambda: not member.api.log.machine.needs_body(0, 1 << 60))
    assert len(ids) == 60


async def test_waiting_jobs_beyond_one_batch_take_no_rows_that_cannot_be_spared(member: Amqp, monkeypatch) -> None:
    monkeypatch.setattr(cancelling, "_BATCH_JOBS", 2)
    await send(member, 4)
    assert (await cancel(member, *(ids := ("unknown", *"0123")))).cancelled == 4
    table = member.api.log.machine._state.cancellations[0]
    assert [each for each in ids for row in table.find(hash_key(0, each)) if row.is_guard] == ["unknown"]
