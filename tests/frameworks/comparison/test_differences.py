"""The comparison accepts only what the manual's table says."""

import pytest

from tests.frameworks.comparison.differences import find_changes, find_unintended
from tests.upgrades.released.exceptions import NOTES

ONCE, TWICE = [None], [None, None]


def test_listed_differences_and_another_order_are_accepted() -> None:
    plain = {"runs of killed": ONCE, "hooks of add": ["task_prerun", "task_postrun"], "_private": ONCE}
    assert find_unintended(plain, {"runs of killed": TWICE, "hooks of add": ["task_postrun", "task_prerun"]}) == []


@pytest.mark.parametrize(
    ("key", "plain", "converted"),
    [
        ("runs of add", ONCE, TWICE),
        ("runs of add", ONCE, []),
        ("hooks of add", ["task_prerun"], ["task_prerun", "task_prerun"]),
        ("runs of killed", ONCE, ONCE),
        ("runs of killed", ONCE, TWICE * 2),
    ],
)
def test_an_unlisted_difference_and_a_row_that_is_untrue_are_reported(key: str, plain: list, converted: list) -> None:
    [found] = find_unintended({key: plain}, {key: converted})
    assert found.startswith(key)


def test_a_change_since_the_last_release_needs_an_exception_with_its_values(monkeypatch) -> None:
    key = "jobs behind a timer"
    assert find_changes({key: [3]}, {key: [1]}) == [f"{key}: 3 -> 1"]
    monkeypatch.setitem(NOTES, f"{key}: 3 -> 1", "It doubled jobs.")
    assert find_changes({key: [3]}, {key: [1]}) == []
    assert find_changes({key: [3]}, {key: [2]}) == [f"{key}: 3 -> 2"]
    assert find_changes({"runs of killed": ONCE}, {"runs of killed": TWICE}) == ["runs of killed: 1 -> 2"]
