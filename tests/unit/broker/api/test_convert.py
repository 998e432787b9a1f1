"""Conversion of ids, ranges, batches and responses between the wire format and the log."""

import uuid
from collections.abc import Sequence
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline import limits
from sybline.api.convert import (
    BatchReader,
    MessageIds,
    RequestedIds,
    content_digest,
    encode_message_framing,
    format_message_id,
    merge_positions,
    read_batch,
    read_single_message,
)
from sybline.replication.calls.codec import encode_request
from sybline.service.errors import CallError
from sybline.state_machine.commands import Caller, Enqueue, EnqueueRun, PositionRange
from sybline.state_machine.queues.leases.response_capacity import encoded_bytes
from sybline.v1 import mq_pb2

IDS = MessageIds("cluster")
PER_ENTRY = limits.BATCH_MESSAGES_MAX
positions = st.integers(min_value=PER_ENTRY, max_value=(1 << 63) - 1)
entry_positions = st.builds(
    lambda index, number: index * PER_ENTRY + number,
    st.integers(1, 3),
    st.one_of(st.integers(0, 5), st.integers(PER_ENTRY - 3, PER_ENTRY - 1)),
)


# --- ids ---
@given(positions)
def test_message_id_is_sixteen_bytes_and_encodes_its_position(position: int) -> None:
    message_id = IDS.encode(position)
    assert len(message_id) == 16
    assert RequestedIds([message_id], IDS).ranges == (PositionRange(position, 1),)


def test_invalid_or_other_clusters_message_id_maps_to_a_log_position_that_holds_no_message() -> None:
    foreign = (MessageIds("another").encode(PER_ENTRY), IDS.tag + bytes(8), IDS.tag + b"\xff" * 8, b"\xff" * 16)
    for message_id in foreign:
        assert RequestedIds([message_id], IDS).ranges == (PositionRange(0, 1),)


def test_message_id_names_the_history_of_its_position_and_a_lower_fork_cuts_off_earlier_ones() -> None:
    ids = MessageIds("cluster", lambda: [(1, 7), (4, 8), (2, 9)])
    encoded = [ids.encode(index * PER_ENTRY) for index in (1, 2, 3, 5)]
    assert [each[:8] for each in encoded] == [IDS.tag, *(uid.to_bytes(8) for uid in (7, 9, 9))]
    assert RequestedIds(encoded, ids).ranges == tuple(PositionRange(index * PER_ENTRY, 1) for index in (1, 2, 3, 5))
    assert RequestedIds([(7).to_bytes(8) + encoded[2][8:]], ids).ranges == (PositionRange(0, 1),)


def test_message_id_is_formatted_as_a_uuid() -> None:
    assert uuid.UUID(format_message_id(IDS.encode(PER_ENTRY))).bytes == IDS.encode(PER_ENTRY)


@given(st.lists(entry_positions, max_size=30), st.lists(st.binary(min_size=16, max_size=16)))
def test_message_ids_round_trip_through_sorted_non_overlapping_log_position_ranges(
    known: Sequence[int], foreign: Sequence[bytes]
) -> None:
    given_ids = [IDS.encode(position) for position in known] + list(foreign)
    named = RequestedIds(given_ids, IDS)
    assert named.count == len(set(given_ids))
    end = 0
    found = []
    for item in named.ranges:
        assert item.position >= end
        assert 0 < item.count <= PER_ENTRY - item.position % PER_ENTRY
        end = item.position + item.count
        found += [named.id_at(position) for position in range(item.position, end)]
    assert sorted(found) == sorted(set(given_ids))


def test_invalid_message_ids_get_placeholder_positions_that_map_back_to_the_original_ids() -> None:
    named = RequestedIds([IDS.encode(PER_ENTRY + 1), b"\xff" * 16, b"\x00" * 16], IDS)
    assert named.ranges == (PositionRange(0, 2), PositionRange(PER_ENTRY + 1, 1))
    assert named.id_at(0) == b"\xff" * 16


def test_consecutive_message_positions_merge_into_a_range_only_within_one_log_entry() -> None:
    last = 2 * PER_ENTRY - 1
    assert list(merge_positions([])) == []
    assert list(merge_positions([7, 8, 10, last, last + 1])) == [
        PositionRange(7, 2),
        PositionRange(10, 1),
        PositionRange(last, 1),
        PositionRange(last + 1, 1),
    ]


# --- publishing ---
def batch(*messages: tuple[str, bytes]) -> list[mq_pb2.MessageInfo]:
    return [mq_pb2.MessageInfo(routingKey=key, data=body) for key, body in messages]


def unpacked(keys: Sequence[str], runs: Sequence[EnqueueRun], bodies: bytes) -> list[tuple[str, bytes]]:
    """Expand the content of a batch into its messages."""
    messages, offset = [], 0
    for run in runs:
        for _ in range(run.count):
            messages.append((keys[run.key_number], bodies[offset : offset + run.size_bytes]))
            offset += run.size_bytes
    assert offset == len(bodies)
    return messages


