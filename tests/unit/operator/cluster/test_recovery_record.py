"""Storing and reading the recovery record in a ConfigMap."""

from dataclasses import replace

import pytest

from sybline_operator.cluster.recovery_record import config_map, read_recovery, recovery_file_patch
from sybline_operator.manifests.configuration import ORDER_KEY
from sybline_operator.planning import recovery
from sybline_operator.planning.observation import FenceTarget, ObservedRecovery, RecoveryRecord
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.recovery_world import lost, request_of

RECORD = RecoveryRecord(
    "orders-0/5/77/4-100",
    "orders-0",
    "pod uid",
    1,
    5,
    77,
    4,
    100,
    (FenceTarget("orders-1", "u", "data-orders-1", "c"), FenceTarget("orders-2", "", "data-orders-2", "d")),
)
NOW = "2026-01-01T00:05:00Z"


class OneConfigMap:
    """An API server with one ConfigMap."""

    def __init__(self, body: dict[str, object] | None) -> None:
        self._body = body

    def get(self, *_: str) -> dict[str, object] | None:
        return self._body


def seen_in(body: dict[str, object] | None, status: dict[str, object]) -> ObservedRecovery:
    return read_recovery(OneConfigMap(body), NAMES, status, NOW)


def test_recovery_state_round_trips_through_its_config_map() -> None:
    body = config_map(wanted(), RECORD)
    assert seen_in(body, {}) == ObservedRecovery(RECORD)
    ordered = {**body, "data": {**body["data"], **recovery_file_patch(RECORD)["data"]}}
    assert seen_in(ordered, {}) == ObservedRecovery(RECORD, is_ordered=True)
    assert seen_in({"data": {"takenBack": "r"}}, {}) == ObservedRecovery(cancelled_request="r")
    assert seen_in(None, {}) == ObservedRecovery()


@pytest.mark.parametrize("data", [None, {}, {"record": "{}"}, {"record": "x"}, {"record": "[]"}, {ORDER_KEY: "{}"}])
def test_invalid_recovery_record_is_reported_and_blocks_the_recovery(data: dict[str, str] | None) -> None:
    seen = seen_in({"data": data}, {})
    assert seen.is_unreadable
    assert seen.record is None
    world = lost(1, 2)
    observed = replace(world.observe(), recovery=replace(seen, without_quorum_s=999.0))
    assert "delete it" in recovery.why_rejected("", observed)
    assert recovery.next_step(request_of(world), observed) is None


def test_quorum_loss_duration_is_the_time_since_the_quorum_healthy_condition_became_false() -> None:
    condition = {"type": "QuorumHealthy", "status": "False", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    assert seen_in(None, {"conditions": [condition]}).without_quorum_s == 300.0
    assert seen_in(None, {"conditions": [{**condition, "status": "True"}]}).without_quorum_s == 0.0


def test_completed_recovery_id_is_empty_unless_the_status_phase_is_completed() -> None:
    told = recovery.completed_recovery_status("r")
    assert seen_in(None, {"recovery": told}).completed == "r"
    assert seen_in(None, {"recovery": {**told, "phase": "Offered"}}).completed == ""
