"""The paged data structures match plain lists and dicts under random changes and checkpoints."""

import random
import tracemalloc
from array import array
from collections import OrderedDict
from copy import copy

import pytest
from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader, Table
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.dedup.retries import RecentOutcomes
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import moves, ranges, sorted_pairs
from sybline.state_machine.queues.structures.moves import MoveRecords
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.state_machine.queues.structures.sorted_pairs import SortedPairs

SEEDS = range(8)
CONSUMER = b"c" * 16


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let few elements fill many chunks."""
    monkeypatch.setattr(ranges, "CHUNK_RANGES", 4)
    monkeypatch.setattr(moves, "CHUNK_RECORDS", 4)
    monkeypatch.setattr(sorted_pairs, "CHUNK_PAIRS", 4)


class Pages:
    """The pages that checkpoint captures have written."""

    def __init__(self) -> None:
        self.data: dict[int, bytes] = {}
        self.next_page = 1

    def begin(self) -> Capture:
        return Capture(self.next_page)

    def finish(self, capture: Capture) -> PageReader:
        while not capture.is_whole:
            self.data.update(capture.collect(1))
        capture.end(saved=True)
        self.next_page = capture.next_page
        return PageReader(self.data.__getitem__, is_kept=True)


def encode_rows(rows: dict[int, int]) -> bytes:
    return msgpack.encode(list(rows.items()))


def decode_rows(page: bytes) -> list[tuple[int, int]]:
    return msgpack.decode(page, type=list[tuple[int, int]])


def new_table() -> "Table[int, int]":
    return Table(3, encode_rows)


@pytest.mark.parametrize("seed", SEEDS)
def test_table_behaves_like_an_ordered_dict_across_checkpoints(seed: int) -> None:
    rng, pages = random.Random(seed), Pages()
    table, model = new_table(), OrderedDict[int, int]()
    for step in range(300):
        key = rng.randrange(20)
        if key not in model or rng.random() < 0.3:
            table.put(key, step, alone=rng.random() < 0.2)
            model[key] = step
        elif rng.random() < 0.5:
            table.move_to_end(key, alone=rng.random() < 0.3)
            model.move_to_end(key)
        else:
            assert table.remove(key) == model.pop(key)
        assert list(table.items()) == list(model.items())
        assert table.first() == next(iter(model.items()), None)
        assert (len(table), table.get(key), key in table) == (len(model), model.get(key), key in model)
        if step % 10 == 0:
            capture = pages.begin()
            root = table.add_to_checkpoint(capture)
            expected = list(model.items())
            for other in list(model)[:3]:  # before its page is encoded
                table.put(other, -step)
                model[other] = -step
            reader = pages.finish(capture)
            loaded = new_table()
            loaded.load(root, reader, decode_rows)
            assert list(loaded.items()) == expected
            if rng.random() < 0.3:
                table, model = loaded, OrderedDict(expected)


def test_range_set_frees_delivery_metadata_of_removed_ranges() -> None:
    held = RangeSet(Paged())
    held.add(MessageRange(0, 1, 10, 0))
    for deadline_ms in range(500):
        leased = MessageRange(1, 1, 10, 0, deadline_ms=deadline_ms)
        held.add(leased)
        held.remove(leased)
    assert len(held._chunks[0].histories) < 100


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_message_range_set_matches_a_reference_model_after_random_changes_and_checkpoint_round_trips(seed: int) -> None:
    rng, pages = random.Random(seed), Pages()
    held, model = RangeSet(Paged()), dict[int, MessageRange]()

    def same(found: RangeSet) -> None:
        assert [encoded(piece) for piece in found] == [encoded(model[key]) for key in sorted(model)]
        assert found.messages == sum(piece.count for piece in model.values())
        assert len(found) == len(model)

    for step in range(300):
        taken = {key // 10 for key in model}
        free = [key for key in range(0, 400, 10) if key // 10 not in taken]
        if free and rng.random() < 0.5:
            piece = MessageRange(rng.choice(free), 4, rng.randrange(5), 7, rng.randrange(3), 1, b"h" * 16)
            piece.last_failed_ms = rng.randrange(1 << 50)
            held.add(piece)
            model[piece.key] = piece
        elif model:
            key = rng.choice(sorted(model))
            found = held.at(key + model[key].count - 1)
            assert found is not None
            assert encoded(found) == encoded(model[key])
            change_range(rng, held, model, found)
        same(held)
        start, end = sorted((rng.randrange(450), rng.randrange(450)))
        assert [piece.key for piece in held.overlapping(start, end)] == [
            key for key in sorted(model) if key < end and model[key].end > start
        ]
        check_parts(held, model, start, end)
        if step % 20 == 0:
            capture = pages.begin()
            root = held.add_to_checkpoint(capture)
            loaded = RangeSet(Paged())
            loaded.load_pages(root, pages.finish(capture))
            same(loaded)
            held = rng.choice([held, loaded])


def change_range(rng: random.Random, held: RangeSet, model: dict[int, MessageRange], piece: MessageRange) -> None:
    if rng.random() < 0.3:
        piece.deadline_ms = rng.randrange(1 << 50)
        held.replace_alike(piece, 1)
        model[piece.key] = piece
        return
    start, end = sorted(rng.sample(range(piece.key, piece.end + 1), 2))
    assert held.remove(range_of(piece, start, end)) is (end < piece.end)
    del model[piece.key]
    for left, stop in ((piece.key, start), (end, piece.end)):
        if left < stop:
            model[left] = range_of(piece, left, stop)


def range_of(whole: MessageRange, start: int, end: int) -> MessageRange:
    part = copy(whole)
    part.key, part.count = start, end - start
    return part


def check_parts(held: RangeSet, model: dict[int, MessageRange], start: int, end: int) -> None:
    """Assert that the parts are contiguous, that each has its covering item, and that a gap is one part."""
    covered = {key: piece for piece in model.values() for key in range(piece.key, piece.end)}
    was_gap = False
    while start < end:
        stop, piece = held.range_or_gap_at(start, end)
        assert start < stop <= end
        assert not (was_gap and piece is None)
        for key in range(start, stop):
            assert (key in covered) is (piece is not None)
        if piece is not None:
            assert encoded(piece) == encoded(range_of(covered[start], start, stop))
        was_gap, start = piece is None, stop


def encoded(piece: MessageRange) -> bytes:
    return msgpack.encode(piece)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_recent_ack_cache_keeps_the_newest_ids_without_false_positives(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RETRY_IDS_MAX", 40)
    rng, memory, answered = random.Random(seed), RecentOutcomes(), list[int]()
    starts = rng.sample(range(0, 9_000, 10), 900)
    for now_ms in range(0, 300_000, 1_000):
        ranges = [(starts.pop(), rng.randint(1, 10)) for _ in range(3)]
        memory.remember(CONSUMER, 1, ranges, now_ms)
        memory.check_invariants()
        answered += [start + number for start, count in ranges for number in range(count)]
        known = {
            position
            for part in memory.split_by_recent_outcome(CONSUMER, 1, 0, 9_000, now_ms)
            for position in range(part.position, part.position + part.messages)
            if part.recent
        }
        assert set(answered[-40:]) <= known <= set(answered)
        assert [part.recent for part in memory.split_by_recent_outcome(CONSUMER, 2, 0, 9_000, now_ms)] == [False]


@pytest.mark.parametrize("seed", SEEDS)
def test_index_of_messages_moved_between_queues_matches_a_dict_model_across_checkpoint_round_trips(seed: int) -> None:
    rng, pages = random.Random(seed), Pages()
    records, model = MoveRecords(Paged()), dict[int, tuple[int, DeadLetterInfo | None]]()
    free = rng.sample(range(10_000), 500)
    for key in range(20_000, 20_300):
        dead_letter_info = rng.choice([None, DeadLetterInfo("q", "r", rng.randrange(3), 0, 0)])
        model[key] = (free.pop(), dead_letter_info)
        records.add(key, *model[key])
        if rng.random() < 0.6:
            gone = rng.choice(list(model))
            records.forget(gone, 2)
            model.pop(gone)
            model.pop(gone + 1, None)
        if key % 20 == 0:
            capture = pages.begin()
            root = records.add_to_checkpoint(capture)
            loaded = MoveRecords(Paged())
            loaded.load_pages(root, pages.finish(capture))
            records = rng.choice([records, loaded])
        assert list(records) == list(model)
        assert len(records) == len(model)
        for known, (position, dead_letter_info) in model.items():
            origin = records.get(known)
            assert origin is not None
            assert (origin.position, origin.dead_letter_info) == (position, dead_letter_info)
            assert records.key_of(position) == known
    kept = list(model)[::2]
    records.keep_only((key, 1) for key in kept)
    assert list(records) == kept


@pytest.mark.parametrize("seed", SEEDS)
def test_sorted_pairs_match_a_dict_in_point_and_range_lookups(seed: int) -> None:
    rng = random.Random(seed)
    model = {rng.randrange(1000): n for n in range(30)}
    pairs, ordered = SortedPairs(), sorted(model)
    for numbers in (ordered[5:10], ordered[19:9:-1], ordered[:5], ordered[20:]):
        pairs.add_all(array("Q", numbers), array("Q", map(model.get, numbers)))
    for step in range(300):
        number = rng.randrange(1000)
        if number in model:
            pairs.remove(number)
            del model[number]
        else:
            pairs.add(number, step)
            model[number] = step
        assert pairs.get(number) == model.get(number)
        assert pairs.first() == min(model, default=None)
        start, end = sorted((rng.randrange(1000), rng.randrange(1000)))
        assert list(pairs.between(start, end)) == sorted(n for n in model if start <= n < end)


def test_checkpoint_page_batch_is_bounded_by_bytes_and_page_count() -> None:
    table: Table[int, int] = Table(1, encode_rows)
    for key in range(100):
        table.put(key, key)
    capture = Capture(1)
    table.add_to_checkpoint(capture)
    assert len(capture.collect(40_960)) == 10
    large: Table[int, bytes] = Table(1, lambda rows: b"".join(rows.values()))
    for key in range(10):
        large.put(key, bytes(20_000))
    capture = Capture(1)
    large.add_to_checkpoint(capture)
    assert len(capture.collect(40_960)) == 3


def test_range_set_needs_a_bounded_number_of_chunks_when_ranges_are_inserted_in_descending_order() -> None:
    """This happens when a client nacks its messages in reverse order."""
    held = RangeSet(Paged())
    for key in (*range(4), *reversed(range(4, 100))):
        held.add(MessageRange(key * 10, 1, 1, 1))
    assert [piece.key for piece in held] == [key * 10 for key in range(100)]
    assert len(held._chunks) <= 2 * 100 / ranges.CHUNK_RANGES


def test_queue_with_default_options_uses_less_than_3_kib() -> None:
    definition = QueueDefinition()
    tracemalloc.start()
    try:
        queues = [Queue(number, "q", Declared.of(definition), "") for number in range(500)]
        assert tracemalloc.get_traced_memory()[0] / len(queues) < 3 * limits.KIB
    finally:
        tracemalloc.stop()
