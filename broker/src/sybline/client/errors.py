"""The client's exceptions. Each says whether the call may be retried."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

import grpc
from google.rpc import (  # type: ignore[import-untyped]  # ships no types
    error_details_pb2,
    status_pb2,
)

from sybline.client.retries import MEMBERS_TOO_OLD, Failure
from sybline.errors import name_alarm_limit

_DETAILS_KEY: Final = "grpc-status-details-bin"
# The text for an RPC that the member does not implement.
MEMBER_TOO_OLD_TEXT: Final = "the member runs an earlier release that lacks this feature; upgrade all members first"


class BrokerError(Exception):
    """The base of all errors that the client raises for a failed call.

    Attributes:
        reason: A machine-readable reason, such as `QUEUE_FULL`.
        retryable: Whether the call may succeed later, and is safe to retry.
        outcome_unknown: Whether the call may have taken effect despite the error.
    """

    def __init__(self, text: str, reason: str, *, retryable: bool = False, outcome_unknown: bool = False) -> None:
        super().__init__(text)
        self.reason = reason
        self.retryable = retryable
        self.outcome_unknown = outcome_unknown

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, pickle calls `__init__` with `args`, which holds only the text.
        return _unpickle_error, (type(self), self.args), self.__dict__


def _unpickle_error(kind: type[BrokerError], args: tuple[object, ...]) -> BrokerError:
    error = kind.__new__(kind)
    error.args = args
    return error


class PublishError(BrokerError):
    """The broker rejected a message, for instance because its queue is full. It is not stored.

    Attributes:
        metadata: Machine-readable details, for some reasons.
    """

    metadata: Mapping[str, str] = MappingProxyType({})


class BatchPublishError(BrokerError):
    """Some messages of a batch were not confirmed. The others are stored.

    Attributes:
        errors: The error of each unconfirmed message, by its index in the batch.
    """

    def __init__(self, errors: Mapping[int, BrokerError], messages: int) -> None:
        index, first = next(iter(errors.items()))
        super().__init__(
            f"{len(errors)} of {messages} messages were not confirmed, the first at index {index}: {first}",
            first.reason,
            retryable=all(error.retryable for error in errors.values()),
            outcome_unknown=any(error.outcome_unknown for error in errors.values()),
        )
        self.errors = errors


class AckError(BrokerError):
    """An ack, nack or reject was not confirmed, because the lease expired or the streaming RPC ended.

    The message will be redelivered. If `outcome_unknown` is set, the ack may have been stored after all.
    """


class UnavailableError(BrokerError):
    """No member completed the call within its timeout."""


class RequestTimeoutError(BrokerError, TimeoutError):
    """No reply to a request came within its timeout. If `outcome_unknown` is set, a consumer may have handled it."""


class AccessError(BrokerError):
    """The base of `AuthenticationError` and `PermissionDeniedError`."""


class AuthenticationError(AccessError):
    """The user name or the password is wrong."""


class TokenExpiredError(AuthenticationError):
    """The JWT in the token file has expired. Running consumers and Celery workers wait for a new one."""


class PermissionDeniedError(AccessError):
    """The user lacks the permission for the call."""


class ClosedError(BrokerError):
    """The broker, publisher or consumer is closed."""

    def __init__(self, text: str = "the broker is closed", reason: str = "CLOSED", **flags: bool) -> None:
        super().__init__(text, reason, **flags)


def classify(error: grpc.aio.AioRpcError) -> Failure:
    """Classify a gRPC error for the retry policy, using the details that the member attached."""
    code, text = error.code().name, error.details() or ""
    info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
    for key, value in error.trailing_metadata() or ():
        if key == _DETAILS_KEY:
            details = status_pb2.Status.FromString(value).details
            reason = next((str(info.reason) for detail in details if detail.Unpack(info)), "")
            return Failure(code, reason, text, has_retry_delay=any(detail.Unpack(retry) for detail in details))
    return Failure(code, "", text)


def read_reason(error: grpc.aio.AioRpcError) -> str:
    """Return the error code that the member attached, such as QUEUE_FULL, or "" if no member responded."""
    return classify(error).reason


def from_rpc(error: grpc.aio.AioRpcError) -> BrokerError:
    """Convert a gRPC error to the client's exception."""
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return BrokerError(MEMBER_TOO_OLD_TEXT, MEMBERS_TOO_OLD)
    code, text = error.code(), name_alarm_limit(error.details() or "the connection broke")
    reason = read_reason(error) or code.name
    if code is grpc.StatusCode.UNAUTHENTICATED:
        return AuthenticationError(text, reason)
    if code is grpc.StatusCode.PERMISSION_DENIED:
        return PermissionDeniedError(text, reason)
    if is_retryable(error):
        return UnavailableError(text, reason, retryable=True, outcome_unknown=is_outcome_unknown(error))
    return BrokerError(text, reason)


def is_retryable(error: grpc.aio.AioRpcError) -> bool:
    """Return whether the error is transient: the call may succeed later, or at another member."""
    return classify(error).is_retryable


def is_outcome_unknown(error: grpc.aio.AioRpcError) -> bool:
    """Return whether a member may have applied the failed call."""
    return classify(error).is_outcome_unknown


def is_too_large(error: grpc.aio.AioRpcError) -> bool:
    """Return whether gRPC itself rejected a request for its size, before the member could give a reason."""
    return classify(error).is_too_large
