"""Requests of many connections are batched into few log entries, and each caller gets its own outcome."""

import asyncio

import pytest

from sybline import limits
from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.delivery import batcher, consumer, consumers, multiplexer, scheduler
from sybline.delivery.shared_credit import SharedCredit
from sybline.errors import DeadlinePassed, NoLeader
from sybline.replication.calls import codec
from sybline.service.header_sets import amqp_header_set
from sybline.state_machine.commands import (
    AddBinding,
    Caller,
    ConsumerBatch,
    DeclareExchange,
    DeclareQueue,
    DeleteQueue,
    DeliveryOptions,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
)
from sybline.state_machine.declared.binding_arguments import write_arguments
from sybline.state_machine.metadata.headers import shared_headers
from sybline.state_machine.replies import Enqueued, Reason, Rejected, Replies
from tests.support.replicas import batch, frame
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.delivery.call_counts import count_calls
from tests.unit.broker.delivery.multiplexers import Scene


async def until(condition, what: str) -> None:
    await wait_for(condition, what=what, poll_s=0)


async def renewals(count: int = 3) -> None:
    """Wait for the given number of renewal periods. Timers fire in order, even on a slow machine."""
    for _ in range(count):
        await asyncio.sleep(1.5 * consumers.RENEW_S)


@pytest.fixture
async def quick_timers():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(consumers, "RENEW_S", 0.01)
        patch.setattr(consumer, "RETRY_S", 0.01)
        yield
    await asyncio.sleep(0.02)  # A short timer that fired while the loop closes would leave a task that never starts.


# --- batches ---
async def test_publishes_leases_and_acks_of_all_queues_are_batched_into_two_log_entries() -> None:
    scene = Scene()
    workers = [await scene.consume(2, queue) for queue in "qr" * 10]
    for expected in (1, 2):
        outcomes = await asyncio.gather(*(scene.publish(queue) for queue in "qr" * 10))
        await until(lambda n=expected: all(len(each.received) == n for each in workers), "all have a message")
        assert {type(each) for each in outcomes} == {Enqueued}
        assert scene.kinds() == ["EnqueueBatch", "ConsumerBatch"]
        for each in workers:
            each.ack(each.received[-1:])
    assert scene.log.machine.queue("q").counters.settled == 10


async def test_batch_groups_publishes_by_destination_and_preserves_per_caller_order_and_results() -> None:
    def add(command, *, deadline_s):
        reply = asyncio.get_running_loop().create_future()
        reply.set_result(Replies(tuple(each.bodies for each in command.commands)))
        return reply

    publishes, outcomes = batcher.Batcher(EnqueueBatch), []
    for name in (b"1q", b"2r", b"3q", b"2q", b"4r", b"5q"):  # The caller and the routing key.
        command = batch(Caller("root", name[:1]), (name[1:].decode(), name))
        publishes.add(command, lambda outcome, name=name: outcomes.append((name, outcome)), 30.0, 1)
    publishes.flush(add)
    await asyncio.sleep(0)
    assert outcomes == [(name, name) for name in (b"1q", b"3q", b"5q", b"2r", b"2q", b"4r")]


async def test_messages_are_delivered_in_order_when_lease_commands_commit_out_of_order() -> None:
    scene, held = Scene(), []
    await asyncio.gather(scene.publish(), scene.publish())

    def hold(command, *, deadline_s):
        held.append((command, asyncio.get_running_loop().create_future()))
        return held[-1][1]

    worker = await scene.consume(0)
    scene.log.propose_nowait = hold
    for count in (1, 2):
        worker.consumer.add_credit(1)
        await until(lambda count=count: len(held) == count, "a lease is proposed")
    for reply, future in [(scene.log.apply(command), future) for command, future in reversed(held)]:
        future.set_result(reply)
        scene.multiplexers[0].on_replied(future)
    scene.log.advance(0)
    first, second = worker.received
    assert first < second


