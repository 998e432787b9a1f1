"""Copies of one state count as one witness, until every row of a copy was compared."""

import pytest

from sybline.replication.witnesses import Confirmation, independent_witnesses
from sybline.state_machine.checkpoints.rows import WINDOW_ROWS, select_digest_window
from sybline.state_machine.checkpoints.slices import Cursor, StateSlice


@pytest.mark.parametrize(
    ("copy_of", "witnesses"),
    [
        ({}, 3),
        ({2: [1]}, 2),
        ({2: [9]}, 3),
        ({2: [9], 3: [9]}, 2),
        ({2: [1], 1: [2]}, 2),
        ({3: [4], 4: [1]}, 2),
        ({3: [1, 2]}, 1),
    ],
)
def test_related_members_count_once(copy_of: dict[int, list[int]], witnesses: int) -> None:
    assert len(independent_witnesses([1, 2, 3], copy_of)) == witnesses


def test_long_list_is_confirmed_only_after_all_its_windows() -> None:
    turns = select_digest_window([None], [2 * WINDOW_ROWS + 1], lambda *_: 0, turn=0).turns
    confirmation = Confirmation()
    confirmed = [confirmation.add(Cursor(turn), StateSlice([], Cursor(turn + 1), turns)) for turn in (5, 6, 7)]
    assert confirmed == [False, False, True]


def test_confirmation_begins_again_after_a_slice_that_not_all_have_compared() -> None:
    confirmation = Confirmation()
    steps = [(Cursor(5), Cursor(5, 10)), (Cursor(5, 20), Cursor(6)), (Cursor(6), Cursor(6, 10))]
    assert not any(confirmation.add(start, StateSlice([], following, 1)) for start, following in steps)
    assert confirmation.add(Cursor(6, 10), StateSlice([], Cursor(6, 20), 1))
