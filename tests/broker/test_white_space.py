"""White space around a value, and inside it."""

import pytest

from sybline.util.text import trim


@pytest.mark.parametrize(
    "around", ["\r", "\n", "\r\n", "\n\n", " ", "\t", "\u00a0", "\ufeff", "\ufeff \ufeff\r\n", "\u2028"]
)
def test_white_space_around_a_value_is_no_part_of_it(around: str) -> None:
    assert trim(f"{around}a b\n c{around}") == "a b\n c"
    assert trim(around) == ""
