"""The runs in which members with damaged logs tell each other which entries they have."""

from itertools import combinations_with_replacement, product

from sybline.storage.log.runs import EntryRun, subtract_run


def entries(runs):
    return [(run.term, index) for run in runs for index in range(run.first, run.last + 1)]


def test_subtracting_a_run_removes_exactly_its_entries():
    runs = [EntryRun(1, 2, 4), EntryRun(2, 4, 6)]
    for term, (first, last) in product((1, 2, 3), combinations_with_replacement(range(1, 8), 2)):
        gap = EntryRun(term, first, last)
        assert entries(subtract_run(runs, gap)) == [each for each in entries(runs) if each not in entries([gap])]
