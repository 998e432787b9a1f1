"""Each table that grows with the rate of calls stays within its share of the memory (Z-9)."""

import random

import pytest

from sybline import limits
from sybline.service.error_mapping import rejection_error
from sybline.state_machine import commands as c
from sybline.state_machine import table_shares as tables
from sybline.state_machine import versions
from sybline.state_machine.accounts.outside import RANDOM_BYTES, external_consumer
from sybline.state_machine.dedup import producers
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.queues import flow_control
from sybline.state_machine.queues.leases import deleted_messages
from sybline.state_machine.replies import AckResult, Done, Enqueued, PartlyEnqueued, Reason
from sybline.util.memory_budget import IDLE_BYTES
from tests.support.checkpoints import PageStore
from tests.support.command_log import CommandLog
from tests.support.replicas import batch, frame, header_set
from tests.support.schedules import occurrence
from tests.support.table_shares import limit_table
from tests.unit.broker.state_machine.releases.script import ReplicatedScript


@pytest.fixture
def log():
    return ReplicatedScript()


def assert_full(reply, table):
    rejected = reply.keys[0].refused if isinstance(reply, PartlyEnqueued) else reply
    assert rejected.reason is Reason.LIMIT
    assert rejected.subject.startswith(table.what)
    assert rejection_error(rejected).retry_after_s


def rows(log, table):
    return log.machine.table_sizes()[table.what][0]


def test_all_tables_fit_beside_the_caches_at_256mi_and_with_their_reserves_beyond(log):
    shares = [each for each in vars(tables).values() if isinstance(each, tables.TableShare)]
    assert {each.what for each in shares} == set(log.machine.table_sizes())
    spare_bytes = int(256 * limits.MIB * limits.MEMORY_HIGH_MARK_RATIO_DEFAULT) - IDLE_BYTES
    assert sum(each.rows_max(spare_bytes) * each.row_bytes for each in shares) <= 40 * limits.MIB
    assert tables.IDEMPOTENCY_KEYS.rows_max(spare_bytes) > 500 * limits.IDEMPOTENCY_WINDOW_MS // 1000
    caches_percent = 25
    assert sum(each.percent for each in shares) * (100 + limits.RESERVE_PERCENT) / 100 + caches_percent <= 95


def test_new_idempotency_keys_wait_for_expiry_or_more_memory_and_duplicates_still_work(log, monkeypatch):
    limit_table(log, monkeypatch, tables.IDEMPOTENCY_KEYS, 2)
    log.queue("q")

    def publish(key):
        return log.apply(batch(log.root, ("q", b"body"), key=key))

    assert [publish(key).duplicate for key in "abb"] == [False, False, True]
    assert_full(publish("c"), tables.IDEMPOTENCY_KEYS)
    assert log.machine.count_table_rejections()["idempotency keys"] == 1
    limit_table(log, monkeypatch, tables.IDEMPOTENCY_KEYS, 3)
    assert not publish("c").duplicate
    log.tick(limits.IDEMPOTENCY_WINDOW_MS)
    assert not publish("d").duplicate


def test_timed_unique_keys_of_all_queues_share_a_limit_that_spares_other_publishes(log, monkeypatch):
    limit_table(log, monkeypatch, tables.TIMED_UNIQUE_KEYS, 8)
    for name in ("hog", "small"):
        log.queue(name, unique_for_ms=1_000)
    log.queue("until", unique_until="ack")

    def send(queue, key):
        return log.send(queue, headers={"x-deduplication-header": key})

    assert [type(send("hog", key)) for key in "abcdwxyz"] == [Enqueued] * 8
    assert_full(send("hog", "e"), tables.TIMED_UNIQUE_KEYS)
    assert log.stats("hog").unique_keys_max == 8
    assert send("hog", "a").keys[0].refused.reason is Reason.DUPLICATE
    assert [type(each) for each in (log.send("hog"), send("until", "a"), send("small", "a"))] == [Enqueued] * 3
    assert_full(send("small", "b"), tables.TIMED_UNIQUE_KEYS)
    sets = [header_set({"x-deduplication-header": "b"}), header_set({"x-deduplication-header": "c", "x-unique-for": 5})]
    mixed = log.apply(frame(log.root, *[("until", b"job")] * 2, headers=join_headers((1, each) for each in sets)))
    assert_full(mixed, tables.TIMED_UNIQUE_KEYS)
    assert mixed.keys[0].stored == 1
    log.do(c.DeleteQueue(log.root, "small"))
    assert rows(log, tables.TIMED_UNIQUE_KEYS) == 8
    assert log.machine.count_table_rejections()["timed unique keys"] == 3
    log.tick(3_000)
    assert type(send("hog", "e")) is Enqueued