@pytest.mark.parametrize(("prefetch", "backlog", "urgent"), [(1, 2, 1), (1, 0, 0), (2, 4, 0)])
async def test_with_prefetch_1_acks_and_the_next_deliveries_share_one_log_entry_without_a_linger_delay(
    monkeypatch: pytest.MonkeyPatch, prefetch: int, backlog: int, urgent: int
) -> None:
    scene = Scene()
    await asyncio.gather(*(scene.publish() for _ in range(2 * prefetch + backlog)))
    workers = [await scene.consume(prefetch) for _ in range(2)]
    await until(lambda: all(len(each.received) == prefetch for each in workers), "both have their messages")
    scene.kinds()
    requests, request_flush = [], scene.log.request_flush
    monkeypatch.setattr(
        scene.log, "request_flush", lambda is_urgent=False: requests.append(is_urgent) or request_flush()
    )
    for worker, expected in zip(workers, (0, urgent), strict=True):
        worker.ack(worker.received)
        worker.consumer.add_credit(prefetch)
        assert sum(requests) == expected
    await until(lambda: all(each.consumer.is_settled for each in workers), "the acks are committed")
    assert scene.kinds() == ["ConsumerBatch"]
    assert sum(len(each.received) for each in workers) == 2 * prefetch + backlog


@pytest.mark.parametrize(("slots", "other_queue", "urgent"), [(2, 0, 1), (3, 1, 0), (0, 0, 0)])
async def test_acks_do_not_linger_once_all_slots_of_a_worker_are_free(
    monkeypatch: pytest.MonkeyPatch, slots: int, other_queue: int, urgent: int
) -> None:
    scene, shared = Scene(), SharedCredit()
    await asyncio.gather(*map(scene.publish, "qqqq" + "r" * other_queue))
    shared.set_limit(2)
    if slots:
        shared.set_slots(slots, (), revision=1)
    worker, other = await scene.consume(0), await scene.consume(0, "r")
    for each in (worker, other):
        each.consumer.share_credit(shared)
        each.consumer.add_credit(2)
    await until(lambda: (len(worker.received), len(other.received)) == (2, other_queue), "all slots are taken")
    requests, request_flush = [], scene.log.request_flush
    monkeypatch.setattr(
        scene.log, "request_flush", lambda is_urgent=False: requests.append(is_urgent) or request_flush()
    )
    for position, expected in zip(worker.received, (0, urgent), strict=True):
        worker.ack([position])
        worker.consumer.add_credit(1)
        assert sum(requests) == expected


async def test_ack_lingers_for_its_whole_time_after_an_earlier_ack_has_shared_a_commit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene = Scene()
    await asyncio.gather(scene.publish(), scene.publish())
    worker = await scene.consume(2)
    await until(lambda: len(worker.received) == 2, "it has both messages")
    earlier_s = multiplexer.ACK_LINGER_S
    worker.ack(worker.received[:1])
    await scene.publish()
    await until(lambda: worker.consumer.is_settled, "the first ack is committed")
    monkeypatch.setattr(multiplexer, "ACK_LINGER_S", HANG_S)
    worker.ack(worker.received[1:])
    await asyncio.sleep(2 * earlier_s)
    assert not worker.consumer.is_settled


async def test_rejected_publish_does_not_fail_the_others_in_its_batch() -> None:
    scene = Scene()
    before, rejected, after = await asyncio.gather(scene.publish(), scene.publish("nowhere"), scene.publish())
    assert (type(before), rejected.reason, type(after)) == (Enqueued, Reason.KEY_NOT_FOUND, Enqueued)
    assert scene.kinds() == ["EnqueueBatch"]


async def test_caller_timeout_does_not_fail_other_callers() -> None:
    scene = Scene()
    scene.log.released.clear()
    patient, impatient = scene.publish(), scene.publish(deadline_s=0.01)
    assert isinstance(await impatient, DeadlinePassed)
    scene.log.released.set()
    assert isinstance(await patient, Enqueued)


async def test_large_publish_gets_its_own_log_entry_and_stays_in_order() -> None:
    scene = Scene()
    bodies = [b"1", b"22", bytes(batcher.BATCH_BYTES_MAX), b"4444", b"55555"]
    await asyncio.gather(*(scene.publish(body=body) for body in bodies))
    assert scene.kinds() == ["EnqueueBatch", "Enqueue", "EnqueueBatch"]
    assert [each.size_bytes for each in scene.log.machine.peek("q", 0)] == list(map(len, bodies))


