"""Faults of the delivery features that the model has found."""

from sybline import limits
from sybline.state_machine.commands import DeclareQueue, Marks
from sybline.state_machine.policy import QueuePolicy
from sybline.state_machine.replies import Done, Enqueued
from tests.support.replicas import Replicas, check_live_bodies, frame


def declare(replicas: Replicas, name: str, size: int, policy: QueuePolicy) -> None:
    assert replicas.apply(DeclareQueue(replicas.root, name, name, size, -1, False, policy=policy)) == Done()


def publish(replicas: Replicas, key: str, marks: Marks) -> int:
    reply = replicas.apply(frame(replicas.root, (key, b"body"), marks=(marks,)))
    assert isinstance(reply, Enqueued)
    return reply.index * limits.BATCH_MESSAGES_MAX


def test_a_dead_letter_that_its_full_target_drops_at_once_leaves_no_record() -> None:
    replicas = Replicas()
    declare(replicas, "target", 1, QueuePolicy(overflow="drop_oldest", max_priority=1))
    declare(replicas, "source", 9, QueuePolicy(dead_letter_routing_key="target"))
    urgent = publish(replicas, "target", Marks(priority=1))
    replicas.publish("source")
    replicas.discard(replicas.root, "source", replicas.fetch(replicas.root, "source"))
    check_live_bodies(replicas.machine)
    assert replicas.stats("target").counters.removed == {"overflow": 1}
    assert replicas.fetch(replicas.root, "target") == [urgent]


def test_a_dead_letter_keeps_its_priority_through_a_queue_without_levels() -> None:
    replicas = Replicas()
    declare(replicas, "work", 9, QueuePolicy(max_priority=5))
    declare(replicas, "wait", 9, QueuePolicy(message_ttl_ms=100, dead_letter_routing_key="work"))
    [ordinary] = replicas.publish("work")
    urgent = publish(replicas, "wait", Marks(priority=5))
    replicas.tick(100)
    assert replicas.fetch(replicas.root, "work") == [urgent, ordinary]


def test_a_queue_that_is_its_own_target_does_not_drop_the_messages_that_are_being_rejected() -> None:
    replicas = Replicas()
    policy = QueuePolicy(overflow="drop_oldest", dead_letter_routing_key="q", limits_exclude_unacked=True)
    declare(replicas, "q", 1, policy)
    expired = replicas.publish("q")
    replicas.fetch(replicas.root, "q", lease_ms=100)
    leased = replicas.publish("q")
    replicas.fetch(replicas.root, "q")
    replicas.tick(100)
    replicas.discard(replicas.root, "q", expired + leased)
    assert replicas.fetch(replicas.root, "q") == expired
    assert replicas.stats("q").counters.removed == {"cycle": 1}
