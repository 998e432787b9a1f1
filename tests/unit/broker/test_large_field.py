"""The codec for large body fields is byte-compatible with protobuf."""

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from sybline.util.large_field import LargeField
from sybline.v1 import streams_pb2 as pb

BODIES = LargeField(pb.PublishRequest, "bodies")
SIZES = st.sampled_from((0, 1, 127, 128, 20_000, 300_000))


def requests() -> st.SearchStrategy[pb.PublishRequest]:
    headers = st.builds(pb.Headers, texts=st.dictionaries(st.text(), st.text(), max_size=2))
    return st.builds(
        pb.PublishRequest,
        producer=st.binary(max_size=16),
        sequence=st.integers(0, (1 << 64) - 1),
        routing_keys=st.lists(st.text(), max_size=80),  # more fields than are looked through
        sizes=st.lists(st.integers(0, (1 << 32) - 1), max_size=3),
        headers=st.lists(headers, max_size=3),
    )


@pytest.mark.slow
@given(requests(), st.lists(SIZES, max_size=3))
def test_large_field_encoding_matches_protobuf(request: pb.PublishRequest, sizes: list[int]) -> None:
    parts = [bytes((number + 1,)) * size for number, size in enumerate(sizes)]
    whole = pb.PublishRequest()
    whole.CopyFrom(request)
    whole.bodies = b"".join(parts)
    encoded = BODIES.encode(request, parts, sum(map(len, parts)))
    assert pb.PublishRequest.FromString(encoded) == whole
    for data in (encoded, whole.SerializeToString()):
        message, content, start, end = BODIES.decode(data)
        assert content[start:end] == whole.bodies
        message.bodies = whole.bodies
        assert message == whole


def test_last_occurrence_of_a_field_wins() -> None:
    first, last = (BODIES.encode(pb.PublishRequest(), [letter * 20_000], 20_000) for letter in (b"a", b"b"))
    _, data, start, end = BODIES.decode(first + last)
    assert data[start:end] == b"b" * 20_000


@given(st.integers(0, 40_000), st.binary(min_size=1, max_size=12))
@example(20_000, b"\xff" * 12)
def test_decoder_accepts_and_rejects_the_same_input_as_protobuf(at: int, damage: bytes) -> None:
    whole = pb.PublishRequest(producer=b"p", sequence=3, routing_keys=["key"], sizes=[40_000], bodies=b"x" * 40_000)
    data = bytearray(whole.SerializeToString())
    data[at : at + len(damage)] = damage
    try:
        expected = pb.PublishRequest.FromString(bytes(data))
    except DecodeError:
        with pytest.raises(DecodeError):
            BODIES.decode(bytes(data))
        return
    message, content, start, end = BODIES.decode(bytes(data))
    assert content[start:end] == expected.bodies
    message.bodies = expected.bodies
    assert message == expected