async def test_a_command_that_cannot_be_encoded_fails_its_caller_and_not_the_member() -> None:
    def add(command, *, deadline_s):
        return codec.encode_request(1, 1, 0, command)

    commands, outcome = batcher.Batcher(ConsumerBatch), asyncio.get_running_loop().create_future()
    commands.add(LeaseMessages(Caller("root", b"c"), "q", 1 << 64, 1, 1), outcome.set_result, 30.0, 1)
    commands.flush(add)
    assert (await outcome).reason is Reason.INTERNAL


async def test_publishes_are_split_across_log_entries_when_the_batch_limit_is_reached(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(batcher, "BATCH_WEIGHT_MAX", 3)
    scene = Scene()
    await asyncio.gather(*(scene.publish() for _ in range(7)))
    assert scene.kinds() == ["EnqueueBatch", "EnqueueBatch", "Enqueue"]


async def test_long_topic_keys_split_a_publish_batch_and_matching_stops_at_the_routing_step_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(batcher, "BATCH_WEIGHT_MAX", 6)
    monkeypatch.setattr(limits, "FRAME_ROUTE_STEPS_MAX", 50)
    scene = Scene()
    scene.log.apply(DeclareExchange(scene.root, "x", "topic", ""))
    scene.log.apply(AddBinding(scene.root, "x", "#", "q", False))
    outcomes: list[object] = []
    keys = ["a." * 120 + end for end in "1234"]
    for key in keys[:2]:
        scene.multiplexers[0].publish(frame(scene.root, (key, b"x"), exchanges=("x",)), outcomes.append)
    await until(lambda: len(outcomes) == 2, "both are applied")
    assert scene.kinds() == ["EnqueueFrame"] * 2
    command = frame(scene.root, *((key, b"x") for key in keys[2:]), exchanges=("x", "x"))
    scene.multiplexers[0].publish(command, outcomes.append)
    await until(lambda: len(outcomes) == 3, "the third is applied")
    assert ("x", keys[3], b"") not in scene.log.machine._state.vhosts[0].exchanges._cache


@pytest.mark.parametrize(("exchange", "headers"), [("amq.headers", {"to": "all"}), ("amq.direct", {"CC": ["all"]})])
async def test_publishes_routed_to_many_queues_by_headers_or_cc_get_separate_log_entries(
    monkeypatch: pytest.MonkeyPatch, exchange: str, headers: dict[str, object]
) -> None:
    monkeypatch.setattr(batcher, "BATCH_WEIGHT_MAX", 10)
    scene = Scene()
    scene.log.apply(AddBinding(scene.root, exchange, "all", "amq.fanout", True, write_arguments({"to": "all"})))
    for name in map(str, range(20)):
        scene.log.apply(DeclareQueue(scene.root, name, name, 10, -1, False))
        scene.log.apply(AddBinding(scene.root, "amq.fanout", "", name))
    stored = amqp_header_set(join_properties({"headers": encode_table(headers)}), has_copies="CC" in headers)
    command = frame(scene.root, ("k", b"x"), exchanges=(exchange,), headers=shared_headers(stored))
    outcomes: list[object] = []
    for _ in range(2):
        scene.multiplexers[0].publish(command, outcomes.append)
    await until(lambda: len(outcomes) == 2, "both are applied")
    assert (scene.kinds(), scene.log.machine.queue("19").ready) == (["EnqueueFrame"] * 2, 2)


async def test_topic_matching_for_a_publish_forwarded_by_a_follower_stops_at_the_routing_step_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "FRAME_ROUTE_STEPS_MAX", 50)
    scene = Scene()
    scene.log.apply(DeclareExchange(scene.root, "x", "topic", ""))
    scene.log.apply(AddBinding(scene.root, "x", "#", "q", False))
    scene.multiplexers[0].scheduler.adjust_consumer_count("q", 1)
    keys = ["a." * 120 + end for end in "12"]
    scene.multiplexers[0].on_proposed(frame(scene.root, *((key, b"x") for key in keys), exchanges=("x", "x")))
    assert list(scene.log.machine._state.vhosts[0].exchanges._cache) == [("x", keys[0], b"")]


async def test_the_acks_of_several_requests_become_one_command_even_if_they_overlap() -> None:
    scene = Scene()
    await asyncio.gather(*(scene.publish() for _ in range(3)))
    worker = await scene.consume(3)
    await until(lambda: worker.received, "the messages are delivered")
    scene.kinds()
    for positions in (worker.received[2:], worker.received[:2], worker.received[1:2]):
        worker.ack(positions)
    await until(lambda: worker.consumer.is_settled, "the acks are committed")
    assert (scene.kinds(), worker.consumer.settlements.committed_tag, worker.consumer.settlements.too_late) == (
        ["Ack"],
        3,
        0,
    )
    assert scene.log.machine.queue("q").counters.settled == 3


