"""Routing by queue name, the special exchanges, the routes of dead letters, and `if_empty` (R-9, D-9, Q-4)."""

from typing import Any

import pytest

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, PREDECLARED
from sybline.state_machine.commands import (
    AddBinding,
    AnyCommand,
    Bind,
    Caller,
    CreateRole,
    DeclareExchange,
    DeclareQueue,
    DeleteExchange,
    DeleteQueue,
    EnqueueBatch,
    Permission,
    RemoveBinding,
    SetQueueAccess,
)
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import AnyReply, Done, Enqueued, PartlyEnqueued, Reason, Rejected, Replies
from tests.support.replicas import Replicas, frame, reason_of

PUBLISH = "SubmitBatchedMessages"


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def publish(replicas: Replicas, exchange: str, key: str, by: Caller | None = None) -> Reason | None:
    """Publish a message alone and through the fast path of a batch, and return why both were rejected."""
    command = frame(by or replicas.root, (key, b"body"), exchanges=(exchange,))
    alone, batched = replicas.apply(command), replicas.apply(EnqueueBatch((command,)))
    assert isinstance(batched, Replies)
    if isinstance(alone, PartlyEnqueued):
        assert batched.replies == (PartlyEnqueued(replicas.index, alone.keys),)
        return alone.keys[0].refused.reason
    assert (type(alone), batched.replies) == (Enqueued, (Enqueued(replicas.index),))
    return None


def user_with(replicas: Replicas, name: str, *permissions: Permission) -> Caller:
    assert replicas.apply(CreateRole(replicas.root, name, "{}", permissions, True, True)) == Done()
    return replicas.user(name, name)


def declare(replicas: Replicas, name: str, by: Caller | None = None, **features: Any) -> AnyReply:
    return replicas.apply(
        DeclareQueue(by or replicas.root, name, name, 10, -1, False, features=QueueFeatures(**features))
    )


def apply_all(replicas: Replicas, *commands: AnyCommand) -> None:
    for command in commands:
        assert replicas.apply(command) == Done(), command


# --- by queue name ---
def test_publish_by_queue_name_ignores_routing_key_bindings(replicas: Replicas) -> None:
    replicas.declare("a", key="b")
    replicas.declare("b", key="other")
    assert publish(replicas, BY_QUEUE_NAME, "b") is None
    assert publish(replicas, BY_QUEUE_NAME, "other") is Reason.UNROUTABLE
    assert (replicas.stats("a").ready, replicas.stats("b").ready) == (0, 2)


def test_batched_publishes_with_the_same_routing_key_to_different_exchanges_are_routed_separately(
    replicas: Replicas,
) -> None:
    replicas.declare("a", key="b")
    replicas.declare("b", key="other")
    frames = (frame(replicas.root, ("b", b"x"), exchanges=(each,)) for each in ("", BY_QUEUE_NAME, BY_QUEUE_NAME))
    replicas.apply(EnqueueBatch(tuple(frames)))
    assert (replicas.stats("a").ready, replicas.stats("b").ready) == (1, 2)


@pytest.mark.parametrize("queue", ["q", "q-dlq"])
def test_publish_by_queue_name_respects_denies_and_access_lists(replicas: Replicas, queue: str) -> None:
    replicas.declare("q", key="secret", dead_letter=True)
    denied = user_with(replicas, "denied", Permission(PUBLISH, ("*",), ("secret",)))
    allowed = user_with(replicas, "allowed", Permission(PUBLISH, ("secret",), ()))
    assert publish(replicas, BY_QUEUE_NAME, queue, denied) is Reason.FORBIDDEN
    assert publish(replicas, BY_QUEUE_NAME, queue, allowed) is None
    apply_all(replicas, SetQueueAccess(replicas.root, "q", ("root",), ()))
    assert publish(replicas, BY_QUEUE_NAME, queue, allowed) is Reason.FORBIDDEN
    assert replicas.stats(queue).ready == 2


