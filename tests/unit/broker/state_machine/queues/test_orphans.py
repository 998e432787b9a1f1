"""One worker at a time can claim a job whose own worker died at its last attempt (N-13)."""

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.queues import orphans
from sybline.state_machine.replies import Rejected
from sybline.state_machine.table_shares import ORPHANS
from tests.support.replicas import ranges_of
from tests.support.table_shares import limit_table
from tests.unit.broker.state_machine.releases.script import ReplicatedScript


def with_jobs(count=1, attempts=1, **options):
    log = ReplicatedScript()
    log.queue("q", attempts=attempts, **(options or {"dlq": True}))
    log.do(c.SetJobDefaults(log.root, "q", enabled=True))
    return log, *log.publish("q", count)


def lose_worker(log):
    log.do(c.LeaseMessages(worker := log.session(f"worker {log.index}"), "q", 1, 1_000, 15_000))
    log.do(c.CloseSession(worker, is_broken=True))


def claim(log, job, *, is_done=False):
    return log.apply(c.ClaimOrphan(log.root, "q", job, is_done)).count


def test_only_the_last_attempt_leaves_an_orphan_which_stays_a_dead_letter():
    log, job = with_jobs(attempts=2)
    lose_worker(log)
    assert not log.machine.has_orphan("q", job)
    lose_worker(log)
    assert isinstance(log.apply(c.ClaimOrphan(log.user("ann", "PRODUCER"), "q", job, False)), Rejected)
    assert [claim(log, job), claim(log, job), claim(log, job, is_done=True)] == [1, 0, 1]
    log.now_ms += 30_000
    assert (claim(log, job), log.ids("q"), log.ids("q-dlq")) == (0, [], [job])


def test_expired_lease_of_a_silent_worker_leaves_an_orphan():
    log, job = with_jobs()
    log.do(c.LeaseMessages(log.session("worker"), "q", 1, 1_000, 2_000))
    for _ in range(3):
        log.tick(1_000)
    assert (log.ids("q-dlq"), claim(log, job)) == ([job], 1)


def test_claim_of_a_dead_worker_expires_five_times():
    log, job = with_jobs()
    lose_worker(log)
    for expected in (1, 1, 1, 1, 1, 0):
        assert claim(log, job) == expected
        log.now_ms += 30_000


@pytest.mark.parametrize("ending", ["purge", "day"])
def test_orphan_ends_with_its_dead_letter_or_after_a_day(ending):
    log, job = with_jobs()
    lose_worker(log)
    assert log.machine.find_orphan("q", log.now_ms)[:2] == (job, "q-dlq")
    if ending == "purge":
        log.do(c.Purge(log.root, "q-dlq", False))
    assert log.machine.find_orphan("q", log.now_ms + (86_401_000 if ending == "day" else 0)) is None


def test_parked_orphan_is_offered_once_it_has_moved():
    log, job = with_jobs(dead_letter_routing_key="failed")
    lose_worker(log)
    assert not claim(log, job)
    log.queue("failed")
    log.tick(1_000)
    assert claim(log, job)


def reject_as_unstored(log):
    ranges = ranges_of(log.fetch(log.root, "q"))
    log.do(c.MarkEnding(log.session("another worker"), "q", ranges, is_unstarted=False, is_unstored=True))
    assert not log.machine.has_orphan("q", ranges[0].position)
    log.do(c.MarkEnding(log.root, "q", ranges, is_unstarted=False, is_unstored=True))
    log.do(c.RejectWithError(log.root, "q", ranges, "KeyError"))


def test_released_claims_outlast_any_outage_of_the_result_backend():
    log, job = with_jobs(attempts=5)
    reject_as_unstored(log)
    for _ in range(20):
        assert claim(log, job)
        log.do(c.ClaimOrphan(log.root, "q", job, is_done=True, is_released=True))
        log.now_ms += 15_000
    assert log.machine.find_orphan("q", log.now_ms)[2].error == "KeyError"


def test_jobs_without_results_have_a_higher_limit(monkeypatch):
    monkeypatch.setattr(orphans, "ORPHANS_MAX", 1)
    monkeypatch.setattr(orphans, "UNSTORED_MAX", 2)
    log, *jobs = with_jobs(3)
    reject_as_unstored(log)
    assert [claim(log, each) for each in jobs] == [0, 1, 1]


def test_orphans_beyond_their_share_stay_until_their_dead_letters_go(monkeypatch):
    log, *jobs = with_jobs(150)
    limit_table(log, monkeypatch, ORPHANS, 2)
    for _ in jobs:
        lose_worker(log)
    log.tick(10_000)
    assert all(log.machine.has_orphan("q", each) for each in jobs)
    log.do(c.Purge(log.root, "q-dlq", False))
    [later] = log.publish("q")
    log.tick(10_000)
    assert log.machine.table_sizes()[ORPHANS.what] == (0, 2)
    lose_worker(log)
    assert claim(log, later)


def test_queue_keeps_the_newest_orphans(monkeypatch):
    monkeypatch.setattr(orphans, "ORPHANS_MAX", 2)
    log, *jobs = with_jobs(3)
    for _ in jobs:
        lose_worker(log)
    assert [claim(log, each) for each in jobs] == [0, 1, 1]


def test_sweep_keeps_parked_orphans_until_they_are_purged(monkeypatch):
    log, *jobs = with_jobs(2, dead_letter_routing_key="failed")
    lose_worker(log)
    lose_worker(log)
    limit_table(log, monkeypatch, ORPHANS, 1)
    log.tick(10_000)
    assert log.machine.table_sizes()[ORPHANS.what][0] == 2
    log.do(c.Purge(log.root, "q", False))
    log.tick(10_000)
    assert not any(log.machine.has_orphan("q", each) for each in jobs)


def test_sweep_reaches_ended_orphans_behind_open_ones_and_in_later_queues(monkeypatch):
    monkeypatch.setattr(orphans, "_ROWS_PER_SWEEP", 2)
    log, *jobs = with_jobs(2)
    log.queue("r", attempts=1, dlq=True)
    log.do(c.SetJobDefaults(log.root, "r", enabled=True))
    first, second = log.publish("r", 2)
    for queue in "qqrr":
        log.do(c.LeaseMessages(worker := log.session(f"worker {log.index}"), queue, 1, 1_000, 15_000))
        log.do(c.CloseSession(worker, is_broken=True))
    log.settle(log.root, "r-dlq", log.fetch(log.root, "r-dlq")[1:])
    limit_table(log, monkeypatch, ORPHANS, 1)
    for _ in range(2):
        log.tick(10_000)
    assert [log.machine.has_orphan("r", each) for each in (first, second)] == [True, False]
    assert all(log.machine.has_orphan("q", each) for each in jobs)
