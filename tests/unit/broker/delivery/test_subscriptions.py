"""Consumers of queues that track them: one active consumer, takeover, and the end of temporary queues (T-9)."""

import asyncio

import pytest

from sybline import limits
from sybline.state_machine.commands import ConfigureQueue, DeclareQueue, DeleteQueue, Tick
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Reason
from tests.support.waiting import wait_for
from tests.unit.broker.delivery.multiplexers import Scene


def scene_with(**features):
    scene = Scene(members=2)
    scene.log.apply(DeclareQueue(scene.root, "t", "t", 100, -1, False, features=QueueFeatures(**features)))
    return scene


async def close(scene, worker, *, member=0, is_broken=False):
    closed = asyncio.get_running_loop().create_future()
    scene.consumers[member].close(worker.consumer, closed.set_result, is_broken=is_broken)
    await closed


async def pass_time(scene, milliseconds, *, alive=(0, 1)):
    """Let time pass in steps of one renewal, in which only the living members renew."""
    for step_ms in (*[4_000] * (milliseconds // 4_000), milliseconds % 4_000):
        scene.log.advance(step_ms / 1000)
        for member in alive:
            scene.consumers[member]._renew()
        await scene.publish("q")  # It is committed after the renewals.
        scene.log.apply(Tick())


async def test_standby_consumer_adds_no_raft_entries_and_gets_messages_in_order_after_failover():
    scene = scene_with(single_active_consumer=True)
    first = await scene.consume(1, "t")
    second = await scene.consume(10, "t", member=1)
    for _ in range(3):
        await scene.publish("t")
    assert (len(first.received), second.received) == (1, [])
    scene.kinds()
    await scene.publish("t")
    assert scene.kinds() == ["Enqueue"]
    await close(scene, first, is_broken=True)
    await wait_for(lambda: len(second.received) == 4, what="the takeover")
    assert second.received == sorted(second.received)
    assert second.received[0] == first.received[0]


async def test_reconnected_single_active_consumer_stays_active_and_gets_messages_after_its_old_rpc_closes():
    scene = scene_with(single_active_consumer=True)
    old = await scene.consume(1, "t", name="a")
    other = await scene.consume(10, "t", name="b")
    await scene.publish("t")
    await scene.publish("t")
    old.consumer.drain()
    new = await scene.consume(10, "t", member=1, name="a")
    await scene.publish("q")
    assert new.received == []
    old.ack(old.received)
    await close(scene, old)
    await wait_for(lambda: len(new.received) == 1, what="the second message")
    assert other.received == []


async def test_active_consumer_is_replaced_only_if_its_member_is_dead():
    scene = scene_with(single_active_consumer=True)
    first = await scene.consume(10, "t", acks=True)
    second = await scene.consume(10, "t", member=1)
    await pass_time(scene, 3 * limits.SUBSCRIPTION_MS)
    await scene.publish("t")
    await wait_for(lambda: first.received and first.consumer.is_settled, what="the first message")
    await pass_time(scene, limits.SUBSCRIPTION_MS + 1, alive=(1,))
    await scene.publish("t")
    await wait_for(lambda: second.received, what="the takeover")
    assert len(first.received) == 1
    scene.consumers[0]._renew()
    assert first.consumer.is_draining


@pytest.mark.parametrize("option", ["exclusive", "auto_delete"])
async def test_temporary_queue_survives_a_reconnect_and_is_deleted_when_its_consumer_closes(option):
    scene = scene_with(**{option: True})
    await close(scene, await scene.consume(1, "t", name="a"), is_broken=True)
    await pass_time(scene, limits.SUBSCRIPTION_LINGER_MS - 1)
    again = await scene.consume(1, "t", member=1, name="a")
    await pass_time(scene, 2 * limits.UNCLAIMED_QUEUE_MS)
    assert scene.log.machine.queue("t") is not None
    await close(scene, again, member=1)
    assert scene.log.machine.queue("t") is None


async def test_temporary_queue_is_deleted_if_its_client_does_not_reconnect():
    scene = scene_with(auto_delete=True)
    await close(scene, await scene.consume(1, "t", name="a"), is_broken=True)
    await pass_time(scene, limits.SUBSCRIPTION_LINGER_MS + 1)
    assert scene.log.machine.queue("t") is None


async def test_a_second_consumer_of_an_exclusive_queue_is_rejected_and_leaks_nothing():
    scene = scene_with(exclusive=True)
    await scene.consume(1, "t", name="a")
    rejected = await scene.consumers[1].open(scene.root, "t", lambda: None, "b")
    assert rejected.reason is Reason.QUEUE_LOCKED
    assert not scene.multiplexers[1].scheduler.has_consumers()
    assert scene.log.machine.queue("t").consumers == 1


async def test_a_standby_consumer_learns_that_its_queue_was_deleted():
    scene = scene_with(single_active_consumer=True)
    await scene.consume(1, "t")
    standby = await scene.consume(1, "t", member=1)
    await scene.log.propose(DeleteQueue(scene.root, "t"), deadline_s=1)
    await wait_for(lambda: standby.consumer.failure, what="the failure")
    assert standby.consumer.failure.reason is Reason.QUEUE_NOT_FOUND


async def test_existing_consumer_keeps_its_queue_alive_after_queue_expiry_is_enabled():
    scene = Scene()
    worker = await scene.consume(1, "r")
    scene.log.apply(ConfigureQueue(scene.root, "r", 10, -1, 0, QueueFeatures(expires_ms=1_000)))
    await pass_time(scene, 2 * limits.SUBSCRIPTION_MS, alive=(0,))
    assert not worker.consumer.is_draining
    assert scene.log.machine.queue("r").consumers == 1
    await close(scene, worker)
    assert scene.log.machine.queue("r").consumers == 0


async def test_enabling_single_active_consumer_keeps_only_the_first_consumer_active():
    scene = Scene()
    first, second = await scene.consume(10, "r"), await scene.consume(10, "r")
    scene.log.apply(ConfigureQueue(scene.root, "r", 10, -1, 0, QueueFeatures(single_active_consumer=True)))
    await asyncio.gather(scene.publish("r"), scene.publish("r"))
    await pass_time(scene, 4_000, alive=(0,))
    await wait_for(lambda: len(first.received) == 2, what="both messages")
    assert second.received == []
