"""The publish fast path and the overflow bisection match the rules for single messages."""

import random
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from sybline import limits
from sybline.replication.calls import codec
from sybline.state_machine import batches, versions
from sybline.state_machine.commands import (
    Ack,
    AddBinding,
    AnyCommand,
    Bind,
    Caller,
    DeclareQueue,
    DeliveryOptions,
    Enqueue,
    EnqueueBatch,
    Expressions,
    LeaseMessages,
    Nack,
    Policy,
    PutPolicy,
    PutVhost,
    Reject,
    SetPermissions,
    Tick,
    VhostSettings,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.headers import shared_headers
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.replies import AnyReply, Done, Leased
from tests.support.checkpoints import restarted
from tests.support.replicas import Replicas, batch, check_live_bodies, frame, header_set, positions_of, ranges_of

QUEUES = ("a", "b", "c")
OPTIONS = (DeliveryOptions(ttl_ms=300), DeliveryOptions(priority=2), DeliveryOptions(group="g"), DeliveryOptions(200))


def declare_at_random(replicas: Replicas, rng: random.Random) -> None:
    root = replicas.root
    replicas.declare("dead", size=10_000)
    replicas.apply(AddBinding(root, "amq.fanout", "", "dead"))
    for name in QUEUES:
        features = QueueFeatures(
            message_ttl_ms=rng.choice((0, 500, 60_000)),
            overflow=rng.choice(("reject", "skip", "drop_oldest")),
            max_priority=rng.choice((0, 0, 3)),
            dead_letter_exchange=rng.choice(("", "amq.fanout")),
            limits_exclude_unacked=rng.random() < 0.5,
        )
        size, max_bytes = rng.choice((12, 40)), rng.choice((0, 0, 150))
        declared = DeclareQueue(root, name, name, size, 2, False, max_bytes, rng.choice((features, features, None)))
        assert replicas.apply(declared) == Done()
        assert replicas.apply(Bind(caller=root, queue=name, routing_key="all")) == Done()
    share = rng.choice((None, 50)) if replicas.machine.version >= versions.SHARES else None
    settings = VhostSettings("random", max_bytes=rng.choice((None, 700, 5_000)))
    assert replicas.apply(PutVhost(root, "", settings, share)) == Done()


def random_publishes(rng: random.Random, callers: list[Caller]) -> Iterator[Enqueue]:
    """Yield consecutive publishes that mostly differ only in caller and size."""
    for _ in range(rng.randint(1, 3)):
        key, options = rng.choice((*QUEUES, "all")), (rng.choice(OPTIONS),) * (rng.random() < 0.3)
        for _ in range(rng.randint(1, 9)):
            caller, kind = rng.choice(callers), rng.random()
            messages = [(key, bytes(9_000 if rng.random() < 0.02 else rng.randint(1, 9)))] * rng.choice((1, 1, 1, 2))
            headers = shared_headers(header_set({"id": "x" * rng.choice((1, 1, 1, 1, 1, 2))}))
            if kind < 0.05:
                yield batch(caller, *messages)
            elif kind < 0.1:
                yield frame(caller, *[(key, bytes(rng.randint(1, 9))) for _ in range(rng.randint(2, 20))])
            else:
                yield frame(caller, *messages, headers=headers, delivery_options=options)


def by_message(machine: StateMachine) -> list[Any]:
    """Return what is known of each message and queue, however the messages are cut into runs."""
    state = machine._state
    return [state.vhosts[0].stored.bytes] + [
        (
            queue.read_only_counters,
            queue.usage,
            [(each, queue.attributes_of(each.key)) for each in machine.peek(key, 0)],
        )
        for key, queue in state.queues.items()
    ]


class MachinePair:
    """Two state machines: one with the fast path and the bisection, and one without."""

    def __init__(self, replicas: Replicas) -> None:
        self.fast, self.slow = restarted(replicas.machine), restarted(replicas.machine)
        self.index, self.now_ms = replicas.index, replicas.now_ms

    def apply(self, command: AnyCommand) -> AnyReply:
        self.index += 1
        meta = Meta(self.index, 1, self.now_ms, 0, 0, 0)
        command = codec.decode_command(codec.encode_request(0, 0, 0, command))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(batches, "count_fast_path_messages", lambda _command: 0)
            patch.setattr(versions, "BISECTED_OVERFLOW", versions.KNOWN + 1)
            expected = self.slow.apply(meta, command)
        reply = self.fast.apply(meta, command)
        assert positions_of(reply) == positions_of(expected) if isinstance(reply, Leased) else reply == expected
        assert by_message(self.fast) == by_message(self.slow)
        if self.fast.version < versions.JOINED_PUBLISHES:
            assert self.fast.dump() == self.slow.dump()
        return reply


@pytest.mark.slow
@pytest.mark.parametrize("version", [versions.JOINED_PUBLISHES - 1, versions.KNOWN])
@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 40))])
def test_batched_publish_fast_path_gives_the_same_results_as_the_per_message_path(seed: int, version: int) -> None:
    rng, replicas = random.Random(seed), Replicas(version=version)
    declare_at_random(replicas, rng)
    root = replicas.root
    callers = [root, replicas.session("pod")] * 15 + [replicas.user("reader", "CONSUMER"), Caller("root", bytes(16))]
    twins = MachinePair(replicas)
    for _ in range(15):
        twins.apply(EnqueueBatch(tuple(random_publishes(rng, callers))))
        queue = rng.choice((*QUEUES, "dead"))
        leased = positions_of(twins.apply(LeaseMessages(root, queue, rng.randint(1, 30), limits.MIB, 400)))
        ranges = ranges_of(each for each in leased if rng.random() < 0.8)
        twins.apply(
            rng.choice((Ack(root, queue, ranges, True, True), Nack(root, queue, ranges), Reject(root, queue, ranges)))
        )
        twins.now_ms += rng.choice((0, 50, 300))
        twins.apply(Tick())
        if rng.random() < 0.3:
            twins.fast = restarted(twins.fast)
    twins.fast.check_invariants()
    check_live_bodies(twins.fast)


