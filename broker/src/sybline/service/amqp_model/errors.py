"""AMQP's reply codes, and the code and text for each failure of the lower layers."""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum
from typing import Final, TypeAlias

from sybline.amqp_codec.fields import MalformedData
from sybline.amqp_codec.method_codec import UnknownMethod
from sybline.errors import NoLeader, SyblineError
from sybline.service.error_mapping import rejection_error, to_call_error
from sybline.service.errors import CallError, quote
from sybline.state_machine.replies import Reason, Rejected

_TEXT_BYTES_MAX: Final = 255  # A short string.


class ReplyCode(IntEnum):
    """Why a channel or a connection is closed. The codes from 400 to 499 close only the channel."""

    CONNECTION_FORCED = 320
    ACCESS_REFUSED = 403
    NOT_FOUND = 404
    RESOURCE_LOCKED = 405
    PRECONDITION_FAILED = 406
    FRAME_ERROR = 501
    SYNTAX_ERROR = 502
    COMMAND_INVALID = 503
    CHANNEL_ERROR = 504
    UNEXPECTED_FRAME = 505
    RESOURCE_ERROR = 506
    NOT_ALLOWED = 530
    NOT_IMPLEMENTED = 540
    INTERNAL_ERROR = 541


class AmqpError(Exception):
    """An error for the client. As in RabbitMQ, its text begins with the name of its code."""

    def __init__(self, code: ReplyCode, text: str) -> None:
        self.code = code
        self.text = f"{code.name} - {text}".encode(errors="backslashreplace")[:_TEXT_BYTES_MAX].decode(errors="ignore")
        super().__init__(self.text)

    @property
    def closes_channel_only(self) -> bool:
        return ReplyCode.ACCESS_REFUSED <= self.code <= ReplyCode.PRECONDITION_FAILED


Failure: TypeAlias = AmqpError | MalformedData | CallError | SyblineError | Rejected
FAILURES: Final = (AmqpError, MalformedData, CallError, SyblineError)  # Any other exception is a bug.
_CODES: Final = {
    "PERMISSION_DENIED": ReplyCode.ACCESS_REFUSED,
    "NOT_FOUND": ReplyCode.NOT_FOUND,
    "UNAVAILABLE": ReplyCode.CONNECTION_FORCED,
    "UNKNOWN": ReplyCode.CONNECTION_FORCED,
    "INTERNAL": ReplyCode.INTERNAL_ERROR,
}


def precondition_failed(text: str) -> AmqpError:
    """Return the error for a request that is invalid, unsupported or in conflict with what exists."""
    return AmqpError(ReplyCode.PRECONDITION_FAILED, text)


def no_leader_error() -> AmqpError:
    """Return the error that closes connections when this member cannot reach a leader."""
    return AmqpError(ReplyCode.CONNECTION_FORCED, "this member has no leader; connect again")


def token_expired_error() -> AmqpError:
    """Return the error for an expired token or certificate (J-3). Its reply code makes clients reconnect."""
    return AmqpError(ReplyCode.CONNECTION_FORCED, "the token or certificate has expired; connect with a new one")


@contextmanager
def translate_argument_errors(subject: str) -> Iterator[None]:
    """Convert the ValueError of an invalid `x-` argument to PRECONDITION_FAILED."""
    try:
        yield
    except ValueError as error:
        raise precondition_failed(f"{error} ({subject})") from error


def to_amqp_error(failure: Failure, virtual_host: str) -> AmqpError:
    """Return the error to send. A failure of the cluster closes the connection, so that the client reconnects."""
    if isinstance(failure, AmqpError):
        return failure
    if isinstance(failure, MalformedData):
        code = ReplyCode.COMMAND_INVALID if isinstance(failure, UnknownMethod) else ReplyCode.SYNTAX_ERROR
        return AmqpError(code, str(failure))
    if isinstance(failure, SyblineError):
        forced = AmqpError(ReplyCode.CONNECTION_FORCED, to_call_error(failure, 0.0).text)
        return no_leader_error() if isinstance(failure, NoLeader) else forced
    if isinstance(failure, Rejected):
        return _rejection_error(failure, virtual_host)
    return AmqpError(_CODES.get(failure.code, ReplyCode.PRECONDITION_FAILED), failure.text)


def _rejection_error(rejected: Rejected, virtual_host: str) -> AmqpError:
    """Convert a rejection to an AMQP error, with RabbitMQ's wording where clients match on it."""
    subject = f"{quote(rejected.subject)} in vhost {quote(virtual_host)}"
    match rejected.reason:
        case Reason.UNAUTHENTICATED:
            return AmqpError(ReplyCode.CONNECTION_FORCED, "the session was ended")
        case Reason.VHOST_NOT_FOUND:
            return AmqpError(ReplyCode.CONNECTION_FORCED, f"vhost {quote(virtual_host)} was deleted")
        case Reason.QUEUE_NOT_FOUND | Reason.BIND_QUEUE_NOT_FOUND:
            return AmqpError(ReplyCode.NOT_FOUND, f"no queue {subject}")
        case Reason.EXCHANGE_NOT_FOUND:
            return AmqpError(ReplyCode.NOT_FOUND, f"no exchange {subject}")
        case Reason.QUEUE_LOCKED:
            return AmqpError(ReplyCode.RESOURCE_LOCKED, f"cannot obtain exclusive access to locked queue {subject}")
        case Reason.FETCH_NOT_ALLOWED:
            text = f"queue {subject} has the option {rejected.values[0]}; use basic.consume instead of basic.get"
            return AmqpError(ReplyCode.RESOURCE_LOCKED, text)
        case Reason.NOT_FOR_STREAMS:
            return AmqpError(ReplyCode.NOT_IMPLEMENTED, f"stream queue {subject} does not support {rejected.values[0]}")
        case Reason.QUEUE_NOT_EMPTY:
            return precondition_failed(f"queue {subject} not empty")
    return to_amqp_error(rejection_error(rejected), virtual_host)
