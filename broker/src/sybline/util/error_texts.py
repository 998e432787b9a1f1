"""Describes an exception for the error text of a nack or reject."""

import traceback
from collections.abc import Iterator

from sybline import limits
from sybline.util.text import cut_to_bytes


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
