"""Flow control together with versions, clocks, resumed consumers, queue expiry, sweeps and autoscaling."""

import pytest

from sybline.queue_options import QueueOptions
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.slices import Cursor
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues import flow_control
from sybline.state_machine.reads.flow import count_backlog
from sybline.state_machine.replies import Done
from sybline.telemetry.queue_metrics import QueueMetrics
from tests.support.checkpoints import restarted
from tests.support.replicas import Replicas, frame


def configure(replicas: Replicas, **options: int) -> None:
    assert isinstance(
        replicas.apply(c.ConfigureQueue(replicas.root, "q", 1_000, -1, 0, QueueFeatures(**options))), Done
    )


def filled(groups: str = "", **options: int) -> Replicas:
    """Return a queue with ten messages for each letter of `groups`, or ten without a group."""
    replicas = Replicas()
    replicas.declare("q")
    configure(replicas, **options)
    for group in groups or [""]:
        replicas.apply(frame(replicas.root, *[("q", b"job")] * 10, delivery_options=(c.DeliveryOptions(group=group),)))
    return replicas


def test_wall_clock_jump_does_not_refill_the_token_bucket() -> None:
    replicas = filled(rate_limit=1)
    replicas.apply(c.SetClock(0))
    assert len(replicas.fetch(replicas.root, "q")) == 2
    replicas.apply(c.SetClock(3_600_000))
    replicas.tick(999)
    assert replicas.fetch(replicas.root, "q") == []
    replicas.tick(1)
    assert len(replicas.fetch(replicas.root, "q")) == 1


def test_retried_fetch_works_on_a_paused_queue_and_does_not_count_toward_the_rate_limit() -> None:
    replicas = filled(rate_limit=1)
    held = replicas.fetch(replicas.root, "q", 1)
    configure(replicas, rate_limit=1, paused=True)
    assert replicas.fetch(replicas.root, "q", repeated=True) == held
    configure(replicas, rate_limit=1)
    assert len(replicas.fetch(replicas.root, "q")) == 1


def test_message_with_an_expired_lease_is_redelivered_despite_queue_and_group_unacked_limits() -> None:
    replicas = filled("a", max_unacked=1, group_max_unacked=1)
    held = replicas.fetch(replicas.root, "q", lease_ms=1_000)
    replicas.tick(1_000)
    assert replicas.fetch(replicas.session("other"), "q") == held


def test_paused_queue_does_not_expire_and_its_expiry_timer_restarts_on_resume() -> None:
    replicas = filled(expires_ms=1_000, paused=True)
    assert replicas.tick(100_000) == 0
    assert not replicas.machine.has_leasable_messages("q", b"", replicas.now_ms)
    configure(replicas, expires_ms=1_000)
    replicas.tick(999)
    assert replicas.machine.queue("q") is not None
    replicas.tick(1)
    assert replicas.machine.queue("q") is None


@pytest.mark.parametrize(("limit", "unacked"), [(0, 6), (1, 6), (3, 18)])
def test_new_unacked_limit_per_message_group_is_enforced_before_all_groups_are_updated_in_the_background(
    monkeypatch, limit: int, unacked: int
) -> None:
    monkeypatch.setattr(flow_control, "SWEPT_PER_TICK_MAX", 1)
    replicas = filled("abcdef", group_max_unacked=2)
    replicas.fetch(replicas.root, "q", 4)
    configure(replicas, group_max_unacked=limit)
    replicas.apply(c.Tick())
    assert restarted(replicas.machine).read_digest_slice(Cursor(0)) == replicas.machine.read_digest_slice(Cursor(0))
    replicas.fetch(replicas.root, "q")
    assert replicas.tick() == 5
    replicas.fetch(replicas.root, "q")
    assert replicas.stats("q").leased == unacked