def test_queues_of_one_virtual_host_leave_a_reserve_to_the_others(log, monkeypatch):
    limit_table(log, monkeypatch, tables.TIMED_UNIQUE_KEYS, 8)
    log.do(c.PutVhost(log.root, "other", c.VhostSettings()))

    def count_stored(name, by):
        log.queue(name, unique_for_ms=1_000, by=by)
        return sum(type(log.send(name, by=by, headers={"x-deduplication-header": n})) is Enqueued for n in "abcdefghi")

    assert [count_stored(name, log.root) for name in "abc"] == [8, 1, 0]
    assert count_stored("a", log.root.in_vhost(1)) == 1


def test_new_groups_wait_until_buckets_have_refilled_also_those_of_an_idle_queue(log, monkeypatch):
    limit_table(log, monkeypatch, tables.GROUP_RATES, 3)
    for name in ("idle", "busy"):
        log.queue(name, group_rate_limit=1, group_rate_burst=1)
    for group in "abc":
        log.send("idle", group=group)
    log.settle(log.root, "idle", log.fetch(log.root, "idle"))
    for name in ("idle", "busy"):
        assert_full(log.send(name, group="new"), tables.GROUP_RATES)
    assert [type(log.send("idle", group="a")), type(log.send("busy"))] == [Enqueued] * 2
    assert log.fetch(log.root, "idle") == [], "no group may exceed its rate"
    log.tick(1_000)
    assert type(log.send("busy", group="new")) is Enqueued


def test_refilled_buckets_go_without_a_publish_which_an_alarm_would_block(log, monkeypatch):
    monkeypatch.setattr(flow_control, "_BUCKETS_PER_SWEEP", 2)
    for name, period_ms in (("slow", 3_600_000), ("fast", 1_000)):
        log.queue(name, group_rate_limit=1, group_rate_burst=1, group_rate_period_ms=period_ms)
        for group in "abc":
            log.send(name, group=group)
        log.settle(log.root, name, log.fetch(log.root, name))
    limit_table(log, monkeypatch, tables.GROUP_RATES, 4)
    for _ in range(12):
        log.tick(1_000)
    assert rows(log, tables.GROUP_RATES) == 3
    assert log.machine.next_due_ms() > log.now_ms + 1_000


def test_new_schedules_are_rejected(log, monkeypatch):
    limit_table(log, monkeypatch, tables.SCHEDULES, 1)
    log.queue("q")
    assert type(log.send("q", headers=occurrence(log.now_ms))) is Enqueued
    assert_full(log.send("q", headers=occurrence(log.now_ms, name="other")), tables.SCHEDULES)


def test_logins_evict_idle_sessions_and_are_rejected_if_there_is_none(log, monkeypatch):
    limit_table(log, monkeypatch, tables.SESSIONS, 4)
    for name in "abc":
        log.session(name)
    assert rows(log, tables.SESSIONS) == 2, "a user has at most half"
    assert [type(log.connect(name)) for name in "de"] == [c.Caller] * 2
    assert_full(log.connect("f"), tables.SESSIONS)


def test_logouts_of_sessions_in_redis_are_rejected(log, monkeypatch):
    limit_table(log, monkeypatch, tables.ENDED_SESSIONS, 1)
    first, second = (c.Caller("root", external_consumer(bytes([n]) * RANDOM_BYTES, log.now_ms + 9)) for n in (1, 2))
    assert log.apply(c.CloseSession(first)) == Done()
    assert_full(log.apply(c.CloseSession(second)), tables.ENDED_SESSIONS)


