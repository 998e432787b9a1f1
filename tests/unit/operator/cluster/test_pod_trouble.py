"""The message about a failing pod is stable, so that reconciles do not rewrite the status."""

from typing import Any

import pytest

from sybline_operator.cluster.pod_trouble import why_pod_is_not_running
from sybline_operator.json_object import Json


def _trouble(status: Json, container: Json) -> str:
    return why_pod_is_not_running(
        {"status": {**status, "containerStatuses": [{"name": "broker", **container}]}}, "broker"
    )


def waiting(reason: str, message: str, **more: Any) -> Json:
    return {"image": "x:1", "state": {"waiting": {"reason": reason, "message": message}}, **more}


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (
            waiting("ErrImagePull", "dial tcp: lookup nowhere: no such host"),
            waiting("ImagePullBackOff", 'Back-off pulling image "x:1"'),
        ),
        (
            waiting("CrashLoopBackOff", "back-off 10s", lastState={"terminated": {"exitCode": 2}}),
            waiting("CrashLoopBackOff", "back-off 20s", lastState={"terminated": {"exitCode": 2}}),
        ),
    ],
)
def test_pod_failure_message_stays_the_same_across_image_pull_and_crash_loop_backoff_retries(
    one: Json, other: Json
) -> None:
    assert _trouble({}, one) == _trouble({}, other) != ""


@pytest.mark.parametrize(("reason", "text"), [("Unschedulable", "0/3 nodes"), ("SchedulerError", "")])
def test_pod_failure_is_reported_for_reason_unschedulable_but_not_for_scheduler_error(reason: str, text: str) -> None:
    condition = {"type": "PodScheduled", "status": "False", "reason": reason, "message": "0/3 nodes"}
    assert _trouble({"conditions": [condition]}, {}) == text


def test_container_creating_state_is_not_reported_as_a_pod_failure() -> None:
    assert _trouble({}, waiting("ContainerCreating", "")) == ""


@pytest.mark.parametrize(
    ("ended_at", "is_ready", "text"),
    [
        ("2026-01-01T00:00:03Z", False, "exited soon after its start with status 1, and was started again"),
        ("2026-01-01T00:00:03Z", True, ""),
        ("2026-01-01T08:00:00Z", False, ""),  # it served for hours, and catches up again
    ],
)
def test_crash_loop_is_reported_even_while_the_container_briefly_runs(ended_at: str, is_ready: bool, text: str) -> None:
    before = {"exitCode": 1, "startedAt": "2026-01-01T00:00:00Z", "finishedAt": ended_at}
    container = {"state": {"running": {}}, "ready": is_ready, "lastState": {"terminated": before}}
    assert _trouble({}, container) == text


@pytest.mark.parametrize(
    ("message", "quoted"),
    [
        ('{"event": "member_started"}\nsybline: the vote is damaged\n', ": sybline: the vote is damaged"),
        ('{"level": "critical", "event": "fail_stop", "reason": "disk", "time": "now"}', ": fail_stop: disk"),
        ('{"level": "info", "event": "the last line before a kill"}', ""),
    ],
)
def test_exit_is_reported_with_its_cause(message: str, quoted: str) -> None:
    container = {"state": {"terminated": {"exitCode": 1, "message": message}}}
    assert _trouble({}, container) == f"exited with status 1{quoted}"
