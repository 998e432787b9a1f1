"""The STATUS column and the condition Stalled, which are made from one list of problems."""

from dataclasses import replace

import pytest

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.names import RECOVER_ANNOTATION
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedIntegrity
from sybline_operator.planning.reasons import Refusal
from sybline_operator.status import Condition, build_cluster_status, list_remarks, stalled_condition, with_problems
from tests.unit.operator.conditions import HEALTHY
from tests.unit.operator.kube import CLUSTER, Kube, reconcile_once, settle
from tests.unit.operator.planner_loop import settle as settle_world
from tests.unit.operator.world import World

SERVES = "3 of 3 members serve"


@pytest.mark.parametrize("reason", sorted(set(Refusal) - {Refusal.RESTART_WAITS}))
def test_the_column_names_a_problem_of_any_condition_once(reason: str) -> None:
    facts = [*HEALTHY, Condition("Monitored", False, reason, "wrong"), Condition("Recovery", False, reason, "wrong")]
    assert with_problems(SERVES, facts) == f"{SERVES}; wrong"


def test_a_long_message_pushes_no_problem_out_of_the_column() -> None:
    facts = [
        *HEALTHY,
        Condition("BackedUp", False, "BackupFailed", "x" * 2_000),
        Condition("Console", False, "ConsoleRefused", "no Ingress"),
    ]
    phase = with_problems(SERVES, facts, ["a remark"])
    assert phase.startswith(f"{SERVES}; backups: xxx")
    assert phase.endswith("; console: no Ingress; a remark")
    assert len(phase) == limits.STATUS_TEXT_CHARACTERS_MAX


def test_an_alarm_does_not_hide_lost_messages_from_stalled() -> None:
    world, goal = World("a"), Goal(3, "a")
    settle_world(world, goal)
    seen = world.observe()
    first = replace(seen.members[0], integrity=ObservedIntegrity(lost_messages=1, warnings=("1 message is lost",)))
    statuses = {name: replace(each, publishes_refused_because="full") for name, each in seen.statuses.items()}
    seen = replace(seen, statuses=statuses, membership=replace(seen.membership, members=(first, *seen.members[1:])))
    _, facts = build_cluster_status(seen, Plan(), goal, generation=1)
    assert stalled_condition([*HEALTHY, *facts]).reason == "MessagesLost"


def test_a_held_upgrade_and_wrong_clocks_are_remarked_on() -> None:
    world = World("a")
    settle_world(world, Goal(3, "a"))
    seen = world.observe()
    assert list_remarks(seen, Plan(), "") == []
    membership = replace(seen.membership, state_version_held_back_because="a hold", clock_warning="9 s ahead")
    seen = replace(seen, membership=membership)
    assert list_remarks(seen, Plan(), "") == ["the upgrade is held back: a hold", "clocks differ: 9 s ahead"]
    assert list_remarks(seen, Plan(waiting="a restart"), "") == ["clocks differ: 9 s ahead"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("spec", "rejected", "code", "stalled", "words"),
    [
        ({"resources": {"limits": {"memory": "100Mi"}}}, "", 0, "MemoryLimitLow", "100Mi is too low"),
        ({"console": {"enabled": True}}, "services/orders-console", 422, "ConsoleRefused", "console: "),
        ({"console": {"enabled": True}}, "services/orders-console", 403, "NotStalled", "console: "),
        ({"monitoring": {"podMonitor": True}}, "podmonitors/orders", 422, "PodMonitorRefused", "podmonitors"),
        ({"monitoring": {"podMonitor": True}}, "podmonitors/orders", 404, "NotStalled", "no CRD"),
        ({}, "configmaps/orders-ca", 422, "CertificateRefused", "orders-ca"),
    ],
)
def test_a_problem_is_named_and_stalls_unless_it_may_pass(
    kube: Kube, spec: Json, rejected: str, code: int, stalled: str, words: str
) -> None:
    kube.objects[CLUSTER]["spec"] = spec
    kube.instead = lambda method, path: (
        (code, {}) if rejected and method == "PATCH" and path.endswith(rejected) else None
    )
    assert reconcile_once(kube)["Stalled"]["reason"] == stalled
    assert words in kube.objects[CLUSTER]["status"]["phase"]


@pytest.mark.slow
def test_a_needless_request_for_a_recovery_stalls(kube: Kube) -> None:
    kube.objects[CLUSTER]["metadata"]["annotations"] = {RECOVER_ANNOTATION: "now"}
    assert reconcile_once(kube)["Stalled"]["reason"] == "RecoveryRefused"
    assert "remove the annotation" in kube.objects[CLUSTER]["status"]["phase"]


@pytest.mark.slow
def test_a_certificate_that_nobody_renews_is_named_before_it_expires(kube: Kube) -> None:
    settle(kube)
    kube.objects[CLUSTER]["spec"] = {"paused": True}
    assert reconcile_once(kube, "2026-03-15T00:00:00Z")["TLSReady"]["reason"] == "Serving"
    assert reconcile_once(kube, "2026-03-28T00:00:00Z")["TLSReady"]["reason"] == "CertificateExpiring"
    assert "the certificate expires at 2026-04-01" in kube.objects[CLUSTER]["status"]["phase"]
