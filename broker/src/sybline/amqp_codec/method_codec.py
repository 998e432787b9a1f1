"""Encodes and decodes the payloads of method frames, by the field types in `methods`."""

from typing import Any, Final, get_type_hints  # noqa: TID251 - only for our own classes

from msgspec import structs

from sybline.amqp_codec.fields import (
    FieldTable,
    MalformedData,
    decode_short_string,
    decode_table,
    encode_short_string,
    encode_table,
    read_exactly,
    read_length_prefixed,
    with_length_prefix,
)
from sybline.amqp_codec.frames import METHOD_FRAME, encode_frame
from sybline.amqp_codec.methods import AmqpMethod

ID_BYTES: Final = 4  # A payload begins with the class id and the method id.
_BITS: Final = 8


class UnknownMethod(MalformedData):
    """A method frame has an unknown combination of class id and method id."""


def _encode_ids(method: type[AmqpMethod]) -> bytes:
    tag = method.__struct_config__.tag
    assert isinstance(tag, int)
    return b"".join(each.to_bytes(2) for each in divmod(tag, 1000))


def _list_field_types(method: type[AmqpMethod]) -> tuple[Any, ...]:
    """Return the type of each field of a method. An integer field is represented by its size in bytes."""
    hints = get_type_hints(method, include_extras=True)
    return tuple(getattr(hints[name], "__metadata__", (hints[name],))[0] for name in method.__struct_fields__)


IDS: Final = {each: _encode_ids(each) for each in AmqpMethod.__subclasses__()}
_KINDS: Final = {each: _list_field_types(each) for each in IDS}
_BY_IDS: Final = {ids: each for each, ids in IDS.items()}


def decode_method(payload: bytes) -> AmqpMethod:
    """Decode the payload of a method frame.

    Raises:
        MalformedData: it is too short or too long, or its method is unknown.
    """
    ids = read_exactly(payload, 0, ID_BYTES)
    method = _BY_IDS.get(ids)
    if method is None:
        raise UnknownMethod(f"unknown method {int.from_bytes(ids[2:])} of class {int.from_bytes(ids[:2])}")
    values: list[Any] = []
    at, octet, bit = ID_BYTES, 0, _BITS
    for kind in _KINDS[method]:
        if kind is bool:
            if bit == _BITS:
                octet, at, bit = read_exactly(payload, at, 1)[0], at + 1, 0
            values.append(bool(octet >> bit & 1))
            bit += 1
            continue
        bit = _BITS
        if type(kind) is int:
            values.append(int.from_bytes(read_exactly(payload, at, kind)))
            at += kind
        else:
            raw, at = read_length_prefixed(payload, at, 1 if kind is str else 4)
            values.append(decode_short_string(raw) if kind is str else raw if kind is bytes else decode_table(raw))
    if at != len(payload):
        raise MalformedData(f"{len(payload) - at} unexpected bytes follow the last field of {method.__name__}")
    return method(*values)


def encode_method(method: AmqpMethod) -> bytes:
    """Return the payload of a method frame."""
    payload, bit = bytearray(IDS[type(method)]), _BITS
    for kind, value in zip(_KINDS[type(method)], structs.astuple(method), strict=True):
        if kind is bool:
            if bit == _BITS:
                payload.append(0)
                bit = 0
            payload[-1] |= value << bit
            bit += 1
            continue
        bit = _BITS
        if type(kind) is int:
            payload += value.to_bytes(kind)
        elif kind is str:
            payload += encode_short_string(value)
        else:
            payload += with_length_prefix(encode_table(value) if kind == FieldTable else value, 4)
    return bytes(payload)


def method_frame(channel: int, method: AmqpMethod) -> bytes:
    """Return a whole method frame."""
    return encode_frame(METHOD_FRAME, channel, encode_method(method))
