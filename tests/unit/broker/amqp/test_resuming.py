"""A worker's new connection takes over the leases and exclusive queues of its earlier one (T-16)."""

import asyncio
from itertools import pairwise
from typing import Any

import pytest
from msgspec import structs

from sybline.amqp import connection, grace, returning
from sybline.amqp.staying import ReasonToStay
from sybline.state_machine import commands as c
from tests.support import python_client
from tests.support.amqp import Amqp, Channel, Method
from tests.support.api_server import ADMIN
from tests.support.waiting import HANG_S
from tests.unit.broker.amqp.steps import (
    ONE_ATTEMPT,
    counts,
    drain,
    ending,
    fill,
    pass_time,
    settle,
    take,
    until,
    with_queue,
)
from tests.unit.broker.amqp.worker_connections import RESUME, SECRET, connect


async def start_jobs(member: Amqp, *bodies: bytes, **arguments: Any) -> tuple[Channel, list[Method]]:
    await with_queue(member, *bodies, arguments=ONE_ATTEMPT)
    worker = await connect(member, 0, **arguments)
    await worker.call("basic.consume", queue="q")
    return worker, await take(worker, len(bodies))


async def fetch_resumed(channel: Channel) -> list[Method]:
    found = []
    while (reply := await channel.call("basic.get", queue=RESUME)).name == "basic.getok":
        found.append(reply)
    return found


def receipts(messages: list[Method]) -> list[str]:
    return [each.properties["headers"]["x-sybline-receipt"] for each in messages]


async def test_successor_gets_the_same_deliveries_and_fences_the_earlier_connection(member: Amqp) -> None:
    earlier, jobs = await start_jobs(member, b"done", b"failed", b"unstarted")
    later = await connect(member, 1, connections=[0])
    resumed = await fetch_resumed(later)
    assert ([each.body for each in resumed], receipts(resumed)) == ([each.body for each in jobs], receipts(jobs))
    assert len(set(receipts(jobs))) == 3
    assert ending(await earlier.client.wait_for_end()) == ("connection", 320)
    await pass_time(member, 60)
    assert counts(member) == (0, 3)

    later.send("basic.ack", delivery_tag=1)
    later.send("basic.reject", delivery_tag=2, requeue=True)
    await later.call("queue.declare", queue=RESUME, passive=True, arguments={"release": [3]})
    assert await drain(await member.channel()) == [b"unstarted"]  # Only the release has cost no attempt.


async def test_receipt_differs_in_a_history_that_repeats_the_id_and_the_time(member: Amqp) -> None:
    _, jobs = await start_jobs(member, b"job")
    state = member.api.log.machine._state
    state.term_starts = tuple(structs.replace(each, origin=each.origin + 1) for each in state.term_starts)
    [other] = receipts(await fetch_resumed(await connect(member, 1, connections=[0])))
    assert other != receipts(jobs)[0]


async def test_next_successor_finds_the_leases_whether_or_not_the_last_response_arrived(member: Amqp) -> None:
    await start_jobs(member, b"job")
    await connect(member, 1, connections=[0])
    assert [each.body for each in await fetch_resumed(await connect(member, 3, connections=[0, 1, 2]))] == [b"job"]


@pytest.mark.parametrize(("user", "secret"), [(ADMIN, SECRET.upper()), ("ann", SECRET)])
async def test_another_process_or_user_takes_nothing(member: Amqp, user: str, secret: str) -> None:
    await member.api.add_user("ann")
    member.api.log.apply(c.AssignRole(member.api.admin, "ann", "ROOT"))
    worker, _ = await start_jobs(member, b"job")
    await worker.call("queue.declare", queue="own", exclusive=True)
    other = await connect(member, 1, user, secret, connections=[0])
    assert await fetch_resumed(other) == []
    assert ending(await other.ask("queue.declare", queue="own", exclusive=True)) == ("channel", 405)
    worker.send("basic.ack", delivery_tag=1)
    await settle(worker)
    assert counts(member) == (0, 0)


