"""Key tables and delayed ranges behave like a dict, wherever their chunks are split."""

import random

import pytest

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.queues.structures import key_table, ranges
from sybline.state_machine.queues.structures.delays import DelayedRanges
from sybline.state_machine.queues.structures.key_table import OBJECTS, DueTimeTable
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet

pytestmark = pytest.mark.slow


def reloaded(table, loaded):
    capture = Capture(1)
    numbers = table.add_to_checkpoint(capture)
    pages = dict(capture.collect(1 << 30))
    loaded.load_pages(numbers, PageReader(pages.__getitem__, is_kept=False))
    return loaded


@pytest.mark.parametrize("seed", range(5))
def test_due_time_table_matches_a_dict_model_and_finds_the_earliest_due_message_after_random_changes(seed, monkeypatch):
    monkeypatch.setattr(key_table, "CHUNK_ROWS", 3)
    rng = random.Random(seed)
    table, model, end = DueTimeTable(Paged(), OBJECTS), {}, 0
    for _ in range(600):
        choice = rng.random()
        if choice < 0.05:
            rows = [(end + 2 * n, rng.choice((1, 2)), rng.randrange(50), "key") for n in range(rng.randrange(1, 9))]
            table.extend(*zip(*rows, strict=True))
            end += 2 * len(rows)
            model.update({key + n: tuple(values) for key, count, *values in rows for n in range(count)})
        elif choice < 0.15:
            now_ms, most = rng.randrange(50), rng.choice((1, 3, 40))
            due = sorted((values[0], key) for key, values in model.items() if values[0] <= now_ms)[:most]
            taken = [
                (key + n, tuple(values)) for key, count, *values in table.take_due(now_ms, most) for n in range(count)
            ]
            assert taken == [(key, model.pop(key)) for _, key in due]
        elif choice < 0.5:
            key, count = end + rng.choice((0, 0, 5)), rng.choice((1, 1, 30))
            values = rng.randrange(50), rng.choice((None, "", "key"))
            table.append(key, count, *values)
            end = key + count
            model.update(dict.fromkeys(range(key, end), values))
        elif choice < 0.97:
            key = rng.randrange(max(0, end - 100), end + 1)
            stop = key + rng.choice((1, 1, 1, 2, 40))
            table.remove(key, stop)
            model = {each: values for each, values in model.items() if not key <= each < stop}
        else:
            table = reloaded(table, DueTimeTable(Paged(), OBJECTS))
        assert {key + n: tuple(values) for key, count, *values in table for n in range(count)} == model
        assert table.messages == len(model)
        key = rng.randrange(end + 1)
        assert table.at(key) == ((key, 1, *model[key]) if key in model else None)
        due_ms, key = min(((values[0], key) for key, values in model.items()), default=(None, None))
        assert table.earliest_ms() == due_ms
        if model:
            assert table.first_due(due_ms)[0] == key
            assert table.first_due(due_ms - 1) is None


@pytest.mark.parametrize("seed", range(5))
def test_delayed_ranges_match_a_dict_model_after_random_changes_and_checkpoint_round_trips(seed, monkeypatch):
    monkeypatch.setattr(ranges, "CHUNK_RANGES", 4)
    monkeypatch.setattr("sybline.state_machine.queues.structures.delays._STALE_ENTRIES", 2)
    rng = random.Random(seed)
    delayed, model = DelayedRanges(Paged()), {}
    for _ in range(800):
        choice, key = rng.random(), rng.randrange(400)
        end, part = delayed.range_or_gap_at(key, key + rng.choice((1, 2, 20)))
        if choice < 0.03:
            delayed = reloaded(reloaded(delayed, RangeSet(Paged())), DelayedRanges(Paged()))
        elif part is None:
            values = rng.randrange(1, 30) << 33, rng.randrange(3)
            delayed.add(MessageRange(key, end - key, 1, 0, values[1], deadline_ms=values[0]))
            model.update(dict.fromkeys(range(key, end), values))
        else:
            part = delayed.earliest() if choice < 0.3 else part
            delayed.remove(part)
            model = {each: values for each, values in model.items() if not part.key <= each < part.end}
        assert {n: (s.deadline_ms, s.failures) for s in delayed for n in range(s.key, s.end)} == model
        earliest = delayed.earliest()
        expected = min(((values[0], key) for key, values in model.items()), default=None)
        assert (earliest and (earliest.deadline_ms, earliest.key)) == expected


def test_run_is_found_where_the_first_rows_of_a_chunk_were(monkeypatch):
    monkeypatch.setattr(key_table, "CHUNK_ROWS", 2)
    table = DueTimeTable(Paged())
    for key in (0, 1, 2, 9):
        table.append(key, 1, 10 - key)
    table.remove(1, 3)
    table.put(1, 3, 5)
    assert table.at(3) == (3, 1, 5)
    assert table.take_due(10, 9) == [(9, 1, 1), (1, 3, 5), (0, 1, 10)]
