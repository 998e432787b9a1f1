"""A compacted entry keeps only the offsets and bodies of its live messages."""

from collections.abc import Iterable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline.delivery.entry_bodies import EntryBodies
from sybline.replication.calls import codec
from sybline.state_machine import versions
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import (
    NO_DELIVERY_OPTIONS,
    Caller,
    DeliveryOptions,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
    Tick,
    uniform_size_runs,
)
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.metadata.routing import RoutingMetadata
from sybline.storage.log.records import PayloadCompressor, decompress
from tests.support.replicas import batch, frame

pytestmark = pytest.mark.slow

CALLER = Caller("root", bytes(16))
MESSAGES = st.lists(st.tuples(st.sampled_from(("a", "b", "c")), st.binary(max_size=12)), min_size=1, max_size=40)


def published(messages: list[tuple[str, bytes]], *, by_stream: bool = False) -> bytes:
    command = frame(CALLER, *messages) if by_stream else batch(CALLER, *messages, key="once")
    return codec.stamp(codec.encode_request(3, 4, 5, command), 77)


def bodies_of(payload: bytes, numbers: list[int]) -> list[bytes]:
    command = codec.decode_command(payload)
    assert isinstance(command, Enqueue)
    sizes = [run.size_bytes for run in uniform_size_runs(command) for _ in range(run.count)]
    stored = EntryBodies(command)
    return [body for n in numbers for body in found(stored, n, 1, sizes[n])]


def found(stored: EntryBodies, number: int, count: int, size: int) -> list[bytes]:
    return [
        stored.bodies[offset + at * size : offset + (at + 1) * size]
        for _, here, offset, _ in stored.find(number, count, size)
        for at in range(here)
    ]


def runs_of(numbers: list[int]) -> list[tuple[int, int]]:
    """Return numbers as runs, some of them longer than one."""
    runs: list[tuple[int, int]] = []
    for number in numbers:
        if runs and sum(runs[-1]) == number and number % 3:
            runs[-1] = (runs[-1][0], runs[-1][1] + 1)
        else:
            runs.append((number, 1))
    return runs


@settings(deadline=None)
@given(MESSAGES, st.booleans(), st.data())
def test_live_messages_keep_their_offsets_and_bodies(
    messages: list[tuple[str, bytes]], by_stream: bool, data: st.DataObject
) -> None:
    kept = sorted(data.draw(st.sets(st.integers(0, len(messages) - 1), min_size=1)))
    whole = published(messages, by_stream=by_stream)
    thinned = codec.compact_payload(whole, runs_of(kept))
    assert thinned is not None
    assert bodies_of(thinned, kept) == [messages[number][1] for number in kept]
    again = codec.compact_payload(thinned, runs_of(kept[:1]))
    assert again is not None
    assert bodies_of(again, kept[:1]) == [messages[kept[0]][1]]
    assert codec.decode_header(thinned) == codec.decode_header(whole)


@settings(deadline=None)
@given(st.lists(st.sampled_from((b"", b"one", b"two")), min_size=1, max_size=40), st.data())
def test_only_live_messages_keep_their_headers(headers: list[bytes], data: st.DataObject) -> None:
    kept = sorted(data.draw(st.sets(st.integers(0, len(headers) - 1), min_size=1)))
    made = batch(CALLER, *(("a", b"%d" % (n % 20)) for n in range(len(headers))))
    columns = join_headers((1, each) for each in headers)
    frame = EnqueueFrame(CALLER, made.routing_keys, made.runs, made.bodies, headers=columns)
    whole = codec.encode_request(3, 4, 5, frame)
    assert headers_of(whole, range(len(headers))) == headers
    thinned = codec.compact_payload(whole, runs_of(kept))
    assert thinned is not None
    assert headers_of(thinned, kept) == [headers[number] for number in kept]
    for unneeded in {b"one", b"two"} - {headers[number] for number in kept}:
        assert len(kept) == len(headers) or unneeded not in thinned


def headers_of(payload: bytes, numbers: Iterable[int]) -> list[bytes]:
    command = codec.decode_command(payload)
    assert isinstance(command, Enqueue)
    rows = EntryBodies(command).headers
    return [headers for number in numbers for _, headers in rows.header_runs(number, 1)]


