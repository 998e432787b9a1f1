"""Methods, properties and the frames of messages, compared with pamqp in both directions."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import structs
from pamqp import commands, encode, frame

from sybline.amqp_codec.fields import MalformedData
from sybline.amqp_codec.frames import FRAME_BYTES_MIN, FRAME_OVERHEAD_BYTES, append_message
from sybline.amqp_codec.method_codec import IDS, UnknownMethod, decode_method, encode_method
from sybline.amqp_codec.methods import AccessRequest, AccessRequestOk, BasicDeliver
from sybline.amqp_codec.properties import join_properties, split_properties
from tests.interop.amqp_suites.differential import frames
from tests.unit.broker.amqp_codec.amqp_values import PROPERTIES, SENT_TABLES, SHORT_STRINGS, as_decoded, typed

THEIRS = {each.name: each for each in commands.INDEX_MAPPING.values()}
# A member offers no mechanism with a challenge, and refuses update-secret.
UNKNOWN = ("Connection.Secure", "Connection.SecureOk")
KNOWN = sorted(THEIRS.keys() - UNKNOWN)
RENAMED = {"nowait": "no_wait", "global_": "is_global"}
FIELDS = {
    "bit": st.booleans(),
    "octet": st.integers(0, 2**8 - 1),
    "short": st.integers(0, 2**16 - 1),
    "long": st.integers(0, 2**32 - 1),
    "longlong": st.integers(0, 2**63 - 1),
    "shortstr": SHORT_STRINGS,
    "longstr": st.text(max_size=300),
    "table": SENT_TABLES,
}


def encode_with_pamqp(name: str, fields: dict[str, Any]) -> bytes:
    """Work around pamqp's constructors, which replace some empty values with defaults and reject some names."""
    method = type(name, (THEIRS[name],), {"validate": lambda _: None})()
    for field, value in fields.items():
        setattr(method, field, value)
    return method.index.to_bytes(4) + method.marshal()


def test_method_and_field_names_match_pamqp() -> None:
    ours = {ids: each for each, ids in IDS.items() if each not in (AccessRequest, AccessRequestOk)}
    assert {ids: each.__name__ for ids, each in ours.items()} == {
        THEIRS[name].index.to_bytes(4): name.replace(".", "") for name in KNOWN
    }
    for ids, method in ours.items():
        for own, their in zip(
            method.__struct_fields__, commands.INDEX_MAPPING[int.from_bytes(ids)].attributes(), strict=True
        ):
            assert own.startswith("reserved") or own == RENAMED.get(their, their), method


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:This command is deprecated")  # pamqp says so of basic.recover-async.
@pytest.mark.parametrize("name", KNOWN)
@settings(max_examples=settings().max_examples // 8)
@given(st.data())
def test_methods_round_trip_against_pamqp(name: str, data: st.DataObject) -> None:
    kinds = {field: THEIRS[name].amqp_type(field) for field in THEIRS[name].attributes()}
    fields = {field: data.draw(FIELDS[kind], label=field) for field, kind in kinds.items()}
    payload = encode_with_pamqp(name, fields)
    method = decode_method(payload)
    expected = [value.encode() if kinds[field] == "longstr" else value for field, value in fields.items()]
    assert typed(list(structs.astuple(method))) == typed(as_decoded(expected))
    their_name, their_fields = frames.decode_method(encode_method(method))
    assert (their_name, typed(their_fields)) == (name.lower(), typed(fields))
    for broken in (payload[:-1], payload + b"\0"):
        with pytest.raises(MalformedData):
            decode_method(broken)


@pytest.mark.parametrize("name", UNKNOWN)
def test_unknown_method_error_has_class_and_method_ids(name: str) -> None:
    index = THEIRS[name].index
    with pytest.raises(UnknownMethod, match=f"unknown method {index & 0xFFFF} of class 10"):
        decode_method(index.to_bytes(4))


def test_access_request_of_amqp_0_8_is_understood() -> None:
    assert decode_method(b"\0\x1e\0\x0a\5/data\x1c") == AccessRequest("/data", False, False, True, True, True)
    assert encode_method(AccessRequestOk(1)) == b"\0\x1e\0\x0b\0\1"


@pytest.mark.slow
@given(PROPERTIES)
def test_properties_round_trip_against_pamqp(properties: dict[str, Any]) -> None:
    data, expected = frames.encode_properties(properties), {}
    for name, value in properties.items():
        kind = commands.Basic.Properties.amqp_type(name)
        own = "type" if name == "message_type" else name.replace("_", "-")
        expected[own] = encode.by_type(value, kind)[{"shortstr": 1, "table": 4}.get(kind, 0) :]
    assert split_properties(data) == expected
    assert join_properties(expected) == data
    for broken in (data + b"\0", *(data[:end] for end in range(len(data)))):
        with pytest.raises(MalformedData):
            split_properties(broken)


@pytest.mark.parametrize("flags", [b"\0\1", b"\0\2"])
def test_unknown_property_flags_are_malformed(flags: bytes) -> None:
    with pytest.raises(MalformedData, match=f"unknown property flags in 0x{flags.hex()}"):
        split_properties(flags)


STEP = FRAME_BYTES_MIN - FRAME_OVERHEAD_BYTES


@pytest.mark.parametrize("size", [0, 1, STEP - 1, STEP, STEP + 1, 2 * STEP, 2 * STEP + 1])
def test_message_is_split_into_frames_within_frame_max_that_pamqp_can_decode(size: int) -> None:
    body, chunks = (bytes(range(251)) * 40)[:size], []
    method = encode_method(BasicDeliver("tag", 7, True, "x", "key"))
    append_message(chunks, 9, method, frames.encode_properties({"app_id": "app"}), memoryview(body), FRAME_BYTES_MIN)
    data, read = b"".join(chunks), []
    while data:
        used, channel, each = frame.unmarshal(data)
        assert (channel, used <= FRAME_BYTES_MIN) == (9, True)
        data = data[used:]
        read.append(each)
    deliver, header, *parts = read
    assert (deliver.delivery_tag, header.body_size, header.properties.app_id) == (7, size, "app")
    assert (b"".join(each.value for each in parts), len(parts)) == (body, -(-size // STEP))