def test_batched_publishes_are_stored_as_one_id_range_even_with_a_policy_a_quota_and_permissions() -> None:
    replicas = Replicas()
    root, app = replicas.root, replicas.user("app")
    replicas.declare("q")
    definition = '{"message-ttl": 60000, "dead-letter-exchange": "amq.fanout", "max-length": 500}'
    for command in (
        PutPolicy(root, Policy("all", "q", definition)),
        PutVhost(root, "", VhostSettings(max_bytes=limits.MIB), 50),
        SetPermissions(root, "app", Expressions("", r"^amq\.default$", "")),
    ):
        assert replicas.apply(command) == Done()
    replicas.tick()
    sent = [frame(app, ("q", bytes(size)), headers=shared_headers(header_set({"id": size}))) for size in range(1, 21)]
    replicas.apply(EnqueueBatch(tuple(sent)))
    assert all(each.expires_at_ms for each in replicas.machine.peek("q", 0))
    assert [each.count for each in replicas.apply(LeaseMessages(root, "q", 100, limits.MIB, 1_000)).deliveries] == [20]


@pytest.mark.parametrize("has_options", [False, True])
def test_publish_batch_that_overflows_a_queue_avoids_per_message_capacity_checks(
    monkeypatch: pytest.MonkeyPatch, has_options: bool
) -> None:
    replicas = Replicas()
    root = replicas.root
    replicas.apply(DeclareQueue(root, "latest", "key", 10, 3, False, 0, QueueFeatures(overflow="drop_oldest")))
    replicas.declare("work", key="key", size=490)
    messages = [("key", bytes(1 + number % 7)) for number in range(500)]
    sent = frame(root, *messages)
    if has_options:
        sent = replace(sent, runs=batch(root, *messages).runs, sizes=b"", delivery_options=OPTIONS[:2] * 250)
    decisions, accepts = [], overflow.can_accept
    monkeypatch.setattr(overflow, "can_accept", lambda *arguments: decisions.append(1) or accepts(*arguments))
    reply = replicas.machine.apply(Meta(replicas.index + 1, 1, replicas.now_ms, 0, 0, 0), sent)
    assert [(each.refused.subject, each.stored) for each in reply.keys] == [("work", 490)]
    assert len(decisions) < 20
