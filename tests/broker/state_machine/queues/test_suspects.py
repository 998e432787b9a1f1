"""A job that kills its worker becomes a dead letter alone (N-11)."""

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from tests.broker.state_machine.releases.script import ReplicatedScript, Script
from tests.support.replicas import consumer_named, positions_of

TURNS = {"group_max_unacked": 10_000}


def fill(log, worker, prefetch, queue="q", login=b""):
    """Lease like a push consumer: in as many responses as it takes, each with its own deadline."""
    held = []
    while len(held) < prefetch:
        log.now_ms += 1
        command = c.LeaseMessages(worker, queue, prefetch - len(held), limits.MIB, 15_000, login=login)
        if not (new := positions_of(log.apply(command))):
            break
        held += new
    return held


def start(log):
    return log.session(f"worker {log.index}")


def lose(log, prefetch):
    held = fill(log, worker := start(log), prefetch)
    log.do(c.CloseSession(worker, is_broken=True))
    return held


@pytest.mark.parametrize("options", [{}, TURNS], ids=["ordered", "turns"])
@pytest.mark.parametrize(("prefetch", "attempts", "places"), [(16, 5, [7]), (4, 1, [0, 1, 5, 9]), (120, 2, [60, 149])])
def test_only_poison_jobs_fail_although_they_are_faster_than_their_neighbours(options, prefetch, attempts, places):
    log = Script(versions.KNOWN)
    log.queue("q", attempts=attempts, dlq=True, **options)
    jobs = log.publish("q", 150)
    poison, worker, deaths = {jobs[at] for at in places}, start(log), 0
    while held := fill(log, worker, prefetch):
        if poison.isdisjoint(held):
            log.settle(worker, "q", held)
            continue
        log.do(c.CloseSession(worker, is_broken=True))
        worker, deaths = start(log), deaths + 1
        assert deaths <= len(poison) * (attempts + 4)
        assert {each.position for each in log.machine.peek("q", 0) if each.failures} <= poison
    assert (log.ids("q"), set(log.ids("q-dlq"))) == ([], poison)
    assert all("its worker died" in each.error for each in log.machine.peek("q-dlq", 0))


def test_first_loss_holds_nothing_back_and_each_further_one_leaves_a_tenth():
    log = Script(versions.KNOWN)
    log.queue("q", dlq=True)
    jobs = log.publish("q", 1_000)
    assert [lose(log, 1_000) for _ in range(5)] == [jobs, jobs, jobs[:100], jobs[:10], jobs[:1]]


@pytest.mark.parametrize(
    ("options", "places"),
    [
        ({"dlq": True}, [0]),
        ({"dlq": True, **TURNS}, [0, 3, 4]),
        ({}, [0, 1, 2]),
        ({"dlq": True, "attempts": -1}, [0, 1, 2]),
    ],
)
def test_suspects_wait_only_under_an_attempt_limit_and_are_overtaken_only_with_turns(options, places):
    log = ReplicatedScript()
    log.queue("q", **options)
    jobs = log.publish("q", 5)
    assert [lose(log, 3) for _ in range(3)] == [jobs[:3], jobs[:3], [jobs[at] for at in places]]


def test_job_of_another_queue_of_the_same_connection_is_kept_apart_too():
    log = ReplicatedScript()
    for name in ("poison", "long"):
        log.queue(name, attempts=5, dlq=True, **TURNS)
        log.publish(name)
    for life in range(5):
        connection = log.connect(f"life {life}")
        holders = {name: c.Caller("root", consumer_named(f"{name} {life}")) for name in ("poison", "long")}
        for name in [name for name, holder in holders.items() if fill(log, holder, 1, name, connection.consumer)]:
            log.do(c.CloseSession(holders[name], is_broken=True))
    assert (len(log.ids("poison-dlq")), log.ids("long-dlq")) == (1, [])
