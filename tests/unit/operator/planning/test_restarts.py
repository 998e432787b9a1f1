"""Restart approvals, maintenance windows, and the status of a pending restart."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from sybline_operator.manifests import workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.template_summary import TEMPLATE_SUMMARY_ANNOTATION, read_template_summary
from sybline_operator.planning.restarts import (
    DAYS,
    PendingRestart,
    RestartCause,
    assess_restart,
    is_in_window,
    next_window_start,
)
from sybline_operator.resource.restarts import Restarts, Window
from sybline_operator.status import has_changed
from tests.support.observed_clusters import NOON, running, wish
from tests.unit.operator.desired import wanted

MINUTE = timedelta(minutes=1)


# --- windows ---
def window(start: str, hours: int, *days: str, zone: str = "UTC") -> Window:
    return Window.model_validate({"start": start, "hours": hours, "days": days, "timeZone": zone})


@pytest.mark.parametrize(
    ("given_window", "moment", "is_open"),
    [
        (window("02:00", 2), "2026-11-25T02:00+00:00", True),
        (window("02:00", 2), "2026-11-25T03:59+00:00", True),
        (window("02:00", 2), "2026-11-25T04:00+00:00", False),
        (window("02:00", 2), "2026-11-25T01:59+00:00", False),
        (window("22:00", 6, "Sat"), "2026-11-29T03:59+00:00", True),  # Sunday morning
        (window("22:00", 6, "Sat"), "2026-11-29T22:30+00:00", False),  # Sunday evening
        (window("22:00", 6, "Sun"), "2026-11-30T01:00+00:00", True),  # over the end of the week
        (window("00:00", 24, "Wed"), "2026-11-25T23:59+00:00", True),
        (window("09:00", 1, zone="Asia/Kolkata"), "2026-11-25T03:30+00:00", True),
        (window("00:30", 1, "Wed", zone="Pacific/Auckland"), "2026-11-24T11:45+00:00", True),
        # In Berlin the clocks jump from 02:00 to 03:00 on 29 March 2026, and back on 25 October.
        (window("02:30", 1, zone="Europe/Berlin"), "2026-03-29T01:29+00:00", False),
        (window("02:30", 1, zone="Europe/Berlin"), "2026-03-29T01:30+00:00", True),
        (window("01:00", 3, zone="Europe/Berlin"), "2026-10-25T01:59+00:00", True),
        (window("01:00", 3, zone="Europe/Berlin"), "2026-10-25T02:00+00:00", False),
    ],
)
def test_maintenance_window_is_open_from_its_start_for_its_duration(
    given_window: Window, moment: str, is_open: bool
) -> None:
    assert is_in_window([given_window], datetime.fromisoformat(moment)) is is_open


WINDOWS = st.builds(
    window,
    st.times().map(lambda time: f"{time:%H:%M}"),
    st.integers(1, 24),
    zone=st.sampled_from(
        ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Pacific/Apia", "Australia/Lord_Howe"]
    ),
).flatmap(
    lambda built: st.lists(st.sampled_from(DAYS), unique=True, max_size=7).map(
        lambda days: built.model_copy(update={"days": days})
    )
)
MOMENTS = st.integers(0, 3 * 366 * 24 * 60).map(lambda minutes: datetime(2025, 1, 1, tzinfo=UTC) + minutes * MINUTE)


@settings(deadline=None, max_examples=60)
@given(windows=st.lists(WINDOWS, min_size=1, max_size=3), now=MOMENTS)
@example([window("02:30", 1, zone="Europe/Berlin")], datetime(2026, 3, 29, tzinfo=UTC))
def test_next_window_start_returns_the_earliest_upcoming_maintenance_window(
    windows: list[Window], now: datetime
) -> None:
    opening = next_window_start(windows, now)
    assert opening is not None
    assert now < opening <= now + timedelta(days=8)
    assert is_in_window(windows, opening)
    if not is_in_window(windows, now):
        assert not is_in_window(windows, opening - MINUTE)
        halfway = now + (opening - now) / 2
        assert not is_in_window(windows, halfway)


@settings(deadline=None, max_examples=60)
@given(one=WINDOWS, now=MOMENTS)
def test_maintenance_window_follows_local_time_and_weekdays(one: Window, now: datetime) -> None:
    opening = next_window_start([one], now)
    assert opening is not None
    zone = ZoneInfo(one.time_zone)
    local = opening.astimezone(zone)
    if f"{local:%H:%M}" != one.start:  # the clocks jumped over it
        assert local.utcoffset() != (opening - timedelta(hours=24)).astimezone(zone).utcoffset()
    else:
        assert not one.days or DAYS[local.weekday()] in one.days
    ends = opening + timedelta(hours=one.hours)
    assert is_in_window([one], ends - MINUTE)


def test_empty_maintenance_window_list_has_no_current_or_next_window() -> None:
    assert not is_in_window([], NOON)
    assert next_window_start([], NOON) is None


# --- causes and changes ---


def pending(
    before: Wanted, after: Wanted, *, approved_with: str = "", now: datetime = NOON, **rules: Any
) -> PendingRestart:
    found = assess_restart(
        wish(after), running(before), Restarts.model_validate(rules), approved_with=approved_with, now=now
    )
    assert found is not None
    return found


def test_up_to_date_pods_have_no_pending_restart() -> None:
    assert assess_restart(wish(wanted()), running(wanted()), Restarts(), approved_with="", now=NOON) is None


@pytest.mark.parametrize(
    ("spec", "change"),
    [
        ({"image": "sybline:2"}, "broker image sybline:1 -> sybline:2"),
        ({"resources": {"requests": {"cpu": "1"}}}, "resources"),
        ({"config": {"raft": {"election_timeout_s": 2}}}, "config: raft.election_timeout_s"),
        ({"scheduling": {"nodeSelector": {"disk": "fast"}}}, "scheduling"),
        ({"podTemplate": {"labels": {"team": "shop"}}}, "pod template"),
    ],
)
def test_spec_change_is_reported_and_rolls_out_immediately(spec: dict[str, Any], change: str) -> None:
    found = pending(wanted(), wanted(**spec))
    assert (found.cause, found.changes) == (RestartCause.SPEC, (change,))
    assert found.pods == ("orders-0", "orders-1", "orders-2")
    assert found.may_restart


def test_reloadable_setting_causes_no_restart() -> None:
    before, after = wanted(), wanted(config={"queues": {"lease_s": 5}, "log": {"level": "debug"}})
    assert wish(before).hash == wish(after).hash


def test_restart_for_a_new_default_image_is_attributed_to_the_operator_and_needs_approval() -> None:
    found = pending(wanted("sybline:1"), wanted("sybline:2"))
    assert (found.cause, found.may_restart, found.may_repair) == (RestartCause.OPERATOR, False, False)
    assert found.changes == ("broker image sybline:1 -> sybline:2",)
    assert f"sybline.io/approve-restart={found.approve_with}" in found.waits_for()


def test_operator_upgrade_does_not_stop_a_running_rollout() -> None:
    cpu = {"requests": {"cpu": "1"}}
    before, after = wanted("sybline:1"), wanted("sybline:1", resources=cpu)
    half_done = running(before, before, after, template=after)
    found = assess_restart(wish(wanted("sybline:2", resources=cpu)), half_done, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert (found.cause, found.may_restart) == (RestartCause.SPEC, True)
    assert found.changes == ("broker image sybline:1 -> sybline:2", "resources")


def test_operator_caused_restart_still_needs_approval_after_a_no_op_spec_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    said = wanted("sybline:1", image="sybline:1")
    same_pods = running(wanted("sybline:1"), template=said)
    monkeypatch.setattr(workload, "STOP_S", 41)
    found = assess_restart(wish(said), same_pods, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert (found.cause, found.may_restart) == (RestartCause.OPERATOR, False)


def test_operator_caused_restart_still_needs_approval_while_the_last_outdated_pod_terminates() -> None:
    cpu = {"requests": {"cpu": "1"}}
    before, after = wanted("sybline:1"), wanted("sybline:1", resources=cpu)
    seen = running(before, after, template=after)
    last = replace(seen, pods=(replace(seen.pods[0], terminating=True), *seen.pods[1:]))
    upgraded = wish(wanted("sybline:2", resources=cpu))
    found = assess_restart(upgraded, last, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert (found.cause, found.may_restart) == (RestartCause.OPERATOR, False)


def test_second_operator_upgrade_needs_approval_despite_a_no_op_spec_change(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first upgrade has begun. Pods that it has not reached have another spec, with the same result."""
    said = wanted("sybline:1", image="sybline:1")
    seen = running(wanted("sybline:1"))
    monkeypatch.setattr(workload, "STOP_S", 41)
    begun = replace(seen, workload=running(said).workload)
    monkeypatch.setattr(workload, "STOP_S", 42)
    found = assess_restart(wish(said), begun, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert (found.cause, found.may_restart) == (RestartCause.OPERATOR, False)


def test_corrected_default_image_may_be_applied_without_approval_before_the_cluster_has_bootstrapped() -> None:
    unfounded = replace(running(wanted("sybline:mistyped")), bootstrapped_uid=0)
    found = assess_restart(wish(wanted("sybline:1")), unfounded, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert (found.cause, found.may_restart, found.may_repair) == (RestartCause.OPERATOR, False, True)


@pytest.mark.parametrize(
    ("spec", "affects_scheduling"),
    [
        ({"image": "sybline:2"}, False),
        ({"resources": {"requests": {"cpu": "1"}}}, True),
        ({"scheduling": {"nodeSelector": {"disk": "fast"}}}, True),
    ],
)
def test_pending_restart_reports_whether_it_affects_scheduling(spec: dict[str, Any], affects_scheduling: bool) -> None:
    assert pending(wanted(), wanted(**spec)).affects_scheduling is affects_scheduling


def test_pod_template_change_from_an_operator_upgrade_waits_for_approval(monkeypatch: pytest.MonkeyPatch) -> None:
    before = wish(wanted())
    seen = running(wanted())
    monkeypatch.setattr(workload, "STOP_S", 41)
    after = wish(wanted())
    assert before.hash != after.hash
    found = assess_restart(after, seen, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert (found.cause, found.may_restart) == (RestartCause.OPERATOR, False)
    assert found.changes == ("the operator's own part of the pod template",)


def test_operator_caused_template_changes_roll_out_with_the_next_spec_change() -> None:
    after = wanted("sybline:2", resources={"requests": {"cpu": "1"}})
    found = pending(wanted("sybline:1"), after)
    assert (found.cause, found.may_restart) == (RestartCause.SPEC, True)


@pytest.mark.parametrize("approved", [True, False])
def test_approval_policy_requires_approval_of_the_exact_template(approved: bool) -> None:
    after = wanted(image="sybline:2")
    token = wish(after).hash if approved else wish(wanted(image="sybline:3")).hash
    found = pending(wanted(), after, policy="Approval", approved_with=token)
    assert (found.may_restart, found.is_approved) == (approved, approved)
    assert found.may_repair, "what cannot run is replaced all the same"


@pytest.mark.parametrize("rules", [Restarts(policy="Approval"), Restarts(windows=[window("22:00", 4)])])
def test_reverting_a_spec_change_needs_no_approval_unless_a_pod_was_already_restarted(rules: Restarts) -> None:
    """Otherwise the next pod that is drained would come back with a template that is no longer wanted."""
    old, new = wanted(image="sybline:1"), wanted(image="sybline:2")
    untouched = running(old, old, old, template=new)
    back = assess_restart(wish(old), untouched, rules, approved_with=wish(new).hash, now=NOON)
    assert back is not None
    assert (back.pods, back.may_restart) == ((), True)
    begun = running(new, old, old, template=new)
    back = assess_restart(wish(old), begun, rules, approved_with=wish(new).hash, now=NOON)
    assert back is not None
    assert (back.pods, back.may_restart) == (("orders-0",), False)


@pytest.mark.parametrize("policy", ["Automatic", "Approval"])
def test_change_waits_for_the_next_maintenance_window(policy: str) -> None:
    night = {"start": "22:00", "hours": 4, "timeZone": "Europe/Berlin"}
    rules = {"policy": policy, "windows": [night]}
    by_day = pending(wanted(), wanted(image="sybline:2"), **rules)
    assert not by_day.may_restart
    assert by_day.to_status()["nextWindow"] == "2026-11-25T21:00:00Z"
    late = NOON.replace(hour=23)
    by_night = pending(wanted(), wanted(image="sybline:2"), now=late, **rules)
    assert by_night.may_restart
    assert by_night.to_status()["nextWindow"] is None


def test_unchanged_pending_restart_causes_no_further_status_update() -> None:
    status = {"pendingRestart": pending(wanted("sybline:1"), wanted("sybline:2")).to_status()}
    assert has_changed(status, {})
    stored = {key: value for key, value in status["pendingRestart"].items() if value is not None}
    assert "nextWindow" not in stored, "a merge patch takes it away"
    assert not has_changed(status, {"pendingRestart": stored})
    assert has_changed({"pendingRestart": None}, {"pendingRestart": stored})
    assert not has_changed({"pendingRestart": None}, {})


def test_started_rollout_pauses_outside_the_maintenance_window() -> None:
    old, new = wanted("sybline:1"), wanted("sybline:2")
    half = running(old, new, template=new)
    going = assess_restart(wish(new), half, Restarts(), approved_with="", now=NOON)
    assert going is not None
    assert (going.pods, going.cause, going.may_restart) == (("orders-0",), RestartCause.OPERATOR, True)
    night = Restarts(windows=[window("22:00", 4)])
    waiting = assess_restart(wish(new), half, night, approved_with="", now=NOON)
    assert waiting is not None
    assert not waiting.may_restart


def test_pending_restart_is_attributed_to_a_spec_change_if_the_pod_template_has_no_summary_annotation() -> None:
    seen = running(wanted())
    assert seen.workload is not None
    silent = replace(seen, workload=replace(seen.workload, template_summary=""))
    found = assess_restart(wish(wanted(image="sybline:2")), silent, Restarts(), approved_with="", now=NOON)
    assert found is not None
    assert found.cause is RestartCause.SPEC


def test_operator_downgrade_restarts_no_member_if_the_template_annotation_has_unknown_fields() -> None:
    seen = running(wanted())
    assert seen.workload is not None
    later = json.dumps({**json.loads(seen.workload.template_summary), "sidecars": ["audit"]})
    pods = tuple(replace(pod, template="other", template_summary=later) for pod in seen.pods)
    other = replace(seen.workload, template_hash="other", template_summary=later)
    found = assess_restart(
        wish(wanted()), replace(seen, workload=other, pods=pods), Restarts(), approved_with="", now=NOON
    )
    assert found is not None
    assert (found.cause, found.may_restart) == (RestartCause.OPERATOR, False)


SPECS = st.fixed_dictionaries(
    {
        "image": st.sampled_from(["", "sybline:1", "sybline:2"]),
        "resources": st.sampled_from([{}, {"requests": {"cpu": "1"}}]),
        "config": st.sampled_from(
            [{}, {"queues": {"lease_s": 5}}, {"raft": {"heartbeat_s": 0.2}}, {"storage": {"compress_cold": True}}]
        ),
        "replicas": st.sampled_from([3, 5]),
        "service": st.sampled_from([{}, {"type": "NodePort"}]),
        "podTemplate": st.sampled_from([{}, {"labels": {"team": "shop"}}]),
    }
)


@pytest.mark.slow
@settings(deadline=None, max_examples=60)
@given(spec=SPECS, images=st.tuples(*[st.sampled_from(["sybline:1", "sybline:2"])] * 2))
def test_an_upgrade_of_the_operator_alone_restarts_no_member(spec: dict[str, Any], images: tuple[str, str]) -> None:
    before, after = (wanted(image, **spec) for image in images)
    found = assess_restart(wish(after), running(before), Restarts(), approved_with="", now=NOON)
    assert found is None or (found.cause, found.may_restart) == (RestartCause.OPERATOR, False)


@pytest.mark.slow
@settings(deadline=None, max_examples=60)
@given(one=SPECS, other=SPECS)
def test_every_template_change_caused_by_the_spec_is_listed_in_the_pending_restart(
    one: dict[str, Any], other: dict[str, Any]
) -> None:
    before, after = wanted(**one), wanted(**other)
    if wish(before).hash == wish(after).hash:
        return
    assert pending(before, after).changes not in ((), ("the operator's own part of the pod template",))


def test_pod_template_summary_annotation_round_trips_and_does_not_affect_the_template_hash() -> None:
    template = workload.pod_template(wanted())
    text = template["metadata"]["annotations"][TEMPLATE_SUMMARY_ANNOTATION]
    assert read_template_summary(text) == wish(wanted()).template_summary
    same_pods = wanted(image="sybline:1")
    assert wish(same_pods).hash == wish(wanted("sybline:1")).hash
    assert wish(same_pods).template_summary != wish(wanted("sybline:1")).template_summary
    assert read_template_summary("{}") is None
    assert read_template_summary("") is None
