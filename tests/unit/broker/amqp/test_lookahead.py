"""The jobs that a member leases ahead for a fast worker (T-19). The member's clock moves only when a test says so."""

import pytest

from sybline.amqp_codec.extensions import CALLS_EXCHANGE, CANCELS_QUEUE, JOB_DEFAULTS_ARGUMENT, SLOTS_QUEUE
from sybline.client.job_views.cancelling import build_cancel_requests
from sybline.delivery.lookahead import HOLD_S, PERIOD_S
from sybline.state_machine import versions
from sybline.telemetry.job_counts import RUN, WAIT, read_histogram
from tests.support.amqp import Amqp, Channel, Method, serving_amqp
from tests.support.python_client import connect
from tests.support.tenants import put_policy
from tests.unit.broker.amqp.steps import counts, until

JOBS, PACE = 100, 8  # The latter is the jobs in each period.
WARM_UP = 2 * PACE + 2


async def fill(member: Amqp, queue: str = "q", *, has_job_defaults: bool = True, until_of_keys: str = "") -> None:
    channel = await member.channel()
    await channel.call("queue.declare", queue=queue, durable=True)
    if has_job_defaults:
        await channel.call("queue.declare", queue=queue, passive=True, arguments={JOB_DEFAULTS_ARGUMENT: True})
    for number in range(JOBS):
        key = {"x-deduplication-header": str(number), "x-unique-until": until_of_keys} if until_of_keys else {}
        channel.publish(queue, b"%d" % number, headers={"task": "t", "id": str(number), **key})
    await until(lambda: counts(member, queue) == (JOBS, 0))


async def start_worker(member: Amqp, queues: str = "q", order: str = "", *, is_ours: bool = True) -> Channel:
    """Return the channel of a worker with one slot."""
    channel = await member.channel()
    if is_ours:
        await channel.call("queue.declare", queue=CANCELS_QUEUE, passive=True, arguments={"cannot_stop": ""})
    await channel.call("basic.qos", prefetch_count=1)
    await channel.call("queue.declare", queue=SLOTS_QUEUE, arguments={"slots": 0})
    for queue in queues:
        await channel.call("basic.consume", queue=queue)
    await channel.call("queue.declare", queue=SLOTS_QUEUE, arguments={"slots": 1, "order": list(order)})
    return channel


async def end(channel: Channel, job: Method) -> Method:
    channel.send("basic.ack", delivery_tag=job["delivery_tag"])
    return await channel.receive()


async def warm_up(member: Amqp, channel: Channel, job_s: float = PERIOD_S / PACE, jobs: int = WARM_UP) -> list[Method]:
    """Run jobs, and return their deliveries. The last one keeps running."""
    member.api.clock.now_s += PERIOD_S * 1.01 - member.api.clock.now_s % PERIOD_S
    deliveries = [await channel.receive()]
    for _ in range(jobs):
        deliveries.append(await end(channel, deliveries[-1]))
        member.api.clock.now_s += job_s
    await channel.call("queue.declare", queue="other", auto_delete=True)  # It follows the acks in the log.
    return deliveries


@pytest.fixture
async def busy(member: Amqp) -> tuple[Channel, Method]:
    """A worker, and its running job. Further ones are leased for it."""
    await fill(member, until_of_keys="ack")
    job = (await warm_up(member, worker := await start_worker(member)))[-1]
    await until(lambda: counts(member)[1] > 2 and sum(counts(member)) == JOBS - WARM_UP)
    return worker, job


async def test_free_slot_gets_its_next_job_without_a_commit(member: Amqp, busy) -> None:
    worker, job = busy
    assert not worker.inbox
    member.api.log.released.clear()
    assert int((await end(worker, job)).body) == WARM_UP + 1


async def test_jobs_behind_a_long_one_go_to_another_worker_in_order_and_as_new(member: Amqp, busy) -> None:
    member.api.clock.now_s += HOLD_S * 1.01
    await until(lambda: counts(member)[1] == 1)
    jobs = await warm_up(member, await start_worker(member), job_s=0)
    assert [(int(each.body), each["redelivered"]) for each in jobs] == [
        (number, False) for number in range(WARM_UP + 1, 2 * WARM_UP + 2)
    ]


async def test_killed_worker_fails_only_its_running_job(member: Amqp, busy) -> None:
    await busy[0].client.drop()
    await until(lambda: counts(member)[1] == 0)
    assert [each.failures for each in member.api.log.machine.peek("q", 0)] == [1] + [0] * (JOBS - WARM_UP - 1)


