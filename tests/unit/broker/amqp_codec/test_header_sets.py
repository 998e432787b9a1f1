"""The translation of a message's headers between gRPC and AMQP, for everything that a publish accepts."""

import json
import struct
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline import limits
from sybline.amqp_codec.fields import decode_table, encode_table
from sybline.amqp_codec.properties import NO_PROPERTIES, join_properties, split_properties
from sybline.service.header_sets import amqp_header_set, read_header_set, read_properties
from sybline.v1 import streams_pb2 as pb
from tests.interop.amqp_suites.differential import frames
from tests.support.amqp import Method
from tests.unit.broker.amqp_codec.amqp_values import PROPERTIES

SPECIAL = ("content-type", "reply-to", "type", "user-id", "timestamp", "headers", "priority", "expiration")
NAMES = st.sampled_from([*SPECIAL, "n" * limits.HEADER_NAME_BYTES_MAX]) | st.text(min_size=1, max_size=8)
TEXTS = st.text(max_size=8) | st.sampled_from(["0", "007", "²", "9" * 19, "9" * 20, "é" * 128, "x" * 255, "x" * 256])


def from_amqp(properties: bytes) -> dict[str, str | bytes]:
    headers = read_header_set(amqp_header_set(properties))
    assert not headers.texts.keys() & headers.data.keys()
    return {**headers.texts, **headers.data}


def from_table(table: bytes) -> dict[str, str | bytes]:
    return from_amqp(join_properties({"headers": table}))


def to_amqp(values: dict[str, str | bytes]) -> bytes:
    texts = {name: value for name, value in values.items() if isinstance(value, str)}
    data = {name: value for name, value in values.items() if name not in texts}
    return read_properties(pb.Headers(texts=texts, data=data).SerializeToString())


def test_empty_amqp_properties_are_encoded_as_zero_bytes() -> None:
    assert (amqp_header_set(NO_PROPERTIES), read_properties(b""), from_amqp(NO_PROPERTIES)) == (b"", NO_PROPERTIES, {})


def test_amqp_header_values_are_converted_to_strings_bytes_or_json() -> None:
    table = {"text": "é", "bytes": bytearray(b"\xff"), "flag": True, "list": [1, None, {"a": Decimal("1.5")}]}
    time = datetime.fromtimestamp(7, UTC)
    properties = {"headers": table | {"type": "hidden"}, "message_type": "shown", "timestamp": time, "priority": 1}
    assert from_amqp(frames.encode_properties(properties)) == {
        "text": "é",
        "bytes": b"\xff",
        "flag": "true",
        "list": '[1, null, {"a": 1.5}]',
        "type": "shown",
        "timestamp": "7",
    }


def test_grpc_headers_become_properties_but_never_the_user_id() -> None:
    encoded = to_amqp({"content-type": "a/b", "timestamp": "7", "user-id": "admin", "type": b"\xff", "priority": "1"})
    assert Method("", encoded_properties=encoded).properties == {
        "content_type": "a/b",
        "timestamp": datetime.fromtimestamp(7, UTC),
        "headers": {"user-id": "admin", "type": b"\xff", "priority": "1"},
    }


@pytest.mark.slow
@given(st.dictionaries(NAMES, TEXTS | st.binary(max_size=4), max_size=4))
def test_grpc_headers_round_trip_through_amqp(values: dict[str, str | bytes]) -> None:
    assert from_amqp(to_amqp(values)) == values


def test_timestamp_that_does_not_round_trip_as_a_number_stays_a_header() -> None:
    for text in ("007", "²", "", "-1", "9" * 20, "9" * 5_000):
        assert decode_table(split_properties(to_amqp({"timestamp": text}))["headers"]) == {"timestamp": text}


@pytest.mark.slow
@given(PROPERTIES)
def test_amqp_properties_round_trip_unchanged_and_headers_convert_to_grpc_text_bytes_or_json(
    properties: dict[str, Any],
) -> None:
    encoded = frames.encode_properties(properties)
    assert read_properties(amqp_header_set(encoded)) == encoded
    translated = from_amqp(encoded)
    for name, value in properties.get("headers", {}).items():
        if name in SPECIAL:
            continue
        if isinstance(value, str | bytes):
            assert translated[name] == value
        else:
            json.loads(translated[name], parse_constant=pytest.fail)


def test_numbers_that_json_cannot_represent_become_strings() -> None:
    values = b"".join(b"d" + struct.pack(">d", float(each)) for each in ("nan", "inf", "-inf"))
    assert from_table(b"\1aA" + len(values).to_bytes(4) + values) == {"a": '["NaN", "Infinity", "-Infinity"]'}


def test_invalid_utf8_in_amqp_properties_becomes_bytes_or_escape_sequences() -> None:
    assert from_amqp(join_properties({"app-id": b"\xff"})) == {"app-id": b"\xff"}
    assert from_table(encode_table({"\udcff": [b"\xff"]})) == {"\\udcff": '["\\\\xff"]'}


def test_header_names_that_collide_after_escaping_keep_one_value() -> None:
    assert from_table(encode_table({"\udcff": b"first", "\\udcff": "last"})) == {"\\udcff": "last"}
