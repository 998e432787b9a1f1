"""A delivery that starts nothing returns its tokens (F-15, F-20)."""

import pytest

from sybline.state_machine import commands as c
from tests.support.replicas import ranges_of
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

LIMITS = {
    "queue": {"rate_limit": 1, "rate_burst": 1},
    "group": {"group_rate_limit": 1, "group_rate_burst": 1},
}
with_each_limit = pytest.mark.parametrize("limit", LIMITS)


def with_backlog(limit):
    log = ReplicatedScript()
    log.queue("q", group_max_unacked=5, **LIMITS[limit])
    log.send("q", [b"job"] * 9, group="tenant")
    return log


def discard(log, ids, by=None):
    log.do(c.MarkEnding(by or log.root, "q", ranges_of(ids), is_unstarted=True, is_unstored=False))
    log.settle(log.root, "q", ids)


@with_each_limit
def test_discarded_jobs_leave_the_token_to_the_next_one(limit):
    log = with_backlog(limit)
    for _ in range(5):
        [job] = log.fetch(log.root, "q")
        assert log.fetch(log.root, "q") == []
        discard(log, [job])
    discard(log, log.fetch(log.root, "q"), by=log.session("another worker"))
    assert log.fetch(log.root, "q") == []


@with_each_limit
def test_returned_token_neither_exceeds_the_burst_nor_follows_a_refill(limit):
    log = with_backlog(limit)
    first = log.fetch(log.root, "q")
    log.tick(1_000)
    discard(log, first)
    [late] = log.fetch(log.root, "q")
    log.tick(2_100)
    assert len(log.fetch(log.root, "q")) == 1
    discard(log, [late])
    assert log.fetch(log.root, "q") == []