# --- leases ---
async def test_lease_proposed_for_a_rejected_publish_is_not_repeated_while_the_queue_is_empty() -> None:
    scene = Scene()
    worker = await scene.consume(1)
    logged_out = Caller("root", b"no session")
    outcome = asyncio.get_running_loop().create_future()
    scene.multiplexers[0].publish(batch(logged_out, ("q", b"x")), outcome.set_result)
    assert await outcome == Rejected(Reason.UNAUTHENTICATED)
    await scene.publish("r")
    await scene.publish("r")
    assert (scene.kinds(), worker.received) == (["Enqueue", "LeaseMessages", "Enqueue", "Enqueue"], [])


async def test_leader_leases_for_its_consumers_only_the_forwarded_messages_that_the_follower_did_not_lease() -> None:
    scene = Scene()
    await scene.consume(10)
    multiplexer, proposed = scene.multiplexers[0], []
    without_key = EnqueueRun(7, 1, 1)  # A peer's command is not validated yet.
    multiplexer.on_proposed(Enqueue(scene.root, ("q",), (EnqueueRun(0, 5, 1), without_key), memoryview(b"123456")))
    multiplexer.on_proposed(Enqueue(scene.root, ("q",), (EnqueueRun(0, 5, 1),), memoryview(b"12345")))
    delayed = EnqueueFrame(
        scene.root, ("q",), (EnqueueRun(0, 1, 1),), memoryview(b"6"), delivery_options=(DeliveryOptions(delay_ms=1),)
    )
    multiplexer.on_proposed(delayed)
    multiplexer.on_proposed(LeaseMessages(scene.root, "q", 2, limits.MIB, 1_000))
    multiplexer.flush(lambda command, deadline_s: proposed.append(command) or asyncio.Future())
    assert [each.amount for each in proposed] == [3]


async def test_deliveries_are_batched_to_one_consumer_if_consumers_are_fast_and_spread_evenly_if_they_are_slow() -> (
    None
):
    for work_s, expected in ((0.001, [5, 1]), (1.0, [3, 3])):
        scene = Scene()
        workers = [await scene.consume(10), await scene.consume(10)]
        scene.log.released.clear()
        first = asyncio.gather(scene.publish(), scene.publish())
        await until(lambda scene=scene: scene.log.entries, "the leases are proposed")
        scene.clock.now_s += 0.01
        scene.log.released.set()
        await first
        await until(lambda workers=workers: all(each.received for each in workers), "both have a message")
        scene.clock.now_s += work_s
        for each in workers:
            each.ack(each.received)
        await asyncio.gather(*(scene.publish() for _ in range(4)))
        await until(lambda workers=workers: sum(len(each.received) for each in workers) == 6, "all are delivered")
        assert [len(each.received) for each in workers] == expected


async def test_the_consumers_of_a_deleted_queue_fail() -> None:
    scene = Scene()
    worker = await scene.consume(1)
    scene.log.apply(DeleteQueue(scene.root, "q"))
    await until(lambda: worker.consumer.failure, "the consumer fails")
    assert worker.consumer.failure == Rejected(Reason.QUEUE_NOT_FOUND, "q")


@pytest.mark.usefixtures("quick_timers")
async def test_leases_and_acks_are_retried_while_there_is_no_leader() -> None:
    scene = Scene()
    await asyncio.gather(scene.publish(), scene.publish())
    worker = await scene.consume(1)
    await until(lambda: worker.received, "the first message is delivered")
    scene.log.error = NoLeader("election")
    worker.ack(worker.received)
    worker.consumer.add_credit(1)
    await renewals()
    scene.log.error = None
    await until(lambda: len(worker.received) == 2 and worker.consumer.is_settled, "both are committed")
    assert worker.consumer.failure is None


