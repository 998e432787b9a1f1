"""Ends a gRPC call with the status of a CallError (wire contract §4.1)."""

from typing import Final

import grpc
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]  # ships no types

from sybline.service.call import Context
from sybline.service.errors import CallError, strip_traceback

DETAILS_KEY: Final = "grpc-status-details-bin"
_DOMAIN: Final = "sybline"


def code_of(error: CallError) -> grpc.StatusCode:
    """Return the gRPC status code of an error."""
    return grpc.StatusCode[error.code]


def encode_details(error: CallError) -> bytes:
    """Return the value of DETAILS_KEY: a google.rpc.Status with reason, retry delay and field."""
    status = status_pb2.Status(code=code_of(error).value[0], message=error.text)
    _add_detail(status, error_details_pb2.ErrorInfo(reason=error.reason, domain=_DOMAIN, metadata=error.metadata))
    if error.retry_after_s is not None:
        retry = error_details_pb2.RetryInfo()
        retry.retry_delay.FromMilliseconds(int(error.retry_after_s * 1000))
        _add_detail(status, retry)
    if error.field:
        bad = error_details_pb2.BadRequest()
        bad.field_violations.add(field=error.field, description=error.text)
        _add_detail(status, bad)
    encoded: bytes = status.SerializeToString(deterministic=True)
    return encoded


async def abort_call(context: Context, error: CallError) -> None:
    """Abort a call with an error. The handler must return afterwards.

    gRPC raises AbortError here, stores it in the context, and raises it again after the handler returns. Its traceback
    refers to the context, and that cycle would keep both, and any unread client data, in memory until the garbage
    collector runs. So the traceback is stripped.
    """
    try:
        await context.abort(code_of(error), error.text, ((DETAILS_KEY, encode_details(error)),))
    except grpc.aio.AbortError as aborted:
        strip_traceback(aborted)


def _add_detail(status: status_pb2.Status, detail: Message) -> None:
    status.details.add().Pack(detail)
