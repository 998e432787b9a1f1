"""A message leaves its queue only for a reason that its user chose. Expected values are from the feature pages."""

import gc
import tracemalloc

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Done, Moved, Reason
from tests.support.plain_log import PlainLog
from tests.support.replicas import Replicas, publish, reason_of

pytestmark = pytest.mark.slow


@pytest.fixture
def replicas():
    return Replicas()


def declare(replicas, name, size=100, *, key="", dead_letter=False, declaration=b"", **features):
    command = c.DeclareQueue(
        replicas.root,
        name,
        key or name,
        size,
        -1,
        dead_letter,
        features=QueueFeatures(**features),
        declaration=declaration,
    )
    assert replicas.apply(command) == Done()


def reject_all(replicas, name):
    replicas.discard(replicas.root, name, replicas.fetch(replicas.root, name))


def drain(replicas, name):
    """Ack the messages of a queue as they come, and return their ids."""
    ids = []
    while more := replicas.fetch(replicas.root, name):
        replicas.settle(replicas.root, name, more)
        replicas.tick()
        ids += more
    return ids


def test_dead_letters_wait_in_the_source_queue_if_their_target_is_full_even_with_overflow_set_to_skip(replicas):
    declare(replicas, "late", 2, overflow="skip")
    declare(replicas, "orders", message_ttl_ms=100, dead_letter_routing_key="late")
    ids = replicas.publish("orders", 5)
    replicas.tick(100)
    assert replicas.counts("orders") == (0, 0, 3)
    assert drain(replicas, "late") == ids


@pytest.mark.parametrize(("has_other", "parked"), [(True, 0), (False, 1)])
def test_dead_letter_skips_a_full_temporary_queue_only_if_another_target_queue_accepts_it(replicas, has_other, parked):
    declare(replicas, "viewer", 1, key="dead", overflow="skip", auto_delete=True)
    declare(replicas, "archive", key="dead" if has_other else "elsewhere")
    declare(replicas, "q", dead_letter_routing_key="dead")
    replicas.publish("q", 2)
    reject_all(replicas, "q")
    assert (replicas.counts("q"), replicas.stats("archive").ready) == ((0, 0, parked), 2 * has_other)


def test_queues_share_a_dead_letter_target_round_robin(replicas):
    declare(replicas, "dead", 1)
    replicas.publish("dead")
    ids = {}
    for name in "abcd":
        declare(replicas, name, dead_letter_routing_key="dead")
        ids[name] = replicas.publish(name, 2)
        reject_all(replicas, name)
    replicas.tick()
    assert sorted(drain(replicas, "dead")[1:5]) == [ids[name][0] for name in "abcd"]


@pytest.mark.parametrize("delay_ms", [0, 500])
def test_expiring_queue_dead_letters_its_expired_messages_before_it_is_deleted(replicas, delay_ms):
    declare(replicas, "work")
    declare(replicas, "wait", message_ttl_ms=1_000, expires_ms=2_000, dead_letter_routing_key="work")
    job = publish(replicas, "wait", c.DeliveryOptions(delay_ms=delay_ms))
    replicas.tick(60_000)
    replicas.tick(2_000)
    assert (replicas.machine.queue("wait"), replicas.fetch(replicas.root, "work")) == (None, [job])


def test_queue_does_not_expire_while_its_dead_letters_wait_for_a_target(replicas):
    declare(replicas, "wait", message_ttl_ms=1_000, expires_ms=2_000, dead_letter_routing_key="work")
    ids = replicas.publish("wait")
    for _ in range(3):
        replicas.tick(2_000)
    declare(replicas, "work")
    replicas.tick()
    assert replicas.fetch(replicas.root, "work") == ids


def test_redrive_stops_at_a_full_drop_oldest_queue(replicas):
    declare(replicas, "orders", dead_letter=True)
    declare(replicas, "review", 3, overflow="drop_oldest")
    dead, waiting = replicas.publish("orders", 5), replicas.publish("review", 2)
    reject_all(replicas, "orders")
    assert replicas.apply(c.Redrive(replicas.root, "orders-dlq", 100, "review")) == Moved(1)
    assert replicas.fetch(replicas.root, "review") == [*waiting, dead[0]]