def test_flow_control_arguments_stored_by_an_earlier_release_stay_inactive() -> None:
    replicas = Replicas(version=5)
    stored = QueueDefinition(type="quorum", arguments=b'{"x-paused":true,"x-rate-limit":"fast"}')
    replicas.apply(c.DeclareQueue(replicas.root, "q", "q", 10, -1, False, definition=stored))
    replicas.apply(c.RaiseVersion(versions.FLOW_CONTROL))
    assert replicas.publish("q") == replicas.fetch(replicas.root, "q")


def test_flow_control_options_require_state_version_6() -> None:
    caller = c.Caller("root", b"")
    definition = QueueRequest(type="quorum", arguments={"x-paused": False}).to_definition(QueueOptions())
    for command in (
        c.DeclareQueue(caller, "q", "q", 10, -1, False, definition=definition),
        c.ConfigureQueue(caller, "q", 10, -1, 0, QueueFeatures(rate_burst=1)),
    ):
        assert versions.required_state_version(command) == 6


@pytest.mark.parametrize(
    ("groups", "options", "held_by", "backlog"),
    [
        ("ab", {}, "", 2),
        ("ab", {"group_max_unacked": 2}, "group_max_unacked", 4),
        ("ab", {"group_max_unacked": 7}, "", 14),
        ("", {"paused": True}, "paused", 0),
        ("", {"max_unacked": 3}, "max_unacked", 3),
        ("", {"max_unacked": 6}, "", 6),
        ("", {"rate_limit": 3}, "rate_limit", 10),
        ("", {"rate_limit": 120, "rate_period_ms": 3_600_000}, "rate_limit", 2 + 2),
        ("", {"rate_limit": 100}, "", 10),
    ],
)
def test_metrics_show_which_limit_blocks_delivery_and_the_backlog_counts_only_deliverable_messages(
    groups, options, held_by, backlog
) -> None:
    replicas = filled(groups, **options)
    replicas.fetch(replicas.root, "q", 4)
    page = (
        QueueMetrics()
        .render([replicas.stats("q")], now_ms=replicas.now_ms, age_ms=lambda _: 0, deleted={}, vhosts={0: ""})
        .splitlines()
    )
    assert f'sybline_queue_backlog{{queue="q"}} {backlog}' in page
    held = [line for line in page if line.startswith("sybline_queue_held") and line.endswith(" 1")]
    assert held == [f'sybline_queue_held{{queue="q",by="{held_by}"}} 1'] * bool(held_by)


@pytest.mark.parametrize("prefix", ["", "group_"])
@pytest.mark.parametrize(("limit", "period_ms"), [(1, 10_000), (6, 60_000), (360, 3_600_000)])
def test_autoscaling_counts_a_minute_of_a_rate_however_it_is_written(prefix: str, limit: int, period_ms: int) -> None:
    rate = {f"{prefix}rate_limit": limit, f"{prefix}rate_period_ms": period_ms}
    replicas = filled("a", group_max_unacked=100, **rate)
    assert count_backlog(replicas.stats("q")) == 6
    assert len(replicas.fetch(replicas.root, "q")) == 2
    assert count_backlog(replicas.stats("q")) == 2 + 6


def test_autoscaling_backlog_is_one_while_a_message_group_awaits_a_retry() -> None:
    replicas = filled("a")
    replicas.give_back(replicas.root, "q", replicas.fetch(replicas.root, "q"), delays_ms=[5_000])
    assert count_backlog(replicas.stats("q")) == 1


def test_ungrouped_messages_are_delivered_fairly_between_groups_published_in_one_batch() -> None:
    replicas = filled(group_max_unacked=1)
    root = replicas.root
    frames = [frame(root, ("q", b"job"), delivery_options=(c.DeliveryOptions(group=group),)) for group in "abab"]
    replicas.apply(c.EnqueueBatch(tuple(frames)))
    ungrouped, of_a, of_b = replicas.fetch(root, "q", 3)
    replicas.settle(root, "q", [of_a])
    assert replicas.fetch(root, "q", 1) == [ungrouped + 1]
    replicas.settle(root, "q", [of_b])
    assert replicas.fetch(root, "q", 3) == [of_a + 2, ungrouped + 2, of_b + 2]