@pytest.mark.parametrize("connections", [[0], []])
async def test_exclusive_queue_keeps_its_messages_and_ends_with_its_new_connection(member, connections) -> None:
    earlier = await connect(member, 0)
    await fill(earlier, "own", exclusive=True, auto_delete=True)
    await earlier.call("basic.qos", prefetch_count=1)
    await earlier.call("basic.consume", queue="own")
    await fill(earlier, "own", b"first", b"second", exclusive=True, auto_delete=True)
    await connect(member, 1, connections=connections)
    later = await connect(member, 2)
    await later.call("queue.declare", queue="own", exclusive=True, auto_delete=True)
    await earlier.client.drop()
    await pass_time(member, 20)
    assert b"second" in await drain(later, "own")
    await later.client.close()
    assert counts(member, "own") is None


async def test_reset_requeues_at_once_without_a_grace(member: Amqp) -> None:
    worker, _ = await start_jobs(member, b"one", b"two")
    await worker.client.drop()
    await until(lambda: counts(member) == (2, 0))


@pytest.mark.parametrize(("secret", "left"), [(SECRET, 0), (SECRET.upper(), 1)])
async def test_late_ack_deletes_the_dead_letter_of_its_own_worker(member: Amqp, secret: str, left: int) -> None:
    await fill(await member.channel(), "dead")
    await with_queue(
        member, b"job", arguments=ONE_ATTEMPT | {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    )
    worker = await connect(member, 0)
    await worker.call("basic.consume", queue="q")
    jobs = await take(worker, 1)
    await worker.client.drop()
    await until(lambda: counts(member, "dead") == (1, 0))
    later = await connect(member, 1, secret=secret, connections=[0], acked=[*receipts(jobs) * 2, "ff-1-0"])
    assert (counts(member), counts(member, "dead")) == ((0, 0), (left, 0))
    assert ending(await later.ask("queue.declare", queue=RESUME, arguments={"acked": [1]})) == ("channel", 406)


async def test_reset_keeps_the_jobs_for_the_grace(member: Amqp, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grace, "_POLL_S", 0.01)
    worker, _ = await start_jobs(member, b"one", b"two", grace=300_000)
    await worker.client.drop()
    await until(lambda: member.server.count().connections == 1)
    await pass_time(member, 60)
    later = await connect(member, 1, connections=[0], grace=50)
    assert len(await fetch_resumed(later)) == 2
    await later.client.drop()
    await until(lambda: counts(member) == (2, 0))


async def test_stopping_member_neither_waits_for_the_jobs_nor_requeues_them(amqp: Amqp, monkeypatch) -> None:
    for name in ("_MOVE_S", "_RETURN_S"):
        monkeypatch.setattr(returning, name, 0.01)
    worker, _ = await start_jobs(amqp, b"job")
    stopping = asyncio.create_task(amqp.server.wait_for_acks(3600))
    assert ending(await worker.client.wait_for_end()) == ("connection", 320)
    for client in amqp.clients:
        await client.drop()
    await stopping
    await amqp.server.drain(3600)
    assert counts(amqp) == (0, 1)


async def test_stopping_member_admits_only_a_returning_worker_and_waits_for_its_ack(amqp: Amqp, monkeypatch) -> None:
    monkeypatch.setattr(returning, "_MOVE_S", 0.01)
    monkeypatch.setattr(returning, "_RETURN_S", 3600)
    await amqp.api.add_user("ann")
    worker, _ = await start_jobs(amqp, b"job")
    stopping = asyncio.create_task(amqp.server.wait_for_acks(3600))
    await worker.client.wait_for_end()
    for client in amqp.clients:
        await client.drop()
    await until(lambda: any(each["event"] == "amqp_port_reopened" for each in amqp.logs))
    assert ending(await (await amqp.dial()).log_in()) == ("connection", 320)
    other = {"sybline.resume": {"worker": SECRET.upper(), "connection": 0}}
    for user, host in (("ann", ""), (ADMIN, "127.0.0.2")):
        assert ending(await (await amqp.dial(host=host)).log_in(user, properties=other)) == ("connection", 320)
    [job] = await fetch_resumed(later := await connect(amqp, 1, connections=[0]))
    await later.call("basic.consume", queue="q")
    later.publish("q", b"for another member")
    await settle(later)
    assert not stopping.done()
    later.send("basic.ack", delivery_tag=job["delivery_tag"])
    await stopping
    assert counts(amqp) == (1, 0)
    with pytest.raises(ConnectionRefusedError):
        await amqp.dial()


async def test_stopping_member_logs_its_reasons_to_stay_whenever_they_change(amqp: Amqp, monkeypatch) -> None:
    def list_logged() -> list[list[str]]:
        return [each["reasons"] for each in amqp.logs if each["event"] == "amqp_drain_waits"]

    monkeypatch.setattr(returning, "_MOVE_S", 0)
    monkeypatch.setattr(returning, "_RETURN_S", 3600)
    worker, _ = await start_jobs(amqp, b"job")
    stopping = asyncio.create_task(amqp.server.wait_for_acks(3600))
    await worker.client.wait_for_end()
    await until(lambda: list_logged()[-1] == [ReasonToStay.BUSY_WORKERS, ReasonToStay.ABSENT_WORKERS])
    for client in amqp.clients:
        await client.drop()
    await until(lambda: list_logged()[-1] == [ReasonToStay.ABSENT_WORKERS])
    [job] = await fetch_resumed(later := await connect(amqp, 1, connections=[0]))
    await until(lambda: list_logged()[-1] == [ReasonToStay.RETURNED_WORKERS])
    later.send("basic.ack", delivery_tag=job["delivery_tag"])
    await stopping
    assert list_logged()[-1] == []
    assert all(before != after for before, after in pairwise(list_logged()))


async def test_stopping_member_keeps_the_connections_on_which_an_unmoved_job_may_send(amqp: Amqp, monkeypatch) -> None:
    monkeypatch.setattr(returning, "_MOVE_S", 3600)
    worker, _ = await start_jobs(amqp, b"job")
    sender = await amqp.channel()
    stopping = asyncio.create_task(amqp.server.wait_for_acks(1))
    assert ending(await worker.client.wait_for_end()) == ("connection", 320)
    await stopping
    assert amqp.connection_of(sender.client).is_open


@pytest.mark.parametrize("has_returned", [False, True])
async def test_stop_during_a_drain_still_waits_for_the_worker(amqp: Amqp, monkeypatch, has_returned: bool) -> None:
    async def wait_for_port(times: int) -> None:
        await until(lambda: [each["event"] for each in amqp.logs].count("amqp_port_reopened") == times)

    monkeypatch.setattr(returning, "_MOVE_S", 0.01)
    monkeypatch.setattr(returning, "_RETURN_S", 3600)
    worker, _ = await start_jobs(amqp, b"job")
    requested = asyncio.create_task(amqp.server.wait_for_acks(3600))
    await worker.client.wait_for_end()
    for client in amqp.clients:
        await client.drop()
    await wait_for_port(1)
    if has_returned:
        await fetch_resumed(await connect(amqp, 1, connections=[0]))
    requested.cancel()
    await asyncio.wait([requested])
    stopping = asyncio.create_task(amqp.server.wait_for_acks(3600))
    await wait_for_port(2)
    [job] = await fetch_resumed(later := await connect(amqp, 2, connections=[0, 1]))
    later.send("basic.ack", delivery_tag=job["delivery_tag"])
    await stopping
    assert counts(amqp) == (0, 0)


@pytest.mark.slow
async def test_removal_waits_for_the_grace_only_of_a_worker_with_jobs(amqp: Amqp, monkeypatch) -> None:
    monkeypatch.setattr(connection, "FORCED_CLOSE_GRACE_S", 3600)
    monkeypatch.setattr(connection, "IDLE_GRACE_S", 0.01)
    monkeypatch.setattr(returning, "_MOVE_S", 3600)
    await start_jobs(amqp, b"job")
    await connect(amqp, 0, secret=SECRET.upper())
    await amqp.context.activity.request_drain(amqp.api.log.status().member, HANG_S)
    leaving = asyncio.create_task(amqp.server.drain_on_request(unready_s=0, within_s=3600, turns=1))
    for client in amqp.clients[-2:]:
        await client.wait_for_end()
    for client in amqp.clients:
        await client.drop()
    await until(lambda: len(list(amqp.api.log.machine.connections())) == 1)
    assert counts(amqp) == (0, 1)
    leaving.cancel()
    await asyncio.wait([leaving])


async def test_only_member_waits_for_the_jobs(amqp: Amqp) -> None:
    worker, _ = await start_jobs(amqp, b"job")
    await amqp.server.wait_for_acks(0.3, is_alone=True)
    assert amqp.connection_of(worker.client).is_open


async def test_stopping_member_closes_the_other_consumers_of_the_worker(amqp: Amqp) -> None:
    worker, _ = await start_jobs(amqp, b"job")
    own = await worker.client.channel()
    await fill(own, "other", b"message")
    await own.call("basic.consume", queue="other")
    await own.receive()
    await amqp.server.drain(0.1)
    await until(lambda: (counts(amqp), counts(amqp, "other")) == ((0, 1), (1, 0)))


async def test_member_without_a_leader_sends_the_worker_on_and_keeps_its_jobs(member: Amqp, monkeypatch) -> None:
    monkeypatch.setattr("sybline.limits.RESUMABLE_LEADERLESS_S_MAX", 0.02)
    monkeypatch.setattr(grace, "_POLL_S", 0.01)
    monkeypatch.setattr(connection, "CLOSE_S", 0.05)
    worker, _ = await start_jobs(member, b"job")
    member.api.log.has_leader = False
    assert ending(await worker.client.wait_for_end()) == ("connection", 320)
    member.api.log.has_leader = True
    await pass_time(member, 10)
    assert len(await fetch_resumed(await connect(member, 1, connections=[0]))) == 1


async def test_resumed_job_keeps_its_age_for_the_consumer_timeout(member: Amqp) -> None:
    await with_queue(member, b"stuck", arguments={"x-consumer-timeout": 60_000})
    worker = await connect(member, 0)
    await worker.call("basic.consume", queue="q")
    await worker.receive()
    await pass_time(member, 50)
    later = await connect(member, 1, connections=[0])
    await fetch_resumed(later)
    await pass_time(member, 15)
    assert ending(await later.receive()) == ("channel", 406)


async def test_receipt_of_a_publisher_is_replaced(member: Amqp) -> None:
    publisher = await with_queue(member)
    worker = await connect(member, 0)
    await worker.call("basic.consume", queue="q")
    for _ in range(2):
        publisher.publish("q", b"job", headers={"x-sybline-receipt": "forged", "own": 1})
    jobs = await take(worker, 2)
    assert len({"forged", *receipts(jobs)}) == 3
    assert jobs[0].properties["headers"]["own"] == 1


@pytest.mark.parametrize(
    "arguments", [{"grace": 300_001}, {"grace": "1s"}, {"connections": 1}, {"release": [7]}, {"lease": 1}]
)
async def test_invalid_argument_closes_the_channel(member: Amqp, arguments: dict[str, Any]) -> None:
    channel = await connect(member, 0)
    assert ending(await channel.ask("queue.declare", queue=RESUME, arguments=arguments)) == ("channel", 406)


@pytest.mark.parametrize("identity", [True, {"worker": "short", "connection": 1}, {"worker": SECRET, "connection": 0}])
async def test_invalid_or_repeated_identity_is_rejected(member: Amqp, identity: object) -> None:
    await connect(member, 0)
    assert ending(await (await member.dial()).log_in(properties={"sybline.resume": identity})) == ("connection", 530)


async def test_plain_client_reaches_a_queue_with_the_name_of_an_extension(member: Amqp) -> None:
    async with python_client.connect(member.api) as broker:
        await broker.create_queue(RESUME)
        await broker.publish(RESUME, b"job")
    channel = await member.channel()
    assert (await channel.call("queue.declare", queue=RESUME, passive=True))["message_count"] == 1
    assert (await channel.call("basic.get", queue=RESUME)).body == b"job"