@given(st.lists(st.tuples(st.sampled_from(["k", "l", "größe"]), st.binary(min_size=1, max_size=3))))
def test_a_batch_keeps_every_message_in_request_order(messages: list[tuple[str, bytes]]) -> None:
    keys, runs, bodies = read_batch(batch(*messages))
    assert unpacked(keys, runs, bodies) == messages
    assert list(keys) == list(dict.fromkeys(key for key, _ in messages))
    for one, two in pairwise(runs):
        assert (one.key_number, one.size_bytes) != (two.key_number, two.size_bytes)


@given(
    st.lists(st.tuples(st.sampled_from(["k", "l"]), st.binary(min_size=1, max_size=2)), min_size=1), st.integers(1, 4)
)
def test_batch_parsed_in_parts_has_the_same_content(messages: list[tuple[str, bytes]], part: int) -> None:
    reader = BatchReader(limits.BODY_BYTES_DEFAULT)
    for start in range(0, len(messages), part):
        reader.read(batch(*messages[start : start + part]))
    assert reader.content() == read_batch(batch(*messages))


def test_largest_batch_of_alternating_100_and_101_byte_bodies_is_within_the_run_length_encoding_limit() -> None:
    two = mq_pb2.BatchMessages(messages=batch(("q", bytes(100)), ("q", bytes(101))))
    assert 2 * (limits.MESSAGE_BYTES_MAX // two.ByteSize()) <= limits.PUBLISHED_RUNS_MAX


def test_messages_of_equal_key_and_size_are_run_length_encoded_together() -> None:
    assert read_batch(batch(*[("k", b"abc")] * 256)) == (("k",), (EnqueueRun(0, 256, 3),), b"abc" * 256)


def test_single_message_converts_like_a_batch_of_one() -> None:
    message = batch(("k", b"abc"))
    assert read_single_message(message[0]) == read_batch(message)


@pytest.mark.parametrize(
    ("second", "field", "text"),
    [
        (("k", b""), "data", "data must contain some information in message 1"),
        (("", b"a"), "routingKey", "routingKey cannot be empty in message 1"),
        (("\t", b"a"), "routingKey", r"routingKey must not contain control characters: '\x09' in message 1"),
        (
            ("k", bytes(limits.BODY_BYTES_DEFAULT + 1)),
            "data",
            f"message of {limits.BODY_BYTES_DEFAULT + 1} bytes exceeds the limit of "
            f"{limits.BODY_BYTES_DEFAULT} bytes in message 1",
        ),
    ],
)
def test_malformed_message_fails_its_batch_with_its_index_in_the_error(
    second: tuple[str, bytes], field: str, text: str
) -> None:
    with pytest.raises(CallError) as info:
        read_batch(batch(("k", b"a"), second, ("k", b"")))
    assert (info.value.code, info.value.text) == ("INVALID_ARGUMENT", text)
    assert info.value.field == f"messages[1].{field}"


@pytest.mark.slow
def test_worst_case_request_fits_in_a_log_entry() -> None:
    """The worst case has the maximum number of keys, and no two adjacent messages share a run."""
    keys = [f"{number:x}" for number in range(limits.BATCH_KEYS_MAX)]
    once = [(key, b"a") for key in keys]
    size = mq_pb2.BatchMessages(messages=batch(*once)).ByteSize()
    rounds = limits.MESSAGE_BYTES_MAX // size
    content = read_batch(batch(*once * rounds))
    command = Enqueue(Caller("u" * 128, bytes(16)), *content, True, "k" * 128, bytes(32))
    assert len(encode_request(1 << 63, 1 << 62, 1 << 62, command)) <= limits.ENTRY_BYTES_MAX


def test_too_many_distinct_keys_are_rejected() -> None:
    keys = [(f"k{number}", b"a") for number in range(limits.BATCH_KEYS_MAX + 1)]
    with pytest.raises(CallError, match="distinct routing keys in a batch exceeds the limit of"):
        read_batch(batch(*keys))


contents = st.lists(
    st.tuples(st.sampled_from(["a", "b", "ab"]), st.sampled_from([b"a", b"b", b"ab", b"ba"])), min_size=1, max_size=3
)


@given(contents, contents)
def test_publish_batches_have_the_same_digest_only_if_their_content_is_equal(
    one: list[tuple[str, bytes]], two: list[tuple[str, bytes]]
) -> None:
    digests = [content_digest(read_batch(batch(*messages))) for messages in (one, two)]
    assert (digests[0] == digests[1]) == (one == two)


# --- answers ---
@given(positions, st.integers(0, 300) | st.sampled_from([16_383, 16_384, limits.BODY_BYTES_DEFAULT]))
def test_message_encoding_matches_protobuf_and_the_predicted_size(position: int, size: int) -> None:
    body = bytes(size)
    head, middle = encode_message_framing(IDS.tag, size)
    encoded = head + position.to_bytes(8, "big") + middle + body
    answer = mq_pb2.MessageCollection()
    answer.messages.add(id=IDS.encode(position), data=body)
    assert encoded == answer.SerializeToString()
    assert len(encoded) == encoded_bytes(size)


def test_the_largest_body_fits_into_a_response() -> None:
    assert encoded_bytes(limits.BODY_BYTES_DEFAULT) <= limits.MESSAGE_BYTES_MAX
