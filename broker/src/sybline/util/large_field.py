"""Encodes and decodes the one large field of a message, whose bytes protobuf would copy three times."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from google.protobuf.message import Message

from sybline.util.binary import encode_varint, read_varint

_BYTES_MIN: Final = 16 * 1024  # Copying a smaller message is faster than searching it for the field.
_FIELDS_MAX: Final = 64  # The search gives up after this many fields.
_VARINT, _FIXED64, _DELIMITED, _FIXED32 = 0, 1, 2, 5  # protobuf's wire types
_FIXED_BYTES: Final = {_FIXED64: 8, _FIXED32: 4}


class DecodedMessage[M: Message](NamedTuple):
    """A decoded protobuf message. Read its large field from `data[start:end]`, as `message` may omit it."""

    message: M
    data: bytes
    start: int
    end: int


class LargeField[M: Message]:
    """A protobuf `bytes` field that is encoded and decoded separately, to avoid copies."""

    def __init__(self, kind: type[M], name: str) -> None:
        self._kind = kind
        self._name = name
        self._number = kind.DESCRIPTOR.fields_by_name[name].number
        self._tag = encode_varint(self._number << 3 | _DELIMITED)

    def encode(self, message: M, parts: Iterable[bytes | memoryview], size: int) -> bytes:
        """Serialize `message`, whose large field is unset, and append `parts` (`size` bytes in all) as that field."""
        head = self._tag + encode_varint(size) if size else b""
        return b"".join([message.SerializeToString(), head, *parts])

    def decode(self, data: bytes) -> DecodedMessage[M]:
        """Parse a message and locate its large field, without copying that field where possible.

        Raises:
            DecodeError: the bytes are not a valid message of this type.
        """
        found = self._find(data) if len(data) >= _BYTES_MIN else None
        if found is None:
            message = self._kind.FromString(data)
            content: bytes = getattr(message, self._name)
            return DecodedMessage(message, content, 0, len(content))
        begin, start, end = found
        return DecodedMessage(self._kind.FromString(data[:begin] + data[end:]), data, start, end)

    def _find(self, data: bytes) -> tuple[int, int, int] | None:
        """Return the offsets of the field's tag, content and end, or None if protobuf must parse the message."""
        found: tuple[int, int, int] | None = None
        at = 0
        for _ in range(_FIELDS_MAX):
            if at == len(data):
                return found
            begin = at
            tag, at = read_varint(data, at)
            kind = tag & 7
            if kind == _DELIMITED:
                size, start = read_varint(data, at)
                at = start + size
                if tag >> 3 == self._number:
                    if found is not None:
                        return None  # In protobuf, the last occurrence wins.
                    found = (begin, start, at)
            elif kind == _VARINT:
                _, at = read_varint(data, at)
            else:
                at += _FIXED_BYTES.get(kind, len(data))
            if at > len(data):
                return None
        return None
