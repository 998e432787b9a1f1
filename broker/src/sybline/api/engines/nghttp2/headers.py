"""The headers and trailers of a call, as in gRPC's PROTOCOL-HTTP2.md."""

import base64
from collections.abc import Iterable
from typing import Final, TypeAlias
from urllib.parse import quote

import grpc

from sybline.api.engines.nghttp2.session import MALFORMED, Fields

Metadata: TypeAlias = Iterable[tuple[str, str | bytes]]

CONTENT_TYPE: Final = b"application/grpc"
RESPONSE_FIELDS: Final = ((b":status", b"200"), (b"content-type", CONTENT_TYPE))
TRANSPORT_FIELDS: Final = frozenset(  # Handlers do not see these as metadata.
    (
        *(b":method", b":scheme", b":path", b":authority"),
        *(b"content-type", b"te", b"grpc-timeout", b"grpc-encoding", b"grpc-accept-encoding"),
    )
)
_SECONDS_BY_UNIT: Final = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_TIMEOUT_DIGITS_MAX: Final = 10  # The specification allows eight, and grpcio ten.
_UNQUOTED: Final = bytes(each for each in range(0x20, 0x7F) if each != ord("%"))


class StatusError(Exception):
    """A gRPC error status raised by the engine rather than by a handler."""

    def __init__(self, code: grpc.StatusCode, text: str, metadata: Metadata = (), *, http_status: int = 200) -> None:
        super().__init__(text)
        self.trailers = encode_status(code, text, metadata)
        self.http_status = http_status


def check_request(headers: dict[bytes, bytes]) -> None:
    """Reject a non-gRPC request with an HTTP error status, because a plain HTTP client would take 200 for success.

    Raises:
        StatusError: the method or the content type is wrong, or a field is malformed.
    """
    if headers.get(b":method") != b"POST":
        raise StatusError(grpc.StatusCode.INTERNAL, "this port serves gRPC: the method must be POST", http_status=405)
    if not headers.get(b"content-type", b"").startswith(CONTENT_TYPE):
        text = "this port serves gRPC: the content type must be application/grpc"
        raise StatusError(grpc.StatusCode.INTERNAL, text, http_status=415)
    if MALFORMED in headers:
        raise StatusError(grpc.StatusCode.INTERNAL, "a header contains a NUL byte", http_status=400)


def parse_timeout_s(value: bytes) -> float:
    """Parse a `grpc-timeout` value into seconds.

    Raises:
        StatusError: it is malformed.
    """
    digits, unit_s = value[:-1], _SECONDS_BY_UNIT.get(value[-1:])
    if unit_s is None or len(digits) > _TIMEOUT_DIGITS_MAX or not digits.isdigit():
        raise StatusError(grpc.StatusCode.INTERNAL, "grpc-timeout is malformed")
    return int(digits) * unit_s


def encode_metadata(metadata: Metadata) -> Fields:
    """Convert gRPC metadata to HTTP/2 header fields. Binary values are sent as base64."""
    return [
        (key.encode(), value.encode() if isinstance(value, str) else base64.b64encode(value).rstrip(b"="))
        for key, value in metadata
    ]


def encode_status(code: grpc.StatusCode, text: str, metadata: Metadata = ()) -> Fields:
    """Return the trailers of a failed call."""
    message = quote(text.strip(" "), _UNQUOTED, errors="replace").encode()  # HTTP/2 forbids spaces around a value.
    return [(b"grpc-status", b"%d" % code.value[0]), (b"grpc-message", message), *encode_metadata(metadata)]