@settings(deadline=None)
@given(st.lists(st.binary(min_size=2, max_size=2), min_size=1, max_size=40), st.data())
def test_reading_a_compacted_entry_never_returns_the_wrong_body_for_a_removed_message(
    messages: list[bytes], data: st.DataObject
) -> None:
    """A response may still be read while its messages are acked and the file is rewritten."""
    kept = sorted(data.draw(st.sets(st.integers(0, len(messages) - 1), min_size=1)))
    thinned = codec.compact_payload(published([("a", body) for body in messages]), runs_of(kept))
    assert thinned is not None
    command = codec.decode_command(thinned)
    assert isinstance(command, Enqueue)
    stored = EntryBodies(command)
    assert found(stored, 0, len(messages), 2) == [messages[number] for number in kept]
    assert found(stored, 0, len(messages), 1) == []


ROUTINGS = st.builds(
    RoutingMetadata,
    st.sampled_from(("a", "b", "")),
    st.sampled_from(("", "x")),
    st.integers(0, 1),
    st.sampled_from(("", "g")),
)
Published = tuple[RoutingMetadata, bytes, bytes]  # with headers and body


def publish_of(routing: RoutingMetadata, headers: bytes, body: bytes) -> EnqueueFrame:
    marks = DeliveryOptions(delay_ms=5 * routing.priority, priority=routing.priority, group=routing.group)
    return EnqueueFrame(
        CALLER,
        ("unused", routing.routing_key),
        (EnqueueRun(1, 1, len(body)),),
        memoryview(body),
        headers=join_headers([(1, headers)]),
        exchanges=("", routing.exchange) if routing.exchange else (),
        delivery_options=(marks,) if marks != NO_DELIVERY_OPTIONS or not body else (),
    )


def read_back(payload: bytes, messages: list[Published]) -> dict[int, Published]:
    command = entry_as_single_publish(codec.decode_command(payload))
    assert command is not None
    stored = EntryBodies(command)
    return {
        number: (
            stored.routing_index.routing_metadata_of(number, len(body)),
            next(stored.headers.header_runs(number, 1))[1],
            body,
        )
        for number, (_, _, sent) in enumerate(messages)
        for body in found(stored, number, 1, len(sent))
    }


@settings(deadline=None)
@given(
    st.lists(st.tuples(ROUTINGS, st.sampled_from((b"", b"one")), st.binary(max_size=2)), min_size=1, max_size=12),
    st.data(),
)
def test_compaction_keeps_message_metadata_and_distinguishes_empty_from_removed_bodies(
    messages: list[Published], data: st.DataObject
) -> None:
    payload = codec.encode_request(3, 4, 5, EnqueueBatch(tuple(publish_of(*each) for each in messages)))
    kept = list(range(len(messages)))
    assert read_back(payload, messages) == dict(enumerate(messages))
    for _ in range(2):
        kept = sorted(data.draw(st.sets(st.sampled_from(kept), min_size=1)))
        payload = codec.compact_payload(payload, runs_of(kept))
        assert read_back(payload, messages) == {number: messages[number] for number in kept}


@pytest.mark.parametrize(("by_stream", "version"), [(False, 1), (True, 2)])
def test_compacted_entry_needs_no_newer_state_version_than_the_original(by_stream: bool, version: int) -> None:
    thinned = codec.compact_payload(published([("a", b"1"), ("b", b"2"), ("c", b"3")], by_stream=by_stream), [(1, 2)])
    assert versions.required_state_version(codec.decode_command(thinned)) <= version


def test_compaction_leaves_an_entry_unchanged_if_all_its_messages_are_live() -> None:
    whole = published([("a", b"one"), ("b", b"two")])
    assert codec.compact_payload(whole, [(0, 2)]) == whole


def test_compacted_batch_with_one_live_message_is_little_larger_than_that_message() -> None:
    keys = [f"key-{n}" for n in range(2_000)]
    whole = published([(key, b"x" * (n % 50)) for n, key in enumerate(keys)])
    thinned = codec.compact_payload(whole, [(1_777, 1)])
    assert thinned is not None
    assert len(thinned) < 150


def test_entry_without_live_messages_is_dropped() -> None:
    assert codec.compact_payload(published([("a", b"one")]), []) is None
    assert codec.compact_payload(codec.encode_request(1, 1, 1, Tick()), [(0, 1)]) is None


@settings(deadline=None)
@given(st.binary(max_size=3_000), st.integers(1, 20))
def test_compression_round_trips_and_is_used_only_if_it_saves_space(data: bytes, times: int) -> None:
    packed = PayloadCompressor().compress(data * times)
    assert packed is None or (decompress(packed) == data * times and len(packed) < len(data) * times)


@settings(deadline=None)
@given(st.binary(max_size=200))
def test_decompression_of_random_bytes_yields_no_data(data: bytes) -> None:
    assert decompress(data) is None or decompress(data) == b""
