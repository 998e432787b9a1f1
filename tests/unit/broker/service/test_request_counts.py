"""The counts of a request are checked before it is decoded (Z-7)."""

from typing import Any

import pytest

from sybline import limits
from sybline.service import request_counts
from sybline.service.errors import CallError
from sybline.service.request_counts import VALUE_BYTES, decode_request, weigh_request
from sybline.v1 import mq_pb2, streams_pb2, vhosts_pb2
from tests.support.request_lists import LISTS, METHODS, RequestList, delimited

Frame = streams_pb2.PublishRequest
MANY = limits.LIST_ENTRIES_MAX + 1
UNKNOWN = b"\xf8\x07\x00"  # The field 127.
ACKS = (mq_pb2.BatchAckUpdate, mq_pb2.BatchNackUpdate)  # Their methods reject the first ids beyond the limit.


@pytest.mark.parametrize(
    "listed",
    [pytest.param(each, marks=[pytest.mark.slow] * (each.limit >= 100_000)) for each in LISTS if each.kind not in ACKS],
    ids=str,
)
def test_each_list_is_accepted_up_to_its_limit(listed: RequestList) -> None:
    assert weigh_request(listed.kind, listed.encode(listed.limit)) >= listed.limit * VALUE_BYTES
    with pytest.raises(CallError) as raised:
        weigh_request(listed.kind, listed.encode(listed.limit + 1))
    assert raised.value.field == listed.path
    assert (
        raised.value.text == f"{listed.path} has {listed.limit + 1} entries, which exceeds the limit of {listed.limit}"
    )


@pytest.mark.parametrize(
    ("kind", "raw", "text"),
    [
        (Frame, b"\x30\x01" * 40_000 + delimited(6, b"\1" * 40_000), "sizes has 80000 entries"),
        (Frame, b"\x9a\x00\x00" * MANY, "routing_keys has 10001 entries"),
        (Frame, UNKNOWN * MANY, "(unknown fields) has 10001 entries"),
        (Frame, delimited(10, UNKNOWN * MANY), "destinations.(unknown fields) has 10001 entries"),
        (Frame, delimited(8, b"\x8a\x00\x00" * 101) * 2_000, "headers.texts has at least 100001 entries"),
        (Frame, b"\x0b" + delimited(7, bytes(20_000)) + b"\x0c", "request is malformed"),
        (Frame, delimited(7, bytes(20_000))[:-1], "request is malformed"),
        (streams_pb2.ConsumeRequest, delimited(3, delimited(1, b"\1" * 9_000)) * 2, "done.ids has 18000 entries"),
        (vhosts_pb2.ApplyChangesRequest, delimited(1, b"\x0a\x00\x12\x00" * MANY), "has 10001 entries"),
        (mq_pb2.BatchMessages, b"\x8a\x00\x00" * 524_289, "messages has 524289 entries"),
        (mq_pb2.BatchAckUpdate, b"\x12\x00" * 2_000_000, "id has at least 524289 entries"),
    ],
    ids=["unpacked", "long tags", "unknown", "nested", "sets", "group", "cut", "merged", "oneof", "batch", "flood"],
)
def test_no_encoding_hides_a_count(kind: Any, raw: bytes, text: str) -> None:
    with pytest.raises(CallError) as raised:
        decode_request(kind, raw)
    assert text in raised.value.text


def test_bodies_that_look_like_fields_are_not_counted_against_a_limit() -> None:
    batch = mq_pb2.BatchMessages(messages=[{"routingKey": "q", "data": b"\n\0" * 1_000_000}])
    assert decode_request(mq_pb2.BatchMessages, batch.SerializeToString()) == batch


def test_shortcuts_of_the_count_fit_the_descriptors() -> None:
    pool, last = METHODS[0].input_type.file.pool, [each.fields[-1] for each in LISTS]
    fields = [field for name in request_counts._BULK_TYPES for field in pool.FindMessageTypeByName(name).fields]
    assert not [
        inner for each in fields if each.message_type for inner in each.message_type.fields if inner.is_repeated
    ]
    assert list(mq_pb2.BatchMessages.DESCRIPTOR.fields_by_number) == [1]
    assert not [each for each in last if each.type in (each.TYPE_FIXED32, each.TYPE_FIXED64, each.TYPE_DOUBLE)]
    assert request_counts._LONGER_LISTS.keys() <= {each.path for each in LISTS}
