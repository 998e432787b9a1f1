"""A queue that drops the dead letters that reach no queue, instead of parking them (D-8, F-7, G-3)."""

from typing import Any

import pytest

from sybline import limits
from sybline.state_machine.commands import (
    AddBinding,
    Bind,
    ConfigureQueue,
    DeclareExchange,
    DeclareQueue,
    DeleteQueue,
    Tick,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.losses import Loss
from sybline.state_machine.replies import Done, Enqueued, Rejected
from tests.support.replicas import Replicas, batch

TTL_MS = 100


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def declare(replicas: Replicas, name: str, size: int = 100, *, drops: bool = False, **options: Any) -> None:
    features = QueueFeatures(drop_unroutable_dead_letters=drops, **options)
    assert replicas.apply(DeclareQueue(replicas.root, name, name, size, -1, False, features=features)) == Done()


def expire_one(replicas: Replicas, key: str = "q") -> list[int]:
    ids = replicas.publish(key)
    replicas.tick(TTL_MS)
    return ids


@pytest.mark.parametrize("is_own_key", [False, True])
def test_expired_messages_are_dead_lettered_in_smaller_batches_if_topic_matching_is_expensive(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch, is_own_key: bool
) -> None:
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 4)
    declare(replicas, "other")
    replicas.apply(DeclareExchange(replicas.root, "x", "topic", ""))
    for pattern in ("#.z", *(f"#{'.*' * words}.z" for words in range(1, 30)), *(f"{'*.' * n}#.z" for n in range(30))):
        replicas.apply(AddBinding(replicas.root, "x", pattern, "other", False))
    key = "a." * 120 + "a"
    assert 200 <= replicas.machine.vhost(0).routing_cost(key, "x") < 300
    options = {"dead_letter_exchange": "x", "dead_letter_routing_key": "" if is_own_key else key}
    declare(replicas, "q", drops=True, message_ttl_ms=TTL_MS, **options)
    replicas.apply(Bind(replicas.root, "q", key))
    replicas.apply(batch(replicas.root, *[(key if is_own_key else "q", b"x")] * 4))
    replicas.now_ms += TTL_MS
    replicas.apply(Tick())
    assert replicas.stats("q").counters.removed == {"unroutable": 2}


@pytest.mark.parametrize(("exchange", "key"), [("missing", ""), ("unbound", ""), ("", "nowhere")])
def test_a_dead_letter_without_a_route_is_dropped_counted_and_logged(
    replicas: Replicas, exchange: str, key: str
) -> None:
    assert replicas.apply(DeclareExchange(replicas.root, "unbound", "fanout", "")) == Done()
    target = {"dead_letter_exchange": exchange, "dead_letter_routing_key": key}
    declare(replicas, "q", drops=True, message_ttl_ms=TTL_MS, **target)
    expire_one(replicas)
    counters = replicas.stats("q").counters
    assert replicas.counts("q") == (0, 0, 0)
    assert (counters.removed, counters.dead_lettered) == ({"unroutable": 1}, {})
    assert replicas.machine.pop_unacked_removal_counts() == {Loss("q", "unroutable"): 1}


@pytest.mark.parametrize("drops", [True, False])
def test_dead_letter_for_a_deleted_queue_does_not_block_others_in_a_shared_retry_queue(
    replicas: Replicas, drops: bool
) -> None:
    assert replicas.apply(DeclareExchange(replicas.root, "work", "direct", "")) == Done()
    declare(replicas, "q", drops=drops, message_ttl_ms=TTL_MS, dead_letter_exchange="work")
    for name in ("gone", "alive"):
        declare(replicas, name)
        assert replicas.apply(AddBinding(replicas.root, "work", f"retry.{name}", name)) == Done()
        assert replicas.apply(Bind(replicas.root, "q", f"retry.{name}")) == Done()
    assert replicas.apply(DeleteQueue(replicas.root, "gone")) == Done()
    expire_one(replicas, "retry.gone")
    later = expire_one(replicas, "retry.alive")
    assert replicas.fetch(replicas.root, "alive") == later
    assert replicas.counts("q") == (0, 0, 0 if drops else 1)


def test_dead_letter_waits_for_a_full_target_and_is_dropped_as_unroutable_once_the_target_is_deleted(
    replicas: Replicas,
) -> None:
    declare(replicas, "dead", 1)
    declare(replicas, "q", drops=True, message_ttl_ms=TTL_MS, dead_letter_routing_key="dead")
    replicas.publish("dead")
    expire_one(replicas)
    assert (replicas.counts("q"), replicas.stats("q").counters.removed) == ((0, 0, 1), {})
    assert replicas.apply(DeleteQueue(replicas.root, "dead")) == Done()
    replicas.tick()
    assert (replicas.counts("q"), replicas.stats("q").counters.removed) == ((0, 0, 0), {"unroutable": 1})


def test_a_cycle_is_not_counted_as_unroutable(replicas: Replicas) -> None:
    declare(replicas, "q", drops=True, message_ttl_ms=TTL_MS, dead_letter_routing_key="q")
    expire_one(replicas)
    assert replicas.stats("q").counters.removed == {"cycle": 1}


@pytest.mark.parametrize("drops", [True, False])
def test_full_drop_oldest_queue_rejects_publishes_unless_it_may_drop_its_unroutable_dead_letters(
    replicas: Replicas, drops: bool
) -> None:
    declare(replicas, "q", 1, drops=drops, overflow="drop_oldest", dead_letter_exchange="missing")
    first = replicas.publish("q")
    assert isinstance(replicas.apply(batch(replicas.root, ("q", b"body"))), Enqueued if drops else Rejected)
    assert replicas.counts("q") == (1, 0, 0)
    assert replicas.stats("q").counters.removed == ({"unroutable": 1} if drops else {})
    assert (replicas.fetch(replicas.root, "q") != first) == drops


def test_enabling_drop_unroutable_drops_already_blocked_dead_letters_in_batches(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MOVES_PER_COMMAND_MAX", 2)
    options: dict[str, Any] = {"message_ttl_ms": TTL_MS, "dead_letter_exchange": "missing"}
    declare(replicas, "q", **options)
    for _ in range(5):
        expire_one(replicas)
    features = QueueFeatures(drop_unroutable_dead_letters=True, **options)
    assert replicas.apply(ConfigureQueue(replicas.root, "q", 100, -1, 0, features)) == Done()
    assert replicas.counts("q") == (0, 0, 5)
    replicas.apply(Tick())
    assert replicas.counts("q") == (0, 0, 3)
    assert replicas.tick() == 2
    assert (replicas.counts("q"), replicas.stats("q").counters.removed) == ((0, 0, 0), {"unroutable": 5})


def test_blocked_dead_letters_are_kept_when_the_dead_letter_exchange_option_is_removed(replicas: Replicas) -> None:
    declare(replicas, "q", message_ttl_ms=TTL_MS, dead_letter_exchange="missing")
    expire_one(replicas)
    features = QueueFeatures(drop_unroutable_dead_letters=True)
    assert replicas.apply(ConfigureQueue(replicas.root, "q", 100, -1, 0, features)) == Done()
    replicas.apply(Tick())
    assert replicas.counts("q") == (0, 0, 1)
