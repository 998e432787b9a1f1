"""gRPC status codes and details, including replication errors (wire contract §4.1, C-2 to C-4, Z-6)."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline.api.statuses import code_of, encode_details
from sybline.errors import (
    Behind,
    DeadlinePassed,
    DiskFull,
    HashingOverloaded,
    NoLeader,
    NotProposed,
    OutcomeUnknown,
    Overloaded,
    SyblineError,
)
from sybline.service.error_mapping import to_call_error
from sybline.service.errors import CallError, call_error
from sybline.service.validation import invalid
from tests.unit.broker.api.error_details import unpack_details


def sent(error: CallError) -> dict[str, Any]:
    """Return the error details as a client decodes them, by message type."""
    details = unpack_details(encode_details(error))
    status = details.pop("Status")
    assert (status.code, status.message) == (code_of(error).value[0], error.text)
    return details


def test_every_error_has_a_reason_and_a_domain() -> None:
    [(kind, info)] = sent(call_error("NOT_FOUND", "gone", reason="R", metadata={"n": 1})).items()
    assert kind == "ErrorInfo"
    assert (info.reason, info.domain, dict(info.metadata)) == ("R", "sybline", {"n": "1"})


def test_invalid_argument_error_carries_a_bad_request_field_violation() -> None:
    bad = sent(invalid("queueName", "queue name cannot be empty"))["BadRequest"]
    [violation] = bad.field_violations
    assert (violation.field, violation.description) == ("queueName", "queue name cannot be empty")


def test_an_error_carries_its_retry_delay() -> None:
    error = call_error("UNAVAILABLE", "later", reason="R", retry_after_s=1.5)
    assert sent(error)["RetryInfo"].retry_delay.ToMilliseconds() == 1500


@pytest.mark.slow
@given(st.text(max_size=500), st.dictionaries(st.sampled_from("abcdef"), st.text(max_size=200)))
def test_details_are_never_above_four_kibibytes(name: str, metadata: dict[str, str]) -> None:
    error = call_error(
        "INVALID_ARGUMENT",
        "{}" * 20,
        *[name] * 20,
        reason="R",
        retry_after_s=60.0,
        field=f"messages[{1 << 20}].routingKey",
        metadata=metadata,
    )
    assert len(encode_details(error)) <= 4_096


@pytest.mark.parametrize(
    ("raised", "left_s", "code", "reason"),
    [
        (NoLeader("none"), 1.0, "UNAVAILABLE", "NO_LEADER"),
        (Behind("entry 7"), 1.0, "UNAVAILABLE", "BEHIND"),
        (Overloaded("pending proposals"), 1.0, "UNAVAILABLE", "OVERLOADED"),
        (HashingOverloaded("passwords"), 1.0, "RESOURCE_EXHAUSTED", "OVERLOADED"),
        (DiskFull(3), 1.0, "RESOURCE_EXHAUSTED", "DISK_FULL"),
        (NotProposed("too late"), 0.0, "DEADLINE_EXCEEDED", "NOT_APPLIED"),
        (NotProposed("stopping"), 5.0, "UNAVAILABLE", "NOT_APPLIED"),
        (OutcomeUnknown("who knows"), 1.0, "UNKNOWN", "OUTCOME_UNKNOWN"),
        (DeadlinePassed("too late"), 0.0, "DEADLINE_EXCEEDED", "OUTCOME_UNKNOWN"),
    ],
)
def test_replication_errors_state_whether_the_command_was_applied(
    raised: SyblineError, left_s: float, code: str, reason: str
) -> None:
    error = to_call_error(raised, left_s)
    assert (error.code, error.reason) == (code, reason)
    assert (error.retry_after_s is not None) == (code in ("UNAVAILABLE", "RESOURCE_EXHAUSTED"))


def test_legacy_non_leader_error_text_is_used_only_when_there_is_no_leader() -> None:
    text = "cannot communicate with non-leader nodes"
    assert to_call_error(NoLeader("none"), 1.0).text == text
    others = (Behind, Overloaded, NotProposed, OutcomeUnknown, DeadlinePassed)
    for raised in (kind(text) for kind in others):
        assert text not in to_call_error(raised, 1.0).text


def test_the_error_for_a_full_disk_names_the_member() -> None:
    error = to_call_error(DiskFull(3), 1.0)
    assert (error.text, error.metadata) == ("disk is full on member 3, nothing was done", {"member": "3"})


def test_overload_error_names_the_exceeded_limit_and_the_retry_delay() -> None:
    error = to_call_error(Overloaded("pending proposals of this member", retry_after_s=2.0), 1.0)
    assert error.text == "limit reached: pending proposals of this member, retry in 2 s"
