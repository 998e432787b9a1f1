"""Reading message bodies from log entries into responses, and the entry cache."""

import asyncio
import tracemalloc
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline import limits
from sybline.api.convert import MessageIds, encode_message_collection, read_batch
from sybline.delivery.bodies import BodyReader
from sybline.delivery.entry_bodies import EntryBodies
from sybline.replication.calls.codec import compact_payload, decode_command, encode_request
from sybline.state_machine.commands import (
    Caller,
    DeliveryOptions,
    Enqueue,
    EnqueueFrame,
    EnqueueRun,
    Tick,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Delivery
from sybline.v1 import mq_pb2

IDS = MessageIds("cluster")
WAIT_S = 60.0
PER_ENTRY = limits.BATCH_MESSAGES_MAX


class Entries:
    """Log entries, and how often each was read."""

    def __init__(self) -> None:
        self.payloads: dict[int, bytes] = {}
        self.reads: list[int] = []
        self.asked: list[list[int]] = []
        self.ready: set[int] = set()
        self.at_once = 1_000

    def add(self, index: int, bodies: list[bytes]) -> None:
        messages = [mq_pb2.MessageInfo(routingKey="k", data=body) for body in bodies]
        command = Enqueue(Caller("u", bytes(16)), *read_batch(messages), True)
        self.payloads[index] = encode_request(1, index, 0, command)

    async def read_ahead(self, indexes: Sequence[int]) -> int:
        """Have `at_once` of the entries ready."""
        self.asked.append(list(indexes))
        self.ready.update(indexes[: self.at_once])
        return min(len(indexes), self.at_once)

    def payload(self, index: int) -> bytes:
        assert index in self.ready, "read from disk on the loop"
        self.reads.append(index)
        return self.payloads[index]


def one_by_one(index: int, bodies: list[bytes], *numbers: int) -> list[Delivery]:
    return [Delivery(index * PER_ENTRY + n, 1, len(bodies[n]), 0, 1) for n in numbers]


def read(reader: BodyReader, deliveries: list[Delivery]) -> list[tuple[bytes, bytes]]:
    async def encode() -> list[bytes]:
        return [encode_message_collection(each, IDS) async for each in reader.read("q", deliveries, within_s=WAIT_S)]

    answer = mq_pb2.MessageCollection.FromString(b"".join(asyncio.run(encode())))
    return [(message.id, message.data) for message in answer.messages]


@pytest.mark.slow
@given(st.lists(st.binary(min_size=1, max_size=4), min_size=1, max_size=40), st.data())
def test_any_subset_of_a_log_entrys_messages_is_read_with_the_right_ids_and_bodies(
    bodies: list[bytes], data: st.DataObject
) -> None:
    entries = Entries()
    entries.add(3, bodies)
    numbers = data.draw(st.lists(st.integers(0, len(bodies) - 1), unique=True))
    got = read(BodyReader(entries.payload, entries.read_ahead, StateMachine), one_by_one(3, bodies, *numbers))
    assert got == [(IDS.encode(3 * PER_ENTRY + n), bodies[n]) for n in numbers]


def test_body_cache_keeps_the_group_of_each_message_but_not_its_scheduled_delivery_time() -> None:
    marks = tuple(DeliveryOptions(deliver_at_ms=1 + number, group="ab"[number // 500]) for number in range(1_000))
    runs, bodies = (EnqueueRun(0, 1, 8),) * 1_000, memoryview(bytes(8_000))
    entry = EntryBodies(EnqueueFrame(Caller("u", bytes(16)), ("k",), runs, bodies, delivery_options=marks))
    assert entry.cost_bytes < len(bodies) + 2_000
    assert list(entry.find(498, 4, 8)) == [(498, 2, 498 * 8, 8), (500, 2, 500 * 8, 8)]
    assert [entry.routing_index.routing_metadata_of(number, 8).group for number in (499, 500)] == ["a", "b"]


def test_consecutive_messages_are_delivered_in_order() -> None:
    entries = Entries()
    entries.add(3, [b"a", b"bb", b"cc", b"dd"])
    got = read(BodyReader(entries.payload, entries.read_ahead, StateMachine), [Delivery(3 * PER_ENTRY + 1, 3, 2, 0, 1)])
    assert [body for _, body in got] == [b"bb", b"cc", b"dd"]


def test_binary_bodies_round_trip() -> None:
    bodies = [bytes(range(256)), "§".encode(), b"\n\n", b"\x00"]
    entries = Entries()
    entries.add(1, bodies)
    got = read(BodyReader(entries.payload, entries.read_ahead, StateMachine), one_by_one(1, bodies, 0, 1, 2, 3))
    assert [body for _, body in got] == bodies


def test_an_entry_is_decoded_once_for_many_fetches() -> None:
    entries = Entries()
    entries.add(1, [b"a", b"b"])
    reader = BodyReader(entries.payload, entries.read_ahead, StateMachine)
    for number in (0, 1, 0):
        read(reader, one_by_one(1, [b"a", b"b"], number))
    assert entries.reads == [1]


def test_cache_is_bounded_in_bytes_and_evicts_lru_entries() -> None:
    entries = Entries()
    body = bytes(1_000)
    for index in (1, 2, 3):
        entries.add(index, [body])
    reader = BodyReader(entries.payload, entries.read_ahead, StateMachine, cache_bytes_max=5_000)
    for index in (1, 2, 1, 3, 1):
        read(reader, one_by_one(index, [body], 0))
        assert reader.cache_bytes <= 5_000
    assert entries.reads == [1, 2, 3]
    read(reader, one_by_one(2, [body], 0))
    assert entries.reads == [1, 2, 3, 2]
    entries.ready.clear()
    read(reader, [*one_by_one(3, [body], 0), *one_by_one(1, [body], 0)])  # 3 takes the place of 1 in the cache
    assert entries.reads == [1, 2, 3, 2, 3, 1]


def test_cache_of_single_small_messages_takes_no_more_memory_than_its_limit() -> None:
    entries, body, limit = Entries(), bytes(100), 256 * limits.KIB
    for index in range(1_000, 1_500):
        entries.add(index, [body])
    reader = BodyReader(entries.payloads.__getitem__, entries.read_ahead, StateMachine, cache_bytes_max=limit)
    tracemalloc.start()
    try:
        for index in range(1_000, 1_500):
            reader._load_entry("q", index)
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert limit // 2 < used_bytes <= limit


def test_entry_larger_than_the_cache_is_read_once_per_response_and_not_cached() -> None:
    entries, bodies = Entries(), [bytes(5_000), b"x"]
    entries.add(1, bodies)
    reader = BodyReader(entries.payload, entries.read_ahead, StateMachine, cache_bytes_max=1_000)
    assert [body for _, body in read(reader, one_by_one(1, bodies, 0, 1))] == bodies
    assert (entries.reads, reader.cache_bytes) == ([1], 0)


def test_message_acked_before_its_body_is_read_is_left_out() -> None:
    entries = Entries()
    entries.add(1, [b"a"])
    deliveries = [Delivery(9 * PER_ENTRY, 1, 1, 0, 1), *one_by_one(1, [b"a"], 0)]
    got = read(BodyReader(entries.payload, entries.read_ahead, StateMachine), deliveries)
    assert [body for _, body in got] == [b"a"]


def test_reading_a_body_from_a_log_entry_without_messages_raises_type_error() -> None:
    entries = Entries()
    entries.payloads[1] = encode_request(1, 1, 0, Tick())
    with pytest.raises(TypeError, match="entry 1 is a Tick, which holds no messages"):
        read(BodyReader(entries.payload, entries.read_ahead, StateMachine), [Delivery(PER_ENTRY, 1, 1, 0, 1)])


def test_entries_on_disk_are_read_ahead_in_batches_and_come_in_order() -> None:
    entries = Entries()
    entries.at_once = 2
    bodies = [b"a", b"b"]
    for index in range(1, 6):
        entries.add(index, bodies)
    deliveries = [each for index in range(1, 6) for each in one_by_one(index, bodies, 0, 1)]
    reader = BodyReader(entries.payload, entries.read_ahead, StateMachine)
    assert [body for _, body in read(reader, deliveries)] == bodies * 5
    assert entries.asked == [[1, 2, 3, 4, 5], [3, 4, 5], [5]]
    read(reader, deliveries)
    assert len(entries.asked) == 3, "what is in the cache is not read again"


def test_compacted_log_entry_with_many_gaps_from_acked_messages_uses_little_cache_memory() -> None:
    runs, marks = (EnqueueRun(0, 1, 8),) * 1_000, tuple(DeliveryOptions(delay_ms=1 + n) for n in range(1_000))
    payload = encode_request(
        1, 1, 0, EnqueueFrame(Caller("u", bytes(16)), ("k",), runs, bytes(8_000), delivery_options=marks)
    )
    entry = EntryBodies(decode_command(compact_payload(payload, [(n, 1) for n in range(1, 1_000, 4)])))
    assert entry.cost_bytes < 10_000
    assert [found[0] for found in entry.find(0, 8, 8)] == [1, 5]
    assert list(entry.find(0, 8, 0)) == []