# --- renewal ---
@pytest.mark.usefixtures("quick_timers")
async def test_idle_consumers_write_no_log_entries_and_busy_ones_share_one_lease_renewal() -> None:
    scene = Scene()
    workers = [await scene.consume(1) for _ in range(100)]
    await renewals()
    assert (scene.kinds(), scene.log.machine.session_count()) == ([], 1)
    await asyncio.gather(*(scene.publish() for _ in workers))
    await until(lambda: all(each.received for each in workers), "all hold a message")
    for _ in range(3):
        scene.log.advance(0.6 * consumer.LEASE_MS / 1000)
        scene.kinds()
        await until(lambda: scene.log.entries, "a renewal is proposed")
        await renewals(1)
        assert set(scene.kinds()) == {"RenewAll"}
    assert scene.log.machine.queue("q").leased == 100


@pytest.mark.usefixtures("quick_timers")
async def test_unacked_messages_are_requeued_even_if_closing_their_consumer_first_fails_without_a_leader() -> None:
    scene = Scene()
    await asyncio.gather(scene.publish(), scene.publish())
    closed, staying = await scene.consume(1), await scene.consume(1)
    await until(lambda: closed.received and staying.received, "both hold a message")
    scene.log.error, outcome = NoLeader("election"), asyncio.get_running_loop().create_future()
    scene.consumers[0].close(closed.consumer, outcome.set_result, is_broken=False)
    assert isinstance(await outcome, NoLeader)
    scene.log.error = None
    await until(lambda: scene.log.machine.queue("q").ready == 1, "the message is requeued")


# --- fair shares ---
async def test_messages_published_at_one_member_are_spread_evenly_over_the_consumers_of_all_members(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(scheduler, "YIELD_S", HANG_S)  # A pause of this process must not look like a slow member.
    scene = Scene(members=3)
    workers = [await scene.consume(10, member=member, acks=True) for member in (0, 1, 1, 2)]
    for number in range(1, 401):
        await scene.publish()
        await until(lambda n=number: sum(len(each.received) for each in workers) == n, "the message is delivered")
    assert all(80 <= len(each.received) <= 120 for each in workers), [len(each.received) for each in workers]


async def test_local_consumer_gets_all_messages_after_the_consumer_at_another_member_closes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(scheduler, "YIELD_S", 0.01)
    scene = Scene(members=2)
    near, far = await scene.consume(100, acks=True), await scene.consume(1, member=1)
    await scene.publish()
    await until(
        lambda: scene.log.machine.lease_scheduling_info("q").announced, "the second member announces its consumer"
    )
    scene.consumers[1].close(far.consumer, lambda _: None, is_broken=False)
    await asyncio.gather(*(scene.publish() for _ in range(50)))
    await until(lambda: len(near.received) == 51, "the first member has taken all")


# --- idle consumers ---
async def test_a_message_costs_the_same_beside_any_number_of_idle_consumers_and_queues() -> None:
    async def count_calls_beside(idle: int) -> int:
        scene = Scene()
        for number in range(idle):
            scene.log.apply(DeclareQueue(scene.root, f"idle-{number}", f"idle-{number}", 10, 0, False))
            await scene.consume(1, f"idle-{number}")
            await scene.consume(1, priority=-1 - number % 2)
        worker = await scene.consume(1, acks=True, priority=5)
        await scene.publish()
        with count_calls() as calls:
            for number in range(2, 12):
                await scene.publish()
                await until(lambda n=number: len(worker.received) == n, "the message is delivered")
        return calls.total

    assert await count_calls_beside(90) < 1.1 * await count_calls_beside(2)


async def test_priority_of_an_idle_queues_consumer_is_announced_again_before_it_expires() -> None:
    scene = Scene(members=2)
    await scene.consume(1, member=1, priority=5)
    for _ in range(6):
        await scene.publish("r")
        await scene.publish("r")
        (announcement,) = scene.log.machine.lease_scheduling_info("q").announced.values()
        assert scene.log.machine.now_ms - announcement.at_ms <= limits.ANNOUNCEMENT_MS // 2
        scene.log.advance(limits.ANNOUNCEMENT_MS // 3)


async def test_message_is_delivered_although_another_members_lease_of_it_never_commits() -> None:
    scene = Scene()
    await scene.publish()
    scene.multiplexers[0].scheduler.scan()
    worker = await scene.consume(1)
    scene.multiplexers[0].on_proposed(LeaseMessages(scene.root, "q", 1, 1_000, 1_000))
    await scene.publish("r")
    await until(lambda: worker.received, "the message is delivered")