@pytest.mark.parametrize(
    ("declaration", "other_key", "reached"),
    [
        (b"", "other", ["failures"]),
        (b"", "failures", ["other"]),
        (write_declaration({"durable": True}), "failures", ["failures", "other"]),
    ],
)
def test_dead_letter_routing_key_can_address_a_queue_by_name(replicas, declaration, other_key, reached):
    declare(replicas, "failures", key="shop.failures")
    declare(replicas, "other", key=other_key)
    declare(replicas, "orders", declaration=declaration, dead_letter_routing_key="failures")
    replicas.publish("orders")
    reject_all(replicas, "orders")
    assert [name for name in ("failures", "other") if replicas.stats(name).ready] == reached


def test_dead_lettering_to_a_queue_by_name_needs_permission_on_that_queue(replicas):
    declare(replicas, "failures", key="shop.failures")
    permissions = (c.Permission("CreateQueue", ("mine",), ()), c.Permission("SubmitMessage", ("failures",), ()))
    assert replicas.apply(c.CreateRole(replicas.root, "narrow", "{}", permissions, has_names=True)) == Done()
    features = QueueFeatures(dead_letter_routing_key="failures")
    command = c.DeclareQueue(replicas.user("ann", "narrow"), "mine", "mine", 1, -1, False, features=features)
    assert reason_of(replicas.apply(command)) is Reason.FORBIDDEN
    replicas.apply(c.Bind(replicas.root, "failures", "failures"))
    assert replicas.apply(command) == Done()


def test_full_queue_drops_the_lowest_priority_message_first_regardless_of_message_groups(replicas):
    declare(replicas, "q", 3, overflow="drop_oldest", max_priority=200)
    marks = [c.DeliveryOptions(priority=priority, group=group) for priority, group in ((200, "g"), (5, ""), (1, "g"))]
    first, routine, _ = (publish(replicas, "q", each) for each in marks)
    second = publish(replicas, "q", marks[0])
    assert [each.position for each in replicas.machine.peek("q", 0)] == [first, routine, second]


def test_dead_letters_blocked_at_state_version_3_reach_their_target_after_the_upgrade():
    replicas = Replicas(version=3)
    declare(replicas, "q", dead_letter_routing_key="dead")
    ids = replicas.publish("q", 2)
    reject_all(replicas, "q")
    replicas.apply(c.RaiseVersion(4))
    replicas.tick()
    declare(replicas, "dead")
    replicas.tick()
    assert replicas.fetch(replicas.root, "dead") == ids


def test_zero_length_queue_accepts_a_message_only_for_a_waiting_consumer(replicas):
    declare(replicas, "dead")
    declare(replicas, "q", 0, overflow="drop_oldest", limits_exclude_unacked=True, dead_letter_routing_key="dead")
    root, dropped = replicas.root, replicas.publish("q")
    assert replicas.counts("q") == (0, 0, 0)
    replicas.apply(c.Subscribe(root, "q", root.consumer, ""))
    delivered, late = replicas.publish("q", 2)
    assert replicas.fetch(root, "q", 1) == [delivered]
    replicas.tick(50)
    assert replicas.fetch(root, "dead") == [*dropped, late]


def test_deleting_a_queue_frees_its_memory_without_garbage_collection():
    log = PlainLog()
    log.declare("q")
    groups = [c.DeliveryOptions(group=f"customer-{number}") for number in range(1_000)]
    runs = tuple(c.EnqueueRun(0, 1, 1) for _ in groups)
    command = c.EnqueueFrame(log.root, ("q",), runs, bytes(len(runs)), delivery_options=tuple(groups))
    gc.disable()
    tracemalloc.start()
    try:
        log.apply(command)
        filled = tracemalloc.get_traced_memory()[0]
        log.apply(c.DeleteQueue(log.root, "q"))
        assert tracemalloc.get_traced_memory()[0] < filled / 10
    finally:
        tracemalloc.stop()
        gc.enable()
