"""What a memory alarm does not block stays below the memory limit (Z-8)."""

import asyncio
import threading

import pytest

from sybline import limits
from sybline.auth import passwords
from sybline.delivery.alarm_windows import ACKS_PER_MESSAGE, PROBE_MS, WINDOW_MIN
from sybline.errors import HashingOverloaded, Overloaded
from sybline.replication.pressure import ClusterAlarms, Resource, ResourceAlarm
from sybline.util.memory_room import MemoryRoom
from tests.support.python_client import connect
from tests.support.refusals import refused
from tests.support.tenants import confirming, drain
from tests.support.waiting import HANG_S, wait_for


@pytest.fixture
def api(amqp):
    return amqp.api


def use(api, mib):
    api.memory = mib * limits.MIB, 256 * limits.MIB
    api.log.short = ResourceAlarm(1, Resource.MEMORY) if mib > 205 else None


async def fill(broker, *queues):
    for queue in queues:
        await broker.create_queue(queue, max_attempts=9, dead_letters=True)
        await broker.publish_many(queue, [b"job"] * 100)


@pytest.mark.parametrize(("used_mib", "hashes"), [(100, 2), (186, 1), (208, 1), (225, 0)])
def test_hashes_begin_only_while_they_fit(used_mib, hashes):
    room = MemoryRoom(lambda: (used_mib * limits.MIB, 256 * limits.MIB))
    assert room.begin_hash() + room.begin_hash() == hashes


@pytest.mark.parametrize(("used_mib", "passing_mib"), [(236, 32), (237, 0)])
def test_hash_is_exempt_from_the_alarm_unless_the_limit_is_close(used_mib, passing_mib):
    used = iter((100, used_mib))
    room = MemoryRoom(lambda: (next(used) * limits.MIB, 256 * limits.MIB))
    assert room.passing_bytes() == 0
    assert room.begin_hash()
    assert room.passing_bytes() == passing_mib * limits.MIB


async def test_password_checks_take_turns_during_an_alarm(api, monkeypatch):
    running, scrypt = threading.Lock(), passwords._scrypt

    def alone(*arguments):
        assert running.acquire(blocking=False), "two hashes ran at once"
        threading.Event().wait(0.01)
        running.release()
        return scrypt(*arguments)

    monkeypatch.setattr(passwords, "_scrypt", alone)
    use(api, 208)
    await asyncio.gather(*(api.hasher.hash("secret", deadline_s=HANG_S) for _ in range(3)))


async def test_without_room_a_known_password_works_and_a_new_one_waits_until_its_deadline(api, monkeypatch):
    stored = await api.hasher.hash("secret", deadline_s=HANG_S)
    assert await api.hasher.verify("secret", stored, deadline_s=HANG_S)
    use(api, 230)
    assert await api.hasher.verify("secret", stored, deadline_s=HANG_S)
    waiting = asyncio.create_task(api.hasher.verify("other", stored, deadline_s=HANG_S))
    assert not (await asyncio.wait([waiting], timeout=0.06))[0]
    use(api, 208)
    assert await waiting is False
    use(api, 230)
    monkeypatch.setattr(passwords, "_ROOM_WAIT_S_MAX", 0.01)
    with pytest.raises(HashingOverloaded, match="memory for a password check"):
        await api.hasher.verify("other", stored, deadline_s=HANG_S)


@pytest.mark.slow
@pytest.mark.parametrize("fail", [lambda each: each.reject(), lambda each: each.nack(delay=600)])
async def test_failing_consumer_is_held_until_the_alarm_clears_and_a_healthy_one_is_not(api, fail):
    async with connect(api) as broker:
        await fill(broker, "failing", "healthy")
        use(api, 216)
        async with broker.consume("failing", prefetch=50) as failing, broker.consume("healthy") as healthy:
            for _ in range(WINDOW_MIN):
                await fail(await failing.receive(HANG_S))
            for _ in range(100):
                (await healthy.receive(HANG_S)).ack()
            assert api.log.machine.queue("failing").ready == 100 - WINDOW_MIN
            use(api, 100)
            await wait_for(lambda: api.log.machine.queue("failing").leased == 50, what="a full prefetch")


async def test_window_of_pollers_widens_with_time_and_with_acks(amqp):
    api = amqp.api
    async with connect(api) as broker, api.client() as client:
        await fill(broker, "q")
        use(api, 216)
        for _ in range(ACKS_PER_MESSAGE // WINDOW_MIN):
            await client.batch_ack("q", [id_ for id_, _ in await client.fetch("q", 100)])
        assert [len(await client.fetch("q", 100)) for _ in range(2)] == [WINDOW_MIN + 1, 0]
        assert await drain(await confirming(amqp), "q") == []
        api.clock.now_s += PROBE_MS / 1000
        assert [len(await client.fetch("q", 100)) for _ in range(2)] == [1, 0]


def test_disk_alarm_does_not_hide_a_memory_alarm():
    alarms = ClusterAlarms(frozenset({1}))
    for resources in ({Resource.DISK}, {Resource.MEMORY}, set(Resource)):
        alarms.record_alarms(1, resources)
        assert alarms.resource_alarm(1).includes_memory == (Resource.MEMORY in resources)


async def test_room_of_a_password_check_goes_neither_to_lasting_queues_nor_to_records_of_acks(api):
    async with connect(api) as broker, api.client() as client:
        use(api, 208)
        await client.create_queue("fits")
        use(api, 100)
        await fill(broker, "q")
        use(api, 216)
        with refused("UNAVAILABLE", "memory for new queues"):
            await client.create_queue("new")
        await client.create_queue("fits")
        await broker.create_queue("of-a-worker", auto_delete=True)
        await client.ack("q", (await client.fetch("q", 1))[0][0])
        assert not len(api.log.machine._state.retries.rows)


async def test_last_memory_is_rationed_among_new_clients(api):
    async with api.client() as running, api.client() as new:
        use(api, 240)
        room = api.api_context.room
        for _ in range(16):
            room.admit("channels")
        with pytest.raises(Overloaded, match="memory for new channels"):
            room.admit("channels")
        api.clock.now_s += 1
        room.admit("channels")
        use(api, 250)
        await new.logout()
        with refused("UNAVAILABLE", "memory for new sessions"):
            await new.login()
        await running.login(resume=True)


async def test_moves_that_timers_will_make_are_counted_in_advance(api):
    async with connect(api) as broker:
        await broker.create_queue("dropping")
        await broker.create_queue("moving", dead_letters=True, max_attempts=1)
        await broker.publish_many("dropping", [b"job"] * 101, ttl=600)
        assert api.log.machine.timer_growth_bytes() == 0
        await broker.publish_many("moving", [b"job"] * 101, ttl=600)
        await broker.publish_many("dropping", [b"job"] * 101, delay=600)
        assert api.log.machine.timer_growth_bytes() == 200 * 34
