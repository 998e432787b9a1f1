"""Producers and consumers can use reply queues without gaining any other access (F-12)."""

import pytest

from sybline import limits
from sybline.state_machine.commands import (
    AssignRole,
    Bind,
    CreateRole,
    DeclareQueue,
    LeaseMessages,
    Permission,
    Subscribe,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Done, Reason
from tests.support.replicas import Replicas, batch, reason_of

NAME = limits.REPLY_QUEUE_PREFIX + "abc"
EXCLUSIVE = QueueFeatures(exclusive=True, overflow="skip")


def declaration(caller, name=NAME, key=NAME, features=EXCLUSIVE):
    return DeclareQueue(caller, name, key, 10, -1, False, features=features)


@pytest.fixture
def replicas():
    return Replicas()


def test_only_the_requester_can_read_its_replies(replicas):
    asker, server = replicas.user("asker", "PRODUCER"), replicas.user("server", "CONSUMER")
    assert reason_of(replicas.apply(batch(server, (NAME, b"early")))) is Reason.KEY_NOT_FOUND
    assert replicas.apply(declaration(asker)) == Done()
    assert reason_of(replicas.apply(Subscribe(server, NAME, server.consumer, ""))) is Reason.QUEUE_LOCKED
    other = replicas.user("other", "PRODUCER")
    assert reason_of(replicas.apply(LeaseMessages(other, NAME, 1, 1000, 1000))) is Reason.FORBIDDEN
    assert replicas.apply(Subscribe(asker, NAME, asker.consumer, "")) == Done()
    reply = replicas.publish(NAME, by=server)
    assert replicas.fetch(asker, NAME) == reply
    assert replicas.settle(asker, NAME, reply).settled == 1


@pytest.mark.parametrize(
    "fields",
    [
        {"name": "orders", "key": "orders"},
        {"key": "orders"},
        {"features": None},
        {"features": QueueFeatures(auto_delete=True)},
        {"features": QueueFeatures(exclusive=True, dead_letter_routing_key="orders")},
    ],
)
def test_producer_can_declare_only_reply_queues(replicas, fields):
    asker = replicas.user("asker", "PRODUCER")
    assert reason_of(replicas.apply(declaration(asker, **fields))) is Reason.FORBIDDEN


def test_consumer_may_not_publish_to_a_reply_routing_key_that_is_bound_to_an_ordinary_queue(replicas):
    server = replicas.user("server", "CONSUMER")
    replicas.declare("orders")
    replicas.apply(Bind(replicas.root, "orders", NAME))
    assert reason_of(replicas.apply(batch(server, (NAME, b"x")))) is Reason.FORBIDDEN
    replicas.apply(declaration(replicas.root))
    assert reason_of(replicas.apply(batch(server, (NAME, b"x")))) is Reason.FORBIDDEN


def test_reply_queues_are_denied_by_an_explicit_deny_or_without_any_permission(replicas):
    replicas.apply(declaration(replicas.root))
    nobody, server = replicas.user("nobody"), replicas.user("server", "CONSUMER")
    assert reason_of(replicas.apply(batch(nobody, (NAME, b"x")))) is Reason.FORBIDDEN
    assert reason_of(replicas.apply(declaration(server, NAME + "2", NAME + "2"))) is Reason.FORBIDDEN
    replicas.apply(CreateRole(replicas.root, "mute", "{}", (Permission("SubmitBatchedMessages", (), ("*",)),)))
    replicas.apply(AssignRole(replicas.root, "server", "mute"))
    assert reason_of(replicas.apply(batch(server, (NAME, b"x")))) is Reason.FORBIDDEN
