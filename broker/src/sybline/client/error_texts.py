"""The error texts that nacks and rejects carry."""

import traceback
from collections.abc import Iterator, Mapping
from typing import Final

from sybline import limits
from sybline.util.text import cut_to_bytes
from sybline.v1 import streams_pb2 as pb

_REQUEST_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX * 3 // 4  # For all texts of one request.


def describe_error(error: BaseException | str | None) -> str:
    """Return the text for an error: an exception's type and message, as the end of its traceback shows them."""
    if isinstance(error, BaseException):
        error = "\n".join(dict.fromkeys(_describe_exceptions(error)))
    if not isinstance(error, str | None):
        raise TypeError(f"error must be an exception or a string, not {type(error).__name__}")
    return cut_to_bytes((error or "").encode(errors="backslashreplace").decode(), limits.NACK_ERROR_BYTES_MAX)


def _describe_exceptions(error: BaseException) -> Iterator[str]:
    """Yield the text of an exception, or those of a group's members: a TaskGroup's own text names no cause."""
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _describe_exceptions(each)
    else:
        yield "".join(traceback.format_exception_only(error)).strip()


def add_error_texts(request: pb.ConsumeRequest, errors: Mapping[int, str]) -> None:
    """Add the text of each nacked and rejected range to a request. `errors` has them by message id."""
    bytes_max = _REQUEST_BYTES_MAX // len(errors)
    for ranges, column in ((request.returned, request.return_errors), (request.rejected, request.reject_errors)):
        column.extend(cut_to_bytes(errors.get(id_, ""), bytes_max) for id_ in ranges.ids)
