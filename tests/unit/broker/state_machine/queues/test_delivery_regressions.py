"""Regression tests for the delivery features."""

import pytest

from sybline import limits
from sybline.state_machine.commands import CloseSession, ConfigureQueue, DeclareQueue, DeliveryOptions, Purge, Subscribe
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.deletion import RETIRED_PER_ENTRY_MAX
from sybline.state_machine.replies import Done, Moved
from tests.support import heavy_loads
from tests.support.plain_log import PlainLog
from tests.support.replicas import Replicas, check_live_bodies, publish, ranges_of


def declare(replicas: Replicas, name: str, size: int, features: QueueFeatures) -> None:
    assert replicas.apply(DeclareQueue(replicas.root, name, name, size, -1, False, features=features)) == Done()


def test_dead_letter_dropped_by_its_full_target_queue_leaves_no_reference_to_its_body() -> None:
    replicas = Replicas()
    declare(replicas, "target", 1, QueueFeatures(overflow="drop_oldest", max_priority=1))
    declare(replicas, "source", 9, QueueFeatures(dead_letter_routing_key="target"))
    urgent = publish(replicas, "target", DeliveryOptions(priority=1))
    replicas.publish("source")
    replicas.discard(replicas.root, "source", replicas.fetch(replicas.root, "source"))
    check_live_bodies(replicas.machine)
    assert replicas.stats("target").counters.removed == {"overflow": 1}
    assert replicas.fetch(replicas.root, "target") == [urgent]


def test_dead_letter_keeps_its_priority_through_a_non_priority_queue() -> None:
    replicas = Replicas()
    declare(replicas, "work", 9, QueueFeatures(max_priority=5))
    declare(replicas, "wait", 9, QueueFeatures(message_ttl_ms=100, dead_letter_routing_key="work"))
    [ordinary] = replicas.publish("work")
    urgent = publish(replicas, "wait", DeliveryOptions(priority=5))
    replicas.tick(100)
    assert replicas.fetch(replicas.root, "work") == [urgent, ordinary]


def test_rejecting_two_messages_in_a_full_queue_that_dead_letters_to_itself_drops_only_one_as_a_cycle() -> None:
    replicas = Replicas()
    features = QueueFeatures(overflow="drop_oldest", dead_letter_routing_key="q", limits_exclude_unacked=True)
    declare(replicas, "q", 1, features)
    expired = replicas.publish("q")
    replicas.fetch(replicas.root, "q", lease_ms=100)
    leased = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.tick(100)
    replicas.discard(replicas.root, "q", expired + leased)
    assert replicas.fetch(replicas.root, "q") == expired
    assert replicas.stats("q").counters.removed == {"cycle": 1}


@pytest.mark.parametrize("version", [3, 4])
def test_auto_delete_queue_and_its_dead_letter_queue_are_deleted_when_their_consumers_time_out_together(
    version: int,
) -> None:
    replicas = Replicas(version=version)
    heavy_loads.declare(replicas, "q", dead_letter=True, auto_delete=True, overflow="skip")
    for consumer, queue in (b"consumer", "q"), (b"observer", "q-dlq"):
        assert replicas.apply(Subscribe(replicas.root, queue, consumer + heavy_loads.PROCESS, "", True)) == Done()
    replicas.tick(limits.SUBSCRIPTION_MS)
    assert not replicas.machine.vhost(0).queue_names()


def test_drop_oldest_resumes_after_an_unroutable_dead_letter_key_is_removed() -> None:
    replicas = Replicas()
    declare(replicas, "q", 2, QueueFeatures(overflow="drop_oldest", dead_letter_routing_key="nowhere"))
    replicas.publish("q", 2)
    replicas.discard(replicas.root, "q", replicas.fetch(replicas.root, "q", 1))
    assert replicas.apply(ConfigureQueue(replicas.root, "q", 2, -1, 0, QueueFeatures(overflow="drop_oldest"))) == Done()
    newest = replicas.publish("q")
    assert replicas.fetch(replicas.root, "q") == newest
    assert replicas.stats("q").parked == 1


def test_blocked_dead_letter_reaches_other_targets_once_the_full_target_has_overflow_set_to_skip() -> None:
    replicas = Replicas()
    declare(replicas, "free", 9, QueueFeatures())
    declare(replicas, "full", 1, QueueFeatures(overflow="drop_oldest", auto_delete=True))
    declare(replicas, "source", 9, QueueFeatures(dead_letter_exchange="all"))
    heavy_loads.fan_out(replicas, ["free", "full"])
    replicas.publish("full")
    replicas.fetch(replicas.root, "full")
    letters = replicas.publish("source")
    replicas.discard(replicas.root, "source", replicas.fetch(replicas.root, "source"))
    assert replicas.stats("source").parked == 1
    replicas.apply(ConfigureQueue(replicas.root, "full", 1, -1, 0, QueueFeatures(overflow="skip", auto_delete=True)))
    replicas.tick()
    assert replicas.fetch(replicas.root, "free") == letters


def test_exclusive_queue_reports_its_owner_as_disconnected_until_background_cleanup_deletes_it() -> None:
    log = PlainLog()
    connection = heavy_loads.connect(log, "client")
    last = heavy_loads.declare_many(log, RETIRED_PER_ENTRY_MAX + 1, by=connection, exclusive=True)[-1]
    assert not log.machine.has_owner_disconnected(last)
    log.apply(CloseSession(connection))
    assert log.machine.has_owner_disconnected(last)
    log.tick(1)
    assert not log.machine.vhost(0).queue_names()
    assert not log.machine.has_owner_disconnected(last)


@pytest.mark.parametrize(("version", "purged"), [(3, 0), (4, 1), (6, 1)])
def test_purging_the_first_blocked_dead_letter_unblocks_later_dead_letters(version: int, purged: int) -> None:
    replicas = Replicas(version=version)
    replicas.declare("target", max_bytes=10)
    declare(replicas, "source", 9, QueueFeatures(dead_letter_routing_key="target"))
    too_large, others = replicas.publish("source", body=bytes(11)), replicas.publish("source", 2)
    replicas.discard(replicas.root, "source", replicas.fetch(replicas.root, "source"))
    assert replicas.apply(Purge(replicas.root, "source", positions=ranges_of(too_large))) == Moved(purged)
    check_live_bodies(replicas.machine)
    assert replicas.fetch(replicas.root, "target") == others * purged