@pytest.mark.parametrize("policy", [{"paused": True}, {"rate-limit": "1/h"}, {"max-unacked": 1}])
async def test_new_limit_holds_for_the_next_start(member: Amqp, busy, policy) -> None:
    worker, job = busy
    put_policy(member.api, policy, "^q$")
    member.api.log.released.clear()
    worker.send("basic.ack", delivery_tag=job["delivery_tag"])
    for _ in range(3):  # A job that was leased ahead would arrive meanwhile.
        await worker.call("queue.declare", queue=SLOTS_QUEUE, arguments={"slots": 1})
    assert not worker.inbox
    member.api.log.released.set()
    await until(lambda: counts(member) == (JOBS - WARM_UP - 1, 0) if "paused" in policy else counts(member)[1] == 1)
    put_policy(member.api, {"max-length": JOBS}, "^q$")
    assert int((await worker.receive()).body) == WARM_UP + 1


async def test_cancelled_job_is_not_delivered(member: Amqp, busy) -> None:
    (worker, job), other = busy, await member.channel()
    [request] = build_cancel_requests([str(WARM_UP + 1)], {}, terminate=False)
    other.publish("CancelJobs", request.SerializeToString(), exchange=CALLS_EXCHANGE)
    await other.receive()
    assert (await worker.receive()).name == "basic.return"
    assert int((await end(worker, job)).body) == WARM_UP + 2


async def test_figures_count_the_time_on_the_member_as_waiting(member: Amqp) -> None:
    await fill(member)
    await warm_up(member, await start_worker(member), jobs=40)
    [(_, _, figures)] = member.context.gate.multiplexer.jobs.list_jobs()
    (waits, _), (runs, runs_ms) = read_histogram(figures.totals, WAIT), read_histogram(figures.totals, RUN)
    assert (sum(waits), sum(runs)) == (41, 40)
    assert sum(runs_ms) <= 40 * 1000 * PERIOD_S / PACE


@pytest.mark.parametrize("has_policy", [False, True])
async def test_queues_take_turns_also_if_only_one_is_leased_ahead(member: Amqp, has_policy: bool) -> None:
    for queue in "ab":
        await fill(member, queue)
    if has_policy:
        put_policy(member.api, {"max-unacked": 5}, "^b$")
    jobs = await warm_up(member, await start_worker(member, "ab"), jobs=39)
    assert "".join(each["routing_key"] for each in jobs) == "ab" * 20
    await until(lambda: counts(member, "a")[1] > 0)


@pytest.mark.parametrize(
    "case",
    [
        *({"is_ours": False}, {"order": "q"}, {"job_s": 1.5 * PERIOD_S}, {"job_s": 0}, {"has_job_defaults": False}),
        *({"policy": each} for each in ({"rate-limit": "1000/s", "rate-burst": 50}, {"max-unacked": 9})),
        *({"policy": {"group-max-unacked": 9}}, {"version": versions.FLOOR}, {"until_of_keys": "delivery"}),
    ],
    ids=str,
)
async def test_nothing_is_leased_ahead_where_the_moment_of_the_lease_matters(case) -> None:
    async with serving_amqp(version=case.get("version", versions.KNOWN)) as member:
        await fill(member, **{name: case[name] for name in ("has_job_defaults", "until_of_keys") if name in case})
        if "policy" in case:
            put_policy(member.api, case["policy"], "^q$")
        worker = await start_worker(member, order=case.get("order", ""), is_ours=case.get("is_ours", True))
        await warm_up(member, worker, case.get("job_s", PERIOD_S / PACE))
        assert counts(member) == (JOBS - WARM_UP - 1, 1)


async def test_grpc_worker_gets_its_next_job_without_a_commit(member: Amqp) -> None:
    await fill(member)
    async with connect(member.api) as broker, broker.consume("q", prefetch=1) as consumer:
        async for message in consumer:
            if not member.api.log.released.is_set():
                break
            if int(message.body) == 2 * WARM_UP:
                await until(lambda: sum(counts(member)) == JOBS - 2 * WARM_UP and counts(member)[1] > 1)
                member.api.log.released.clear()
            member.api.clock.now_s += PERIOD_S / PACE
            message.ack()
        member.api.log.released.set()
        assert int(message.body) == 2 * WARM_UP + 1