def test_acks_are_never_rejected_and_the_newest_are_remembered(log, monkeypatch):
    log.queue("q")
    log.publish("q", 3)
    held = [(caller, log.fetch(caller, "q", 1)) for caller in map(log.session, "abc")]
    limit_table(log, monkeypatch, tables.REMEMBERED_ACKS, 50)
    assert [log.settle(caller, "q", ids) for caller, ids in held] == [AckResult(1, ())] * 3
    assert [not log.settle(caller, "q", ids).failed for caller, ids in held] == [False, True, True]


def test_forgotten_acks_change_only_the_replies(monkeypatch):
    def settle_twice(share):
        log = ReplicatedScript()
        limit_table(log, monkeypatch, tables.REMEMBERED_ACKS, share)
        log.queue("q", attempts=2, dlq=True)
        log.publish("q", 6)
        held = [(caller, log.fetch(caller, "q", 1)) for caller in map(log.session, "abcdef")]
        for (caller, ids), kind in [*zip(held, (c.Ack, c.Nack, c.Reject) * 2, strict=True)] * 2:
            log.apply(kind(caller, "q", tuple(c.PositionRange(each, 1) for each in ids)))
        return rows(log, tables.REMEMBERED_ACKS), [log.machine.queue(name) for name in ("q", "q-dlq")]

    (few, forgetful), (many, exact) = settle_twice(1), settle_twice(1_000)
    assert few < many
    assert forgetful == exact
    assert all(exact)


def test_producers_that_may_resend_are_kept_and_one_user_locks_out_no_other(log, monkeypatch):
    limit_table(log, monkeypatch, tables.PRODUCERS, 4)
    log.queue("q")
    log.do(c.AssignRole(log.root, (other := log.user("ann")).user, "ROOT"))

    def send(producer, caller=log.root):
        return log.apply(frame(caller, ("q", b"body"), producer=producer, sequence=1))

    assert not any(send(each).duplicate for each in (b"a", b"b", b"c", b"d"))
    assert_full(send(b"e"), tables.PRODUCERS)
    assert not send(b"e", other).duplicate
    assert send(b"a").duplicate
    log.tick(producers.RESEND_MS)
    assert not send(b"e").duplicate
    assert (rows(log, tables.PRODUCERS), log.machine.queue("q").ready) == (4, 6)  # The reserve is free again.


@pytest.mark.slow
def test_restarted_member_stops_at_the_same_rows_in_a_random_log(monkeypatch):
    seed = random.randrange(1 << 32)
    print("seed", seed)
    rows_max = {tables.SESSIONS: 40, tables.REMEMBERED_ACKS: 60}
    monkeypatch.setattr(
        tables.TableShare, "rows_max", lambda table, spare: 1_000 if spare is None else rows_max.get(table, 2)
    )
    first = c.RaiseVersion(versions.KNOWN), c.AdoptSettings(((tables.SPARE_BYTES_SETTING, "0"),))
    machine, restarted, pages = StateMachine(), StateMachine(), PageStore()
    for meta, command in CommandLog(seed).write(600, first):
        assert machine.apply(meta, command) == restarted.apply(meta, command)
        if meta.index % 10 == 0:  # The invariants refresh the totals, so they must not run after every command.
            restarted = pages.restart(restarted)
            assert (machine.dump(), machine.next_due_ms()) == (restarted.dump(), restarted.next_due_ms())
            machine.check_invariants()


def test_records_of_deleted_messages_replace_the_oldest(log, monkeypatch):
    monkeypatch.setattr(deleted_messages, "_RANGES_AT_ONCE_MAX", 1)
    log.queue("q")
    limit_table(log, monkeypatch, tables.DELETED_RANGES, 2)
    for _ in range(4):
        log.publish("q")
        log.fetch(log.root, "q")
        log.do(c.Purge(log.root, "q", include_leased=True))
    assert rows(log, tables.DELETED_RANGES) == 2
