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
