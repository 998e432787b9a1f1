"""Batches of many callers' commands, sessions of streams, and the renewal of a member's leases (ADR-0015)."""

import pytest
from msgspec.structs import replace

from sybline import limits
from sybline.state_machine import batches, versions
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import (
    Ack,
    AddBinding,
    Caller,
    CloseSession,
    ConsumerBatch,
    DeclareExchange,
    EndSessions,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
    RenewAll,
    uniform_size_runs,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import HeaderRows, join_headers
from sybline.state_machine.queues.leases import acks
from sybline.state_machine.replies import AckResult, Done, Enqueued, PartlyEnqueued, Reason, Rejected, Replies
from tests.support.checkpoints import restarted
from tests.support.command_log import build_log
from tests.support.replicas import Replicas, batch, frame, positions_of, ranges_of

PROCESS = b"process1"
LEASE_MS = 15_000


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q", size=4)
    return replicas


@pytest.fixture
def separate_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep states comparable byte by byte. `test_appending.py` compares joined publishes message by message."""
    monkeypatch.setattr(versions, "JOINED_PUBLISHES", versions.KNOWN + 1)


def stream_of(login: Caller, name: str, process: bytes = PROCESS) -> Caller:
    return Caller(login.user, name.encode().ljust(8) + process)


def first_lease(stream: Caller, login: Caller, amount: int = 1) -> LeaseMessages:
    return LeaseMessages(stream, "q", amount, limits.MIB, LEASE_MS, login=login.consumer)


def count_overflow(machine: StateMachine) -> int:
    return sum(stats.counters.dead_lettered.get("overflow", 0) for stats in machine.queue_stats())


@pytest.mark.parametrize("seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 13))])
@pytest.mark.usefixtures("separate_runs")
def test_batch_is_equivalent_to_its_commands_in_sequence(seed: int) -> None:
    batched, single = StateMachine(), StateMachine()
    for numbered, command in build_log(seed, 600):
        meta = replace(numbered, origin=0)
        reply = batched.apply(meta, command)
        if not isinstance(command, EnqueueBatch | ConsumerBatch):
            single.apply(meta, command)
            continue
        if count_overflow(batched) != count_overflow(single):
            single = restarted(batched)  # Dropped messages move at the end of their entry, so it matters where that is.
            continue
        number, expected = 0, []
        for each in command.commands:
            expected.append(single.apply(replace(meta, first_number=number), each))
            number += sum(run.count for run in each.runs) if isinstance(each, Enqueue) else 0
        assert reply == Replies(tuple(expected)), f"seed {seed}, entry {meta.index}"
        assert batched.dump() == single.dump(), f"seed {seed}, entry {meta.index}"
    batched.check_invariants()


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 9))])
@pytest.mark.usefixtures("separate_runs")
def test_publish_and_ack_fast_paths_give_the_same_replies_and_state_as_the_slow_paths(seed: int) -> None:
    fast, general = StateMachine(), StateMachine()
    for meta, command in build_log(seed, 600):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(batches, "count_fast_path_messages", lambda _command: 0)
            patch.setattr(acks, "_find_all_leased", lambda _queue, _command: None)
            expected = general.apply(meta, command)
        assert fast.apply(meta, command) == expected, f"seed {seed}, entry {meta.index}"
        assert fast.dump() == general.dump(), f"seed {seed}, entry {meta.index}"


def test_rejected_publish_does_not_fail_the_rest_of_its_batch(replicas: Replicas) -> None:
    root, reader, gone = replicas.root, replicas.user("ann", "CONSUMER"), replicas.session("gone")
    replicas.logout(gone)
    one = ("q", b"1")
    commands = (
        batch(root, one),
        batch(reader, one),
        batch(gone, one),
        frame(root, ("nowhere", b"1")),
        frame(root, one, producer=b"p", sequence=1),
        frame(root, one, producer=b"p", sequence=1),
        frame(root, one, producer=b"p", sequence=3, after=2),
        batch(root, one, one, one),
        batch(root, one),
    )
    replies = replicas.apply(EnqueueBatch(commands)).replies
    stored = Enqueued(replicas.index)
    assert [reply.reason if isinstance(reply, Rejected) else type(reply) for reply in replies] == [
        Enqueued,
        Reason.FORBIDDEN,
        Reason.UNAUTHENTICATED,
        PartlyEnqueued,
        Enqueued,
        Enqueued,
        Reason.FRAME_MISSING,
        Reason.QUEUE_FULL,
        Enqueued,
    ]
    assert (replies[4], replies[5]) == (stored, Enqueued(0, duplicate=True))
    first = stored.index * limits.BATCH_MESSAGES_MAX
    assert replicas.fetch(root, "q") == [first, first + 4, first + 10]


def test_batch_whose_declared_sizes_mismatch_its_bodies_stores_nothing(replicas: Replicas) -> None:
    good = batch(replicas.root, ("q", b"1"))
    reply = replicas.apply(EnqueueBatch((good, replace(good, runs=(EnqueueRun(0, 2, 1),)))))
    assert (reply, replicas.stats("q").ready) == (Rejected(Reason.INTERNAL, "ValueError"), 0)


def test_the_messages_of_a_batch_are_read_with_their_own_keys_sizes_and_headers(replicas: Replicas) -> None:
    root = replicas.root
    mixed = frame(root, ("b", b"22"), ("b", b"333"), headers=join_headers([(1, b"x"), (1, b"y")]))
    nothing = EnqueueFrame(root, ("c",), (), b"")
    messages = entry_as_single_publish(
        EnqueueBatch((batch(root, ("a", b"1")), mixed, nothing, batch(root, ("a", b"4444"))))
    )
    runs = [(messages.routing_keys[run.key_number], run.size_bytes) for run in uniform_size_runs(messages)]
    assert (runs, bytes(messages.bodies)) == ([("a", 1), ("b", 2), ("b", 3), ("a", 4)], b"1223334444")
    assert list(HeaderRows(messages.headers).header_runs(0, 4)) == [(1, b""), (1, b"x"), (1, b"y"), (1, b"")]


@pytest.mark.parametrize(
    ("second", "rows"), [(b"x", [(2, b"x")]), (b"y", [(1, b"x"), (1, b"y")]), (None, [(1, b"x"), (1, b"")])]
)
def test_a_publish_in_a_batch_does_not_get_the_headers_of_another(replicas, second, rows):
    first = frame(replicas.root, ("a", b"1"), headers=join_headers([(1, b"x")]))
    other = replace(first, headers=join_headers([(1, second)])) if second else batch(replicas.root, ("a", b"2"))
    assert list(HeaderRows(entry_as_single_publish(EnqueueBatch((first, other))).headers).header_runs(0, 2)) == rows


def test_batched_publishes_with_the_same_routing_key_are_each_routed_by_their_own_exchange(replicas):
    root = replicas.root
    for name in ("a", "b"):
        replicas.declare(name)
        assert replicas.apply(DeclareExchange(root, name, "fanout", "")) == Done()
        assert replicas.apply(AddBinding(root, name, "", name, False)) == Done()
    replicas.apply(EnqueueBatch(tuple(frame(root, ("key", b"1"), exchanges=(name,)) for name in "abb")))
    assert (replicas.stats("a").ready, replicas.stats("b").ready) == (1, 2)


# --- sessions of streams ---
def test_consume_rpc_opens_its_session_with_the_first_delivery(replicas: Replicas) -> None:
    stream, before = stream_of(replicas.root, "one"), replicas.machine.session_count()
    assert positions_of(replicas.apply(first_lease(stream, replicas.root))) == []
    assert replicas.machine.session_count() == before
    published = replicas.publish("q", 2)
    assert positions_of(replicas.apply(first_lease(stream, replicas.root))) == published[:1]
    assert positions_of(replicas.apply(first_lease(stream, replicas.root))) == published[1:]
    assert replicas.machine.session_count() == before + 1
    replicas.apply(EndSessions(replicas.root, "root", stream.consumer))
    assert replicas.counts("q")[:2] == (2, 0)


def test_consume_rpc_opens_no_session_after_logout(replicas: Replicas) -> None:
    replicas.publish("q")
    login = replicas.session("pod")
    replicas.logout(login)
    assert replicas.apply(first_lease(stream_of(login, "one"), login)) == Rejected(Reason.UNAUTHENTICATED)


def test_consume_rpc_cannot_use_another_users_login(replicas: Replicas) -> None:
    replicas.publish("q")
    ann = replicas.user("ann", "CONSUMER")
    assert replicas.apply(first_lease(stream_of(replicas.root, "one"), ann)) == Rejected(Reason.UNAUTHENTICATED)


def test_a_consumer_cannot_ack_the_message_of_another_one_in_its_batch(replicas: Replicas) -> None:
    root, published = replicas.root, replicas.publish("q", 2)
    one, other = stream_of(root, "one"), stream_of(root, "other")
    ack = Ack(other, "q", ranges_of(published), True, is_final=True)
    reply = replicas.apply(ConsumerBatch((first_lease(one, root), first_lease(other, root), ack))).replies[2]
    assert isinstance(reply, AckResult)
    assert (reply.settled, [(each.position, each.reason) for each in reply.failed]) == (
        1,
        [(published[0], Reason.LEASE_LOST)],
    )


def test_batched_ack_in_a_full_dead_letter_queue_frees_space_for_a_blocked_dead_letter(replicas: Replicas) -> None:
    root, letters = replicas.root, "small" + limits.DEAD_LETTER_SUFFIX
    replicas.declare("small", size=1, dead_letter=True)
    for _ in range(2):
        replicas.publish("small")
        replicas.discard(root, "small", replicas.fetch(root, "small"))
    assert replicas.stats("small").parked == 1
    ack = Ack(root, letters, ranges_of(replicas.fetch(root, letters)), batch=True, is_final=True)
    assert replicas.apply(ack) == AckResult(1, ())
    assert (replicas.stats("small").parked, replicas.stats(letters).ready) == (0, 1)


def test_disconnected_grpc_consumer_adds_a_failed_attempt_only_to_its_own_unacked_message(replicas: Replicas) -> None:
    root = replicas.root
    replicas.publish("q", 2)
    poisoned, healthy = stream_of(root, "one"), stream_of(root, "other")
    replicas.apply(ConsumerBatch((first_lease(poisoned, root), first_lease(healthy, root))))
    replicas.apply(ConsumerBatch((CloseSession(poisoned, is_broken=True), CloseSession(healthy))))
    assert [each.failures for each in replicas.machine.peek("q", 0)] == [1, 0]


def test_bulk_lease_renewal_covers_only_the_given_process_and_consumer_id_range(replicas: Replicas) -> None:
    root = replicas.root
    replicas.publish("q", 4)
    streams = [stream_of(root, "a"), stream_of(root, "b"), stream_of(root, "b", b"process2"), stream_of(root, "c")]
    replicas.apply(ConsumerBatch(tuple(first_lease(stream, root) for stream in streams)))
    assert dict(replicas.machine.leases_of_process(b"process2")) == {streams[2]: 1}
    replicas.tick(LEASE_MS - 1)
    assert replicas.apply(RenewAll(PROCESS, streams[0].consumer, streams[1].consumer + b"z", LEASE_MS)) == Done()
    replicas.tick(LEASE_MS - 1)
    assert [each.holder for each in replicas.machine.peek("q", 0)] == [each.consumer for each in streams[:2]] + [
        b""
    ] * 2
    replicas.tick(1)
    assert replicas.stats("q").leased == 0


def test_leases_renewed_in_time_trigger_no_expiry_timer(replicas: Replicas) -> None:
    stream = stream_of(replicas.root, "one")
    replicas.publish("q")
    replicas.apply(first_lease(stream, replicas.root))
    for _ in range(3):
        assert replicas.tick(LEASE_MS - 1) == 0
        replicas.apply(RenewAll(PROCESS, stream.consumer, stream.consumer, LEASE_MS))


@pytest.mark.parametrize(("version", "evicted"), [(2, 1), (3, 2)])
@pytest.mark.slow
def test_login_at_the_per_user_session_limit_evicts_one_percent_of_the_sessions(
    monkeypatch: pytest.MonkeyPatch, version: int, evicted: int
) -> None:
    monkeypatch.setattr(limits, "SESSIONS_PER_USER_MAX", 200)
    replicas = Replicas(version=version)
    for number in range(200):
        replicas.session(f"pod-{number}")
    assert replicas.machine.session_count() == 201 - evicted
