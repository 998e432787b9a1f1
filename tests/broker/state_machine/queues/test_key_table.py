"""Tables by key hold what a dict would, however their chunks are cut."""

import random

import pytest

from sybline.state_machine.pages import Capture, Paged, PageReader
from sybline.state_machine.queues import key_table
from sybline.state_machine.queues.key_table import OBJECTS, Timetable


def reloaded(table):
    capture = Capture(1)
    numbers = table.capture(capture)
    pages = dict(capture.collect(1 << 30))
    loaded = Timetable(Paged(), OBJECTS)
    loaded.load_pages(numbers, PageReader(pages.__getitem__, is_kept=False))
    return loaded


@pytest.mark.parametrize("seed", range(5))
def test_a_timetable_finds_the_earliest_message_after_any_changes(seed, monkeypatch):
    monkeypatch.setattr(key_table, "CHUNK_ROWS", 3)
    rng = random.Random(seed)
    table, model, end = Timetable(Paged(), OBJECTS), {}, 0
    for _ in range(600):
        choice = rng.random()
        if choice < 0.4:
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
            table = reloaded(table)
        assert {key + n: tuple(values) for key, count, *values in table for n in range(count)} == model
        assert table.messages == len(model)
        due_ms, key = min(((values[0], key) for key, values in model.items()), default=(None, None))
        assert table.earliest_ms() == due_ms
        if model:
            assert table.first_due(due_ms)[0] == key
            assert table.first_due(due_ms - 1) is None
