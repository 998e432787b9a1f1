"""Results over the AMQP tunnel, as the backends of job frameworks use them (ADR-0081)."""

import asyncio
from asyncio import to_thread

import pytest

from sybline import limits
from sybline.client.amqp_workers.outages import is_outage
from sybline.client.amqp_workers.tunnel import CallRejectedError
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine import commands as c
from sybline.state_machine.table_shares import SPARE_BYTES_SETTING
from sybline.v1.results_pb2 import NewResult
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.refusals import refused
from tests.support.tenants import call
from tests.support.tunnels import open_results
from tests.support.waiting import HANG_S, wait_for


@pytest.fixture
async def connect(amqp):
    tunnels = []

    def connect(user=ADMIN):
        results, tunnel = open_results(
            [f"127.0.0.1:{amqp.server.port}"], user, ADMIN_PASSWORD if user == ADMIN else user
        )
        tunnels.append(tunnel)
        return results

    yield connect
    for each in tunnels:
        each.close()


async def test_wait_gets_progress_and_the_end_also_after_a_lost_connection(amqp, connect) -> None:
    reader, writer, waiters = connect(), connect(), amqp.context.services.results._waiters
    updates = reader.wait(["job"], HANG_S, progress=True)
    for status in ("running", "succeeded"):
        update = asyncio.ensure_future(to_thread(next, updates))
        await wait_for(lambda: waiters, what="the reader waits")
        if status == "succeeded":
            for each in list(amqp.server._connections):
                each.wire.abort()
        await to_thread(writer.store, NewResult(queue="q", key="job", value=status.encode(), status=status))
        assert ((await update).status, (await update).value) == (status, status.encode())
    await to_thread(writer.forget, ["job"])
    with pytest.raises(TimeoutError, match="job has not ended"):
        await to_thread(list, reader.wait(["job"], 0))


@pytest.mark.parametrize(("is_leader", "barriers"), [(True, 0), (False, 1)])
async def test_only_the_leaders_own_later_commit_spares_a_wait_its_read_barrier(amqp, connect, is_leader, barriers):
    reader, writer, log = connect(), connect(), amqp.api.log
    for each in (reader, writer):
        await to_thread(each.get, ["logs in"])
    log.is_leader, before = is_leader, log.barriers
    result = asyncio.ensure_future(to_thread(next, reader.wait(["job"], HANG_S)))
    await wait_for(lambda: amqp.context.services.results._waiters, what="the reader waits")
    await to_thread(writer.store, NewResult(queue="q", key="job"))
    await result
    assert log.barriers - before == barriers
    await to_thread(list, reader.wait(["job"], HANG_S))
    assert log.barriers - before == barriers + 1


async def test_many_and_large_results_are_stored_and_read_in_batches_during_an_alarm(amqp, connect) -> None:
    amqp.api.log.short, results = ResourceAlarm(1, Resource.MEMORY), connect()
    values = {str(number): b"" for number in range(1_100)} | {name: name.encode() * 900_000 for name in "abc"}
    parts = [NewResult(queue="q", key=key, value=value, counter="chord", add=1) for key, value in values.items()]
    assert list((await to_thread(results.store, *parts)).counts) == list(range(1, len(values) + 1))
    assert {key: each.value for key, each in (await to_thread(results.get, values)).items()} == values
    assert {each.key: each.value for each in await to_thread(list, results.wait(values, HANG_S))} == values


@pytest.mark.parametrize("excess", [1, 3 * limits.MIB])
async def test_result_that_is_too_large_names_the_limit_and_is_no_outage(connect, excess) -> None:
    results = connect()
    with pytest.raises(CallRejectedError, match=f"limits.body_bytes_max allows {limits.BODY_BYTES_DEFAULT}") as raised:
        await to_thread(results.store, NewResult(queue="q", key="a", value=bytes(limits.BODY_BYTES_DEFAULT + excess)))
    assert not is_outage(raised.value)
    assert (await to_thread(results.store, NewResult(queue="q", key="a"))).stored == [True]


@pytest.mark.parametrize(("max_bytes", "max_share"), [(5, None), (None, 1)])
async def test_results_wait_at_the_limits_of_their_own_virtual_host(amqp, max_bytes, max_share) -> None:
    api, results = amqp.api, [NewResult(queue="q", key=each) for each in "ab"]
    api.log.apply(c.PutVhost(api.admin, "shop", c.VhostSettings(max_bytes=max_bytes), max_share))
    api.log.apply(c.AdoptSettings(((SPARE_BYTES_SETTING, "20000"),)))
    async with api.client() as client:
        for vhost in ("/", "shop", "/"):
            await call(client, vhost, "StoreResults", results=results)
        with refused("RESOURCE_EXHAUSTED", "results of the virtual host"):
            await call(client, "shop", "StoreResults", results=results)
        await call(client, "shop", "ForgetResults", keys=["a", "b"])
        await call(client, "shop", "StoreResults", results=results)


async def test_result_of_another_queue_is_withheld_and_a_peek_needs_its_own_permission(amqp, connect) -> None:
    api = amqp.api
    await api.add_user("ann")
    api.log.apply(c.CreateRole(api.admin, "own", "", (c.Permission("GetMessages", ("own",), ()),)))
    api.log.apply(c.AssignRole(api.admin, "ann", "own"))
    await to_thread(connect().store, NewResult(queue="q", key="job", value=b"secret"))
    ann = connect("ann")
    assert await to_thread(ann.get, ["job"]) == {}
    with pytest.raises(TimeoutError, match="may neither send to nor consume"):
        await to_thread(list, ann.wait(["job"], 0))
    with pytest.raises(CallRejectedError, match="permission"):
        await to_thread(ann.store, NewResult(queue="q", key="job"))
    async with api.client("ann") as client, api.client() as admin:
        assert not (await call(client, "/", "GetResults", keys=["job"], peek=True)).results
        with refused("PERMISSION_DENIED", "PeekQueue"):
            await call(client, "/", "GetResults", keys=["job"], queue="q", peek=True)
        [seen] = (await call(admin, "/", "GetResults", keys=["job"], peek=True, value_bytes_max=3)).results
        assert (seen.value, seen.value_bytes) == (b"sec", 6)
