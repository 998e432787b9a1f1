"""The error texts that nacks and rejects carry."""

from collections.abc import Mapping
from typing import Final

from sybline import limits
from sybline.util.text import cut_to_bytes
from sybline.v1 import streams_pb2 as pb

_REQUEST_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX * 3 // 4  # For all texts of one request.


def add_error_texts(request: pb.ConsumeRequest, errors: Mapping[int, str]) -> None:
    """Add the text of each range to a request. `errors` has them by message id."""
    bytes_max = _REQUEST_BYTES_MAX // len(errors)
    for ranges, column in ((request.returned, request.return_errors), (request.rejected, request.reject_errors)):
        column.extend(cut_to_bytes(errors.get(id_, ""), bytes_max) for id_ in ranges.ids)
