"""The rules by which results are stored, replaced, counted and expired (ADR-0081)."""

import random

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.queues.lost_messages import RESULTS_NUMBER
from sybline.state_machine.replies import Rejected
from sybline.state_machine.results import table
from sybline.state_machine.results.rules import Rank
from sybline.state_machine.results.table import hash_key
from tests.support.replicas import batch, check_live_bodies
from tests.unit.broker.state_machine.releases.script import ReplicatedScript
from tests.unit.broker.state_machine.result_steps import find, store, storing


def test_late_run_never_replaces_a_later_status_but_a_new_job_does():
    log = ReplicatedScript()
    ranks = Rank.RUNNING, Rank.FAILED, Rank.RUNNING, Rank.SUCCEEDED, Rank.FAILED, Rank.SUCCEEDED
    assert [store(log, "job", each, origin=5)[0] for each in ranks] == [True, True, False, True, False, True]
    assert not store(log, "job", first=True)[0]
    assert store(log, "job", Rank.RUNNING, origin=6)[0]
    assert not store(log, "job", origin=5)[0]
    assert find(log, "job").rank is Rank.RUNNING
    check_live_bodies(log.machine)


def test_repeated_part_counts_once_and_lasts_while_its_chord_makes_progress():
    log = ReplicatedScript()
    for number in range(1, 5):
        assert [store(log, f"part {each}", counter="chord")[1] for each in (number, 1)] == [number, number]
        log.tick(50_000)
    assert all(find(log, f"part {each}") for each in range(1, 5))
    log.tick(30_000)
    assert log.machine.count_results() == (0, 0)
    assert not log.machine.needs_body(0, 1 << 60)


def test_results_share_an_entry_with_publishes():
    log = ReplicatedScript()
    log.queue("q")
    publish = batch(log.root, ("q", b"job"))
    log.apply(c.EnqueueBatch((publish, storing(log.root, "job"), publish)))
    assert log.ids("q") == [find(log, "job").position + each for each in (-1, 1)]
    check_live_bodies(log.machine)


@pytest.mark.parametrize("action", ["GetMessages", "SubmitBatchedMessages"])
def test_only_who_may_send_or_run_jobs_writes_their_results(action):
    log = ReplicatedScript()
    ann = log.user("ann")
    log.do(c.CreateRole(log.root, "own", "", (c.Permission(action, ("own",), ()),)))
    log.do(c.AssignRole(log.root, "ann", "own"))
    store(log, "job")
    for queue in ("q", "amq.gen-x"):
        assert isinstance(log.apply(storing(ann, "job", queue=queue)), Rejected)
    assert log.apply(storing(ann, "job", queue="own")).outcomes == ((True, 0),)
    assert log.apply(c.ForgetResults(ann, (hash_key(0, "job"),))).count == 1
    assert find(log, "job").queue == "q"


def test_results_outlast_their_queue_and_a_suspension_but_not_their_virtual_host():
    log = ReplicatedScript()
    log.queue("q")
    log.do(c.PutVhost(log.root, "shop", c.VhostSettings()))
    log.apply(storing(log.root.in_vhost(1), "job"))
    store(log, "job")
    log.do(c.DeleteQueue(log.root, "q"))
    log.do(c.DeleteVhost(log.root, "shop"))
    log.tick()
    log.do(c.SuspendExpiry())
    log.tick(100_000)
    assert (find(log, "job").queue, log.machine.count_results()) == ("q", (1, 5))
    log.do(c.ResumeExpiry(log.root))
    assert find(log, "job") is None


def test_result_whose_value_is_lost_can_be_discarded():
    log = ReplicatedScript()
    store(log, "job")
    lost = (position := find(log, "job").position), position + 1
    assert log.machine.find_messages_in_log_range(RESULTS_NUMBER, lost)[0] == [lost]
    assert log.apply(c.DiscardLost(log.root, RESULTS_NUMBER, (lost,), (), 0)).count == 1
    assert find(log, "job") is None


@pytest.mark.parametrize("seed", [1, 2])
def test_table_agrees_with_a_dict_while_its_chunks_fill_merge_and_expire(seed, monkeypatch):
    monkeypatch.setattr(table, "CHUNK_ROWS", 6)
    log, rng, expiries = ReplicatedScript(), random.Random(seed), {}
    for _ in range(150):
        key, choice = str(rng.randrange(40)), rng.random()
        if choice < 0.75:
            store(log, key, ttl_ms=(ttl_ms := rng.choice((5_000, 30_000, 200_000))))
            expiries[key] = log.now_ms + ttl_ms
        elif choice < 0.85:
            log.apply(c.ForgetResults(log.root, (hash_key(0, key),)))
            expiries.pop(key, None)
        else:
            log.tick(rng.randrange(9_000))
        assert [each for each in expiries if bool(find(log, each)) != (expiries[each] > log.now_ms)] == []
    check_live_bodies(log.machine)
    log.tick(300_000)
    assert log.machine.count_results() == (0, 0)


def test_store_reads_few_rows_of_the_other_queues_with_its_key(monkeypatch):
    log, read, row = ReplicatedScript(), [], table._Chunk.row
    for number in range(40):
        store(log, "job", Rank.FAILED, queue=f"q{number}")
    results = log.machine._state.results
    monkeypatch.setattr(table._Chunk, "row", lambda *values: read.append(values) or row(*values))
    assert results.find_own(hash_key(0, "job"), table.hash_owner((0, "q39"))).rank == Rank.FAILED
    assert len(read) < 10
    assert [store(log, "job", each, queue="q39")[0] for each in (Rank.RUNNING, Rank.SUCCEEDED)] == [False, True]
    assert find(log, "job").queue == "q39"
    assert log.apply(c.ForgetResults(log.root, (hash_key(0, "job"),))).count == 40
    assert (find(log, "job"), results._lookup._crowds, results._lookup._shards) == (None, {}, {})
