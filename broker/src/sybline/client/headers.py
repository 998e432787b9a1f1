"""Converts message headers between Python mappings and their protobuf form."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, NamedTuple, TypeAlias

from sybline import limits
from sybline.client.errors import PublishError
from sybline.v1 import streams_pb2 as pb

Headers: TypeAlias = Mapping[str, str | bytes]
NO_HEADERS: Final[Headers] = MappingProxyType({})


class EncodedHeaders(NamedTuple):
    """The headers of a message in wire format."""

    items: tuple[tuple[str, str | bytes], ...]
    message: pb.Headers
    size: int


def encode_headers(headers: Headers) -> EncodedHeaders:
    """Validate and encode headers.

    Raises:
        TypeError: a name is not a string, or a value is neither a string nor bytes.
        PublishError: the headers exceed a count or size limit, or are not valid Unicode.
    """
    encoded = pb.Headers()
    for name, value in headers.items():
        if not isinstance(name, str):
            raise TypeError(f"the name of a header must be a string, not {type(name).__name__}")
        if not isinstance(value, str | bytes):
            raise TypeError(f"the header {name!r} must be a string or bytes, not {type(value).__name__}")
        try:
            size = len(name.encode())
            if isinstance(value, str):
                encoded.texts[name] = value
            else:
                encoded.data[name] = value
        except UnicodeEncodeError as error:
            raise _invalid(f"a header must be valid Unicode text: {name!a}") from error
        if not 0 < size <= limits.HEADER_NAME_BYTES_MAX:
            raise _invalid(f"a header name must be 1 to {limits.HEADER_NAME_BYTES_MAX} bytes, not {size}")
    size = encoded.ByteSize()
    if len(headers) > limits.HEADERS_MAX or size > limits.HEADERS_BYTES_MAX:
        most = f"{limits.HEADERS_MAX} headers of {limits.HEADERS_BYTES_MAX} bytes"
        raise _invalid(f"a message may have at most {most} in total; got {len(headers)} headers of {size} bytes")
    return EncodedHeaders(tuple(headers.items()), encoded, size)


def _invalid(text: str) -> PublishError:
    return PublishError(text, "INVALID_ARGUMENT")


def decode_headers(headers: pb.Headers) -> Headers:
    """Return headers as a read-only mapping, because several messages may share them."""
    return MappingProxyType({**headers.texts, **headers.data})