def test_publish_by_queue_name_needs_permission_on_that_name_if_it_is_also_a_binding_key(replicas: Replicas) -> None:
    replicas.declare("q")
    apply_all(replicas, Bind(replicas.root, "q", "other"))
    user = user_with(replicas, "ann", Permission(PUBLISH, ("other",), ()))
    assert publish(replicas, BY_QUEUE_NAME, "q", user) is Reason.FORBIDDEN
    assert publish(replicas, BY_QUEUE_NAME, "missing", user) is Reason.FORBIDDEN


def test_dead_lettering_by_queue_name_needs_a_wildcard_permission(replicas: Replicas) -> None:
    target = {"dead_letter_exchange": BY_QUEUE_NAME, "dead_letter_routing_key": "own.dead"}
    own = Permission("CreateQueue", ("own.*", BY_QUEUE_NAME), ())
    confined = user_with(replicas, "confined", own, Permission(PUBLISH, ("own.*",), ()))
    assert reason_of(declare(replicas, "own.a", confined, **target)) is Reason.FORBIDDEN
    publisher = user_with(replicas, "publisher", own, Permission(PUBLISH, ("*",), ()))
    assert declare(replicas, "own.a", publisher, **target) == Done()
    assert declare(replicas, "own.b", replicas.user("admin", "ADMIN"), **target) == Done()


# --- exchanges ---
@pytest.mark.parametrize("name", PREDECLARED)
def test_predeclared_exchange_exists_implicitly_and_is_stored_on_first_bind(replicas: Replicas, name: str) -> None:
    root, machine = replicas.root, replicas.machine
    replicas.declare("q")
    wrong = DeclareExchange(root, name, "topic" if name == "amq.direct" else "direct")
    assert reason_of(replicas.apply(wrong)) is Reason.EXCHANGE_EXISTS
    assert replicas.apply(RemoveBinding(root, name, "k", "q")) == Done(changed=False)
    assert (publish(replicas, name, "k"), machine.vhost(0).exchange_names()) == (Reason.UNROUTABLE, [])
    apply_all(replicas, AddBinding(root, name, "k", "q"))
    assert (publish(replicas, name, "k"), machine.vhost(0).exchange_names()) == (None, [name])
    apply_all(replicas, DeleteExchange(root, name))
    assert publish(replicas, name, "k") is Reason.UNROUTABLE


def test_first_binding_to_amq_fanout_needs_permission_on_all_routing_keys_of_the_exchange(replicas: Replicas) -> None:
    replicas.declare("q")
    user = user_with(replicas, "ann", Permission("AddRoutingKey", ("q", "amq.fanout/k"), ()))
    assert reason_of(replicas.apply(AddBinding(user, "amq.fanout", "k", "q"))) is Reason.FORBIDDEN


def test_auto_delete_exchange_is_deleted_with_its_last_binding(replicas: Replicas) -> None:
    root = replicas.root
    replicas.declare("q")
    apply_all(replicas, *(DeclareExchange(root, name, "direct", auto_delete=True) for name in ("unused", "x")))
    apply_all(replicas, AddBinding(root, "x", "a", "q"), AddBinding(root, "x", "b", "q"))
    apply_all(replicas, RemoveBinding(root, "x", "a", "q"))
    assert publish(replicas, "x", "b") is None
    apply_all(replicas, RemoveBinding(root, "x", "b", "q"))
    assert (publish(replicas, "x", "b"), replicas.machine.vhost(0).exchange_names()) == (
        Reason.EXCHANGE_NOT_FOUND,
        ["unused"],
    )


def test_deleting_a_queue_deletes_the_chain_of_auto_delete_exchanges_that_led_to_it(replicas: Replicas) -> None:
    root = replicas.root
    replicas.declare("q")
    apply_all(
        replicas, *(DeclareExchange(root, name, "fanout", auto_delete=name != "kept") for name in (*"ab", "kept"))
    )
    apply_all(replicas, AddBinding(root, "a", "", "q"), AddBinding(root, "b", "", "q"))
    apply_all(replicas, AddBinding(root, "a", "", "b", True), AddBinding(root, "kept", "", "a", True))
    apply_all(replicas, DeleteQueue(root, "q"))
    assert replicas.machine.vhost(0).exchange_names() == ["kept"]


