"""Renewals, acks and nacks of many messages are split into commands of bounded size."""

from unittest import mock

import pytest

from sybline.delivery import batcher, consumer, consumers, cutting, settlements
from sybline.state_machine.commands import Caller, Nack, PositionRange, Reject, RenewAll
from sybline.state_machine.queues.queue import Queue
from tests.support.replicas import batch, ranges_of
from tests.support.waiting import wait_for
from tests.unit.broker.delivery.multiplexers import Scene, Worker

MOST = 10


@pytest.fixture(autouse=True)
def small_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (batcher, consumer, consumers, cutting, settlements):
        monkeypatch.setattr(module, "BATCH_WEIGHT_MAX", MOST)


async def holding(scene: Scene, ranges: int) -> Worker:
    """Return a consumer that holds messages of one entry. Their sizes differ, so each is a separate range."""
    scene.log.apply(batch(scene.root, *(("q", bytes(1 + number % 2)) for number in range(ranges))))
    worker = await scene.consume(ranges)
    await wait_for(lambda: len(worker.received) == ranges, what="all are leased", poll_s=0)
    return worker


def count_by_entry(scene: Scene, monkeypatch: pytest.MonkeyPatch, method: str) -> dict[int, int]:
    """Count the ranges that a method of queues handles in each log entry: one for a call, or the number it returns."""
    calls: dict[int, int] = {}
    original = getattr(Queue, method)

    def counted(*arguments):
        index, ranges = scene.log.machine._state.index, original(*arguments)
        calls[index] = calls.get(index, 0) + (ranges or 1)
        return ranges

    monkeypatch.setattr(Queue, method, counted)
    return calls


async def test_lease_renewal_is_split_into_bounded_commands_that_renew_each_unacked_message_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene, held = Scene(), (4, 101, 6, 3, 10, 11)
    for ranges in held:
        await holding(scene, ranges)
    calls = count_by_entry(scene, monkeypatch, "renew_alike")
    scene.log.advance(10)
    monkeypatch.setattr(consumers, "RENEW_S", 0.01)
    scene.consumers[0]._renew_leases()
    await wait_for(lambda: sum(calls.values()) >= sum(held), what="all are renewed", poll_s=0.001)
    scene.log.advance(10)
    assert sum(calls.values()) == scene.log.machine.queue("q").leased == sum(held)
    assert 1 < min(calls.values()) <= max(calls.values()) <= MOST


async def test_ranges_of_one_lease_are_renewed_together_but_only_within_the_given_keys() -> None:
    scene = Scene()
    own = (await holding(scene, MOST)).consumer.holder.consumer
    await holding(scene, 3)
    leased = scene.log.machine._state.queues["q"].leased
    before = list(leased)
    scene.log.advance(5)
    with mock.patch.object(Queue, "renew_alike", autospec=True, side_effect=Queue.renew_alike) as renew:
        scene.log.apply(RenewAll(own[-8:], own, own, consumer.LEASE_MS, before[2].key, before[7].key))
    is_later = [new.deadline_ms > old.deadline_ms for old, new in zip(before, leased, strict=True)]
    assert (is_later, renew.call_count) == ([False] * 2 + [True] * 5 + [False] * 6, 1)
    scene.log.machine.check_invariants()


async def test_scattered_backlog_is_leased_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = count_by_entry(scene := Scene(), monkeypatch, "lease")
    await holding(scene, 95)
    assert (sum(calls.values()), max(calls.values())) == (95, MOST)


@pytest.mark.parametrize("kind", [None, Nack, Reject])
async def test_mass_ack_or_nack_is_split_over_several_log_entries(kind, monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene()
    worker = await holding(scene, 95)
    calls, own = count_by_entry(scene, monkeypatch, "end_lease"), worker.consumer
    ranges = settlements.merge_ranges(list(ranges_of(worker.received)))
    own.settle(1, () if kind else ranges, [kind(own.holder, "q", ranges)] if kind else ())
    await wait_for(lambda: own.settlements.committed_tag == 1, what="all is committed", poll_s=0)
    assert (sum(calls.values()), max(calls.values()), own.settlements.too_late) == (95, MOST, 0)


def test_nack_split_into_several_commands_keeps_the_requeue_delay_of_each_message() -> None:
    nack = Nack(Caller("", b""), "q", (PositionRange(0, 4), PositionRange(20, 8)), delays_ms=(1, 2))
    assert [(each.ranges, each.delays_ms) for each in cutting.split_by_messages(nack)] == [
        ((PositionRange(0, 4), PositionRange(20, 6)), (1, 2)),
        ((PositionRange(26, 2),), (2,)),
    ]
