"""Decompresses requests incrementally, because even an unauthenticated one can expand a thousandfold."""

import asyncio
import zlib
from typing import Final

import grpc

from sybline import limits
from sybline.api.engines.nghttp2.headers import StatusError

IDENTITY: Final = b"identity"
_WINDOW_BITS: Final = {b"deflate": zlib.MAX_WBITS, b"gzip": zlib.MAX_WBITS + 16}
_ACCEPTED: Final = b", ".join((IDENTITY, *_WINDOW_BITS)).decode()
_SMALL_BYTES: Final = 16 * limits.KIB  # A request up to this size waits for no other.
_STEP_BYTES: Final = 512 * limits.KIB  # The output per turn of the event loop.


def check_encoding(encoding: bytes) -> None:
    """Check the value of `grpc-encoding`.

    Raises:
        StatusError: it is not supported.
    """
    if encoding != IDENTITY and encoding not in _WINDOW_BITS:
        text = f"grpc-encoding must be one of {_ACCEPTED}"
        raise StatusError(grpc.StatusCode.UNIMPLEMENTED, text, (("grpc-accept-encoding", _ACCEPTED),))


def request_too_large_error(bytes_max: int) -> StatusError:
    """Return the error for a request above the limit."""
    return StatusError(grpc.StatusCode.RESOURCE_EXHAUSTED, f"Received message larger than max ({bytes_max} bytes)")


class Decompressor:
    """Decompresses the requests of all connections. Only one large request is decompressed at a time."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._large = asyncio.Lock()

    async def decompress(self, data: bytes, encoding: bytes) -> bytes:
        """Return a decompressed message.

        Raises:
            StatusError: the message is corrupt or too large, or the call has not set `grpc-encoding`.
        """
        if encoding == IDENTITY:
            raise StatusError(grpc.StatusCode.INTERNAL, "the request is compressed, but grpc-encoding is not set")
        try:
            inflater = zlib.decompressobj(_WINDOW_BITS[encoding])
            message = inflater.decompress(data, _SMALL_BYTES)
            if inflater.eof:
                return message
            del inflater, message  # Waiting requests hold only what their clients have sent.
            async with self._large:
                return await self._decompress_large(data, encoding)
        except zlib.error as error:
            raise StatusError(grpc.StatusCode.INTERNAL, "the request cannot be decompressed") from error

    async def _decompress_large(self, data: bytes, encoding: bytes) -> bytes:
        inflater, parts, size = zlib.decompressobj(_WINDOW_BITS[encoding]), [], 0
        for at in range(0, len(data), _STEP_BYTES):
            step = data[at : at + _STEP_BYTES]
            while not inflater.eof and (part := inflater.decompress(step, _STEP_BYTES)):
                parts.append(part)
                size += len(part)
                if size > self._bytes_max:
                    raise request_too_large_error(self._bytes_max)
                step = inflater.unconsumed_tail
                await asyncio.sleep(0)
        if not inflater.eof:
            raise zlib.error("the data is truncated")
        return b"".join(parts)