def test_deleting_an_exchange_removes_a_cycle_of_auto_delete_exchanges(replicas: Replicas) -> None:
    root = replicas.root
    apply_all(replicas, *(DeclareExchange(root, name, "fanout", auto_delete=True) for name in "abc"))
    apply_all(replicas, *(AddBinding(root, source, "", target, True) for source, target in ("aa", "ab", "bc", "ca")))
    apply_all(replicas, DeleteExchange(root, "a"))
    assert replicas.machine.vhost(0).exchange_names() == []


def test_an_internal_exchange_gets_messages_only_from_another_exchange(replicas: Replicas) -> None:
    root = replicas.root
    replicas.declare("q")
    apply_all(replicas, DeclareExchange(root, "in", "fanout", is_internal=True), DeclareExchange(root, "out", "fanout"))
    apply_all(replicas, AddBinding(root, "in", "", "q"), AddBinding(root, "out", "", "in", True))
    assert replicas.apply(DeclareExchange(root, "in", "fanout")) == Done(changed=False)
    assert publish(replicas, "in", "k") is Reason.EXCHANGE_INTERNAL
    assert publish(replicas, "in", "k", replicas.user("ann", "CONSUMER")) is Reason.FORBIDDEN, "A-2"
    assert (publish(replicas, "out", "k"), replicas.stats("q").ready) == (None, 2)


@pytest.mark.parametrize("name", ["plain", "amq.fanout"])
def test_redeclaration_with_another_internal_flag_is_a_conflict(replicas: Replicas, name: str) -> None:
    apply_all(replicas, DeclareExchange(replicas.root, "plain", "fanout"))
    reply = replicas.apply(DeclareExchange(replicas.root, name, "fanout", is_internal=True))
    assert reason_of(reply) is Reason.EXCHANGE_EXISTS


# --- queues ---
def test_each_dead_letter_history_entry_keeps_its_own_exchange_and_routing_key(replicas: Replicas) -> None:
    root = replicas.root
    apply_all(replicas, DeclareExchange(root, "retry", "direct", is_internal=True))
    declare(replicas, "work", dead_letter_exchange="retry")
    declare(replicas, "wait", dead_letter_exchange=BY_QUEUE_NAME, dead_letter_routing_key="work")
    apply_all(replicas, AddBinding(root, "retry", "work", "wait"))
    replicas.publish("work")
    for queue in ("work", "wait", "work", "wait"):
        replicas.discard(root, queue, replicas.fetch(root, queue))
    [letter] = replicas.machine.peek("work", 0)
    assert letter.dead_letter_info is not None
    assert letter.dead_letter_info.route == (BY_QUEUE_NAME, "work")
    history = [(each.queue, each.count, each.route) for each in letter.dead_letter_info.history()]
    assert history == [("wait", 2, ("retry", "work")), ("work", 2, None)]


def test_delete_if_empty_counts_ready_and_delayed_messages_but_not_leased_ones(replicas: Replicas) -> None:
    root, deletion = replicas.root, DeleteQueue(replicas.root, "q", if_empty=True)
    replicas.declare("q")
    first, _ = replicas.publish("q", 2)
    assert replicas.apply(deletion) == Rejected(Reason.QUEUE_NOT_EMPTY, "q", (2,))
    replicas.fetch(root, "q")
    replicas.give_back(root, "q", [first], delays_ms=[100])
    assert replicas.apply(deletion) == Rejected(Reason.QUEUE_NOT_EMPTY, "q", (1,))
    replicas.tick(100)
    replicas.fetch(root, "q")
    assert (replicas.apply(deletion), replicas.machine.queue("q")) == (Done(), None)


def test_redeclaration_does_not_overwrite_the_durable_flag(replicas: Replicas) -> None:
    first, second = write_declaration({"durable": True}), write_declaration({"durable": False})
    for declaration in (first, second):
        assert isinstance(
            replicas.apply(DeclareQueue(replicas.root, "q", "q", 1, 1, False, 0, None, declaration)), Done
        )
    assert replicas.machine.queue_definition("q").durable
