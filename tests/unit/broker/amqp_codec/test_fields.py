"""Field tables, compared with pamqp in both directions."""

from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given, settings
from pamqp import decode, encode

from sybline import limits
from sybline.amqp_codec.fields import MalformedData, decode_table, encode_table, split_table, with_length_prefix
from tests.unit.broker.amqp_codec.amqp_values import SENT_TABLES, TABLES, as_decoded, typed

_SIZES = {"t": 1, "b": 1, "B": 1, "s": 2, "u": 2, "I": 4, "i": 4, "l": 8, "L": 8, "f": 4, "d": 8}


@pytest.mark.slow
@given(TABLES)
def test_tables_encoded_by_pamqp_are_decoded_and_split_correctly(table: dict[str, Any]) -> None:
    data = encode.field_table(table)[4:]
    assert typed(decode_table(data)) == typed(as_decoded(table))
    entries = split_table(data)
    assert b"".join(entries.values()) == data
    assert entries == {name: encode.field_table({name: value})[4:] for name, value in table.items()}


@pytest.mark.slow
@given(SENT_TABLES)
def test_pamqp_decodes_an_encoded_table_to_its_values(table: dict[str, Any]) -> None:
    data = with_length_prefix(encode_table(as_decoded(table)), 4)
    size, decoded = decode.field_table(data)
    assert (size, typed(decoded)) == (len(data), typed(table))


def test_every_type_of_number_has_the_size_and_sign_that_pamqp_reads() -> None:
    """The encoder of pamqp never produces some of these types, so a round trip would miss them."""
    for code, size in _SIZES.items():
        for octets in (b"\0", b"\1", b"\x80\1", b"\xc0\xff", b"\x7e\xff"):
            data = b"\1a" + code.encode() + (octets * 8)[:size] + b"\1zV"
            assert typed(decode_table(data)) == typed(decode.field_table(with_length_prefix(data, 4))[1]), data


def test_negative_decimal_from_pamqp_is_decoded() -> None:
    assert decode_table(encode.field_table({"a": Decimal("-1.25")})[4:]) == {"a": Decimal("-1.25")}


def test_names_and_strings_that_are_not_utf8_keep_their_bytes() -> None:
    table = decode_table(b"\2\xff\xfeS\0\0\0\1\xff")
    assert encode_table(table) == b"\2\xff\xfex\0\0\0\1\xff"


@pytest.mark.slow
@settings(max_examples=20)
@given(TABLES)
def test_truncated_table_entry_is_malformed(table: dict[str, Any]) -> None:
    data = encode.field_table({"a": table})[4:]
    for end in range(1, len(data)):
        with pytest.raises(MalformedData, match="extends beyond"):
            decode_table(data[:end])


def test_value_extending_past_the_end_of_its_table_is_malformed() -> None:
    with pytest.raises(MalformedData, match="extends beyond"):
        decode_table(b"\1aF" + with_length_prefix(b"\1bS\0\0\0\3", 4) + b"\1cV")


def test_unknown_field_type_is_malformed() -> None:
    with pytest.raises(MalformedData, match="unknown field type 0x5a"):
        decode_table(b"\1aZ")


@pytest.mark.parametrize("kind", [list, dict])
def test_nesting_is_accepted_up_to_the_limit(kind: type) -> None:
    value: Any = True
    for _ in range(limits.AMQP_TABLE_DEPTH_MAX - 1):
        value = [value] if kind is list else {"a": value}
    assert decode_table(encode_table({"a": value})) == {"a": value}
    for read in (decode_table, split_table):
        with pytest.raises(MalformedData, match="nested deeper than the limit"):
            read(encode_table({"a": [value]}))
