"""The condition Ready: one answer for tools, with the reason of the first trouble."""

import pytest

from sybline_operator.status import Condition, ready_condition, with_trouble

WELL = {
    "SpecValid": True,
    "Available": True,
    "TLSReady": True,
    "Degraded": False,
    "Progressing": False,
    "Paused": False,
}


def ready(**changed: bool | str) -> tuple[bool, str]:
    """Return Ready if only these conditions are not well; a text is the reason of a condition that is False."""
    facts = [
        Condition(kind, is_true, f"Because{kind}") if not isinstance(is_true, str) else Condition(kind, False, is_true)
        for kind, is_true in {**WELL, **changed}.items()
    ]
    found = ready_condition(facts)
    return found.is_true, found.reason


def test_a_cluster_that_is_as_wanted_is_ready() -> None:
    assert ready() == (True, "AsWanted")


@pytest.mark.parametrize("kind", ["SpecValid", "Available", "TLSReady", "Degraded", "Progressing"])
def test_the_first_thing_that_is_amiss_is_the_reason(kind: str) -> None:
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
def test_the_cause_is_the_reason_and_not_what_follows_from_it(amiss: dict[str, str], cause: str) -> None:
    facts = [
        Condition(kind, not is_true if kind in amiss else is_true, amiss.get(kind, "x"))
        for kind, is_true in WELL.items()
    ]
    assert ready_condition(facts).reason == cause


def test_what_was_chosen_is_not_amiss() -> None:
    assert ready(TLSReady="Disabled") == (True, "AsWanted")
    assert ready(Paused=True, Progressing=True) == (True, "AsWanted")


def test_a_restart_that_waits_for_its_approval_is_reported_although_all_serve() -> None:
    assert ready(Progressing="RestartWaits") == (True, "RestartWaits")


def test_of_two_facts_about_one_condition_the_last_one_counts() -> None:
    facts = [Condition(kind, is_true, "x") for kind, is_true in WELL.items()]
    assert not ready_condition([*facts, Condition("SpecValid", False, "SpecRefused")]).is_true


def test_the_sentence_for_a_cluster_says_why_it_is_not_as_wanted() -> None:
    serves = "3 of 3 members serve"
    assert with_trouble(serves, Condition("Ready", True, "AsWanted")) == serves
    refused = Condition("Ready", False, "PublishesRefused", "publishes are rejected: disk is almost full")
    assert with_trouble(serves, refused) == f"{serves}; {refused.message}"
