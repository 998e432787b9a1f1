"""The Ready condition summarizes the others, and has the reason of the first problem."""

import pytest

from sybline_operator.status import Condition, ready_condition, with_unready_reason

WELL = {
    "SpecValid": True,
    "Available": True,
    "TLSReady": True,
    "Degraded": False,
    "Progressing": False,
    "Paused": False,
}


def ready(**changed: bool | str) -> tuple[bool, str]:
    """Return Ready with these conditions overridden. A string is the reason of a False condition."""
    facts = [
        Condition(kind, is_true, f"Because{kind}") if not isinstance(is_true, str) else Condition(kind, False, is_true)
        for kind, is_true in {**WELL, **changed}.items()
    ]
    found = ready_condition(facts)
    return found.is_true, found.reason


def test_cluster_in_its_desired_state_is_ready() -> None:
    assert ready() == (True, "AsWanted")


@pytest.mark.parametrize("kind", ["SpecValid", "Available", "TLSReady", "Degraded", "Progressing"])
def test_failing_condition_sets_the_reason_of_the_ready_condition(kind: str) -> None:
    assert ready(**{kind: not WELL[kind]}) == (False, f"Because{kind}")


@pytest.mark.parametrize(
    ("amiss", "cause"),
    [
        ({"Available": "NotServing", "TLSReady": "CertificateMissing"}, "CertificateMissing"),
        ({"Available": "NotServing", "Degraded": "PodCannotStart"}, "PodCannotStart"),
        ({"Available": "NotServing", "Degraded": "PodCannotStart", "Progressing": "NoQuorum"}, "PodCannotStart"),
        ({"Available": "NotServing", "Degraded": "PodsMissing", "Progressing": "QuorumLost"}, "QuorumLost"),
        ({"Available": "NotServing", "Degraded": "PodsMissing", "Progressing": "Waiting"}, "NotServing"),
    ],
)
def test_ready_reason_names_the_root_cause_if_several_conditions_fail(amiss: dict[str, str], cause: str) -> None:
    facts = [
        Condition(kind, not is_true if kind in amiss else is_true, amiss.get(kind, "x"))
        for kind, is_true in WELL.items()
    ]
    assert ready_condition(facts).reason == cause


def test_disabled_tls_and_pausing_do_not_affect_readiness() -> None:
    assert ready(TLSReady="Disabled") == (True, "AsWanted")
    assert ready(Paused=True, Progressing=True) == (True, "AsWanted")


def test_restart_awaiting_approval_is_reported_although_all_members_are_ready() -> None:
    assert ready(Progressing="RestartWaits") == (True, "RestartWaits")


def test_ready_condition_uses_the_last_value_of_a_condition_that_is_set_twice() -> None:
    facts = [Condition(kind, is_true, "x") for kind, is_true in WELL.items()]
    assert not ready_condition([*facts, Condition("SpecValid", False, "SpecRefused")]).is_true


def test_status_message_explains_why_the_cluster_is_not_ready() -> None:
    serves = "3 of 3 members serve"
    assert with_unready_reason(serves, Condition("Ready", True, "AsWanted")) == serves
    refused = Condition("Ready", False, "PublishesRefused", "publishes are rejected: disk is almost full")
    assert with_unready_reason(serves, refused) == f"{serves}; {refused.message}"
