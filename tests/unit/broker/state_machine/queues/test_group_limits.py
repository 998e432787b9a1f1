"""The cases of limits for groups that need a hand on the log: unfinished sweeps, idle time, and forgotten buckets."""

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.queues import flow_control
from tests.unit.broker.state_machine.releases.script import Script

HOUR_MS = 3_600_000
HOURLY = {"group_rate_limit": 1, "group_rate_period_ms": HOUR_MS, "group_rate_burst": 1}


def with_groups(groups, messages: int = 2, **options) -> Script:
    log = Script(versions.KNOWN)
    log.queue("q", **options)
    log.tick()
    for group in groups:
        log.send("q", [b"job"] * messages, group=group)
    return log


def pause(log: Script, group: str, *, paused: bool = True) -> None:
    log.do(c.ChangeGroups(log.root, "q", ((group, (("paused", paused),)),)))


def count_buckets(log: Script) -> int:
    return len(log.machine._state.queues["q"].group_limits._buckets)


def test_new_rate_holds_for_redeliveries_before_its_sweep_has_reached_them(monkeypatch) -> None:
    monkeypatch.setattr(flow_control, "SWEPT_PER_TICK_MAX", 2)
    log = with_groups("ab", 3, group_max_unacked=3)
    log.give_back(log.root, "q", log.fetch(log.root, "q"))
    log.do(c.ChangeQueue(log.root, "q", (*HOURLY.items(),)))
    assert len(log.fetch(log.root, "q")) == 2
    log.machine.check_invariants()


def test_lowered_burst_holds_before_its_sweep_has_reached_the_bucket() -> None:
    log = with_groups("a", 9, group_max_unacked=9, **HOURLY | {"group_rate_burst": 9})
    assert len(log.fetch(log.root, "q", 2)) == 2
    log.do(c.ChangeQueue(log.root, "q", (("group_rate_burst", 3),)))
    assert len(log.fetch(log.root, "q")) == 1


def test_held_groups_need_no_tick_until_the_first_token_is_due() -> None:
    log = with_groups("abc", **HOURLY)
    pause(log, "c")
    log.apply(c.Ack(log.root, "q", (c.PositionRange(log.fetch(log.root, "q", 1)[0], 1),), True, True))
    assert (log.tick(HOUR_MS - 1), log.stats("q").groups.waiting) == (1, 1)  # That one ends the idle lease record.
    assert (log.tick(1), log.machine.ready_messages("q")) == (1, 2)


def test_full_buckets_are_forgotten_as_new_ones_come() -> None:
    log = with_groups((), **HOURLY)
    for number in range(100):
        log.send("q", group=str(number))
        log.settle(log.root, "q", log.fetch(log.root, "q"))
        log.tick(HOUR_MS // 5)
    assert count_buckets(log) <= 10


def test_new_bucket_removes_one_that_has_lost_its_rate_before_the_sweep() -> None:
    log = with_groups("a", 1, **HOURLY)
    log.settle(log.root, "q", log.fetch(log.root, "q"))
    log.do(c.ChangeGroups(log.root, "q", (("b", (("rate_limit", 1),)),)))
    log.do(c.ChangeQueue(log.root, "q", tuple((name, 0) for name in HOURLY)))
    log.send("q", group="b")
    assert count_buckets(log) == 1
    assert (len(log.fetch(log.root, "q")), count_buckets(log)) == (1, 1)
    log.machine.check_invariants()


def test_at_the_limit_only_the_buckets_of_empty_groups_are_forgotten(monkeypatch) -> None:
    monkeypatch.setattr(limits, "GROUP_BUCKETS_MAX", 3)
    log = with_groups("a", **HOURLY)
    for number in range(20):
        log.send("q", group=str(number))
        log.settle(log.root, "q", log.fetch(log.root, "q"))
    assert (count_buckets(log), log.stats("q").ready) == (3, 1)


def test_temporary_queue_does_not_expire_while_a_group_is_paused() -> None:
    log = with_groups("a", expires_ms=1_000)
    pause(log, "a")
    log.tick(60_000)
    pause(log, "a", paused=False)
    log.tick(1_000)
    assert log.machine.queue("q") is None
