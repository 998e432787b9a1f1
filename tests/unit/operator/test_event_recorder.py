"""Events for executed and blocked steps are deduplicated, have a known reason, and contain no secrets."""

import io
import json
from collections.abc import Iterator
from typing import Any

import pytest

from sybline.telemetry.logging import configure_logging
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.metrics import Metrics
from sybline_operator.planning.reasons import REFUSALS, STEPS, Refusal, rejected_step_reason
from sybline_operator.status import Condition, merge_conditions
from tests.unit.operator.api_stub import ApiStub

EVENTS = "/api/v1/namespaces/here/events/"


@pytest.fixture
def stub() -> Iterator[ApiStub]:
    with ApiStub().serving() as stub:
        yield stub


class Resource:
    """A SyblineCluster whose conditions are stored between two rounds."""

    def __init__(self, stub: ApiStub) -> None:
        self.stub = stub
        self.metrics = Metrics()
        self.conditions: list[dict[str, Any]] = []

    def teller(self) -> EventRecorder:
        body = {
            "apiVersion": "sybline.io/v1alpha1",
            "kind": "SyblineCluster",
            "metadata": {"name": "orders", "namespace": "here", "uid": "u1"},
            "status": {"conditions": self.conditions},
        }
        api = KubernetesApi(self.stub.new_client())
        return EventRecorder(api, self.metrics, body, lambda: "2026-01-01T00:00:00Z")

    def reconcile_once(self, *facts: Condition) -> None:
        self.teller().record_blocking_conditions(facts)
        self.conditions = merge_conditions(list(facts), self.conditions, generation=1, now="now")

    def events(self) -> list[tuple[str, str, int]]:
        found = [body for path, body in self.stub.objects.items() if path.startswith(EVENTS)]
        return [(event["reason"], event["message"], event["count"]) for event in found]


@pytest.fixture
def resource(stub: ApiStub) -> Resource:
    return Resource(stub)


def waits(reason: str, text: str) -> Condition:
    return Condition("Progressing", True, reason, text)


def test_operation_that_stays_blocked_emits_only_one_event(resource: Resource) -> None:
    for lag in (9, 7, 5):
        resource.reconcile_once(waits(Refusal.NOT_SAFE_TO_STOP, f"lag {lag}"))
    assert resource.events() == [("NotSafeToStop", "lag 9", 1)]


def test_repeatedly_blocked_operation_increments_the_existing_event_count(resource: Resource) -> None:
    for reason in (Refusal.NO_QUORUM, "Waiting", Refusal.NO_QUORUM):
        resource.reconcile_once(waits(reason, "nobody leads"))
    assert resource.events() == [("NoQuorum", "nobody leads", 2)]


def test_rejections_of_different_operations_emit_separate_events(resource: Resource) -> None:
    resource.reconcile_once(waits(rejected_step_reason("AddMember"), "FAILED_PRECONDITION"))
    resource.reconcile_once(waits(rejected_step_reason("PromoteMember"), "FAILED_PRECONDITION"))
    assert [reason for reason, *_ in resource.events()] == ["AddMemberRefused", "PromoteMemberRefused"]


def test_waiting_for_a_member_to_catch_up_emits_no_event(resource: Resource) -> None:
    resource.reconcile_once(waits("Waiting", "orders-1 catches up"), Condition("Available", True, "Serving"))
    assert resource.events() == []


def test_each_executed_operation_increments_its_event_count_and_metric(resource: Resource) -> None:
    for _ in range(3):
        resource.teller().record_step("RestartPod", "Restarting orders-1")
    assert resource.events() == [("RestartPod", "Restarting orders-1", 3)]
    steps = resource.metrics.registry.get_sample_value("sybline_operator_steps_total", {"step": "RestartPod"})
    assert steps == 3


def test_unknown_event_reason_is_rejected(resource: Resource) -> None:
    with pytest.raises(AssertionError):
        resource.teller().record_step("Improvise", "")


def test_failure_to_write_an_event_is_tolerated(stub: ApiStub, resource: Resource) -> None:
    stub.instead = lambda *_: (403, {"message": "you may not"})
    resource.teller().record_step("RestartPod", "Restarting orders-1")
    assert resource.events() == []


def test_event_reasons_are_valid_in_kubernetes() -> None:
    for reason in STEPS | REFUSALS:
        assert reason.isalpha()
        assert reason[0].isupper()
        assert len(reason) <= 128  # of an event


def test_log_line_names_the_cluster_and_redacts_secrets(resource: Resource) -> None:
    stream = io.StringIO()
    configure_logging(level="info", member=None, stream=stream)
    teller = resource.teller()
    teller.record_step("AddMember", "Added orders-1 as a learner")
    teller._log.warning("event_not_written", password="swordfish", peer_secret="swordfish")
    step, slip = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert step["event"] == "step_taken"
    assert (step["namespace"], step["cluster"], step["step"]) == ("here", "orders", "AddMember")
    assert step["reason"] == "Added orders-1 as a learner"
    assert "swordfish" not in json.dumps(slip)
