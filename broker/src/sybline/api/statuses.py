from typing import Any, Final

import grpc
from google.protobuf.message import Message
from google.rpc import (  # type: ignore[import-untyped]  # ships no types
    error_details_pb2,
    status_pb2,
)

from sybline.api.error_texts import CallError, Word, forget_origin, no_leader, refuse
from sybline.api.refusals import outcome_unknown
from sybline.errors import (
    Behind,
    DeadlinePassed,
    DiskFull,
    MembersTooOld,
    NoLeader,
    NotProposed,
    OutcomeUnknown,
    Overloaded,
    SyblineError,
)

DETAILS_KEY: Final = "grpc-status-details-bin"
_DOMAIN: Final = "sybline"
_SOON_S: Final = 1.0
_UPGRADE_S: Final = 10.0  # The time that a member may need to return from an upgrade.
_TIMER_S: Final = 0.01  # A timer may fire this much too early.


def code_of(error: CallError) -> grpc.StatusCode:
    """Return the gRPC code."""
    return grpc.StatusCode[error.code]


def encode_details(error: CallError) -> bytes:
    """Return the value of DETAILS_KEY: a google.rpc.Status with reason, retry delay and field."""
    status = status_pb2.Status(code=code_of(error).value[0], message=error.text)
    _add(status, error_details_pb2.ErrorInfo(reason=error.reason, domain=_DOMAIN, metadata=error.facts))
    if error.retry_after_s is not None:
        retry = error_details_pb2.RetryInfo()
        retry.retry_delay.FromMilliseconds(int(error.retry_after_s * 1000))
        _add(status, retry)
    if error.field:
        bad = error_details_pb2.BadRequest()
        bad.field_violations.add(field=error.field, description=error.text)
        _add(status, bad)
    encoded: bytes = status.SerializeToString(deterministic=True)
    return encoded


async def end_with(context: "grpc.aio.ServicerContext[Any, Any]", error: CallError) -> None:
    """Abort a call with an error. The handler must return afterwards.

    gRPC raises AbortError here, stores it in the context, and raises it again after the handler returns. Its traceback
    refers to the context, and that cycle would keep both, and any unread client data, in memory until the garbage
    collector runs. So the traceback is stripped.
    """
    try:
        await context.abort(code_of(error), error.text, ((DETAILS_KEY, encode_details(error)),))
    except grpc.aio.AbortError as aborted:
        forget_origin(aborted)


def _add(status: status_pb2.Status, detail: Message) -> None:
    status.details.add().Pack(detail)


def describe(error: SyblineError, remaining_s: float) -> CallError:
    """Map an exception of replication or hashing to a CallError. `remaining_s` is the time left for the call."""
    if isinstance(error, NoLeader):
        return no_leader()
    if isinstance(error, Behind):
        text = "this member is behind the leader, retry or ask another one"
        return refuse(error.status, text, reason="BEHIND", retry_after_s=_SOON_S)
    if isinstance(error, DiskFull):
        return refuse(
            error.status,
            "disk is full on member {}, nothing was done",
            error.member,
            reason="DISK_FULL",
            retry_after_s=error.retry_after_s,
            facts={"member": error.member},
        )
    if isinstance(error, Overloaded):
        return refuse(
            error.status,
            "limit reached: {}, retry in {} s",
            Word(error.limit),
            max(1, round(error.retry_after_s)),
            reason="OVERLOADED",
            retry_after_s=error.retry_after_s,
            facts={"limit": error.limit},
        )
    if isinstance(error, MembersTooOld):
        text = "all members have to know this call first, nothing was done: {}"
        return refuse(error.status, text, Word(str(error)), reason="MEMBERS_TOO_OLD", retry_after_s=_UPGRADE_S)
    if isinstance(error, DeadlinePassed):
        text = "the deadline passed, the outcome of the call is unknown"
        return refuse(error.status, text, reason="OUTCOME_UNKNOWN")
    if isinstance(error, OutcomeUnknown):
        return outcome_unknown()
    if isinstance(error, NotProposed) and remaining_s <= _TIMER_S:
        return refuse(error.status, "the deadline passed, nothing was done", reason="NOT_APPLIED")
    text = "this member takes no more calls, nothing was done"
    return refuse("UNAVAILABLE", text, reason="NOT_APPLIED", retry_after_s=_SOON_S)
