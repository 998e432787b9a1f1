"""Stripping whitespace around values."""

import pytest

from sybline.util.text import trim


@pytest.mark.parametrize(
    "around", ["\r", "\n", "\r\n", "\n\n", " ", "\t", "\u00a0", "\ufeff", "\ufeff \ufeff\r\n", "\u2028"]
)
def test_surrounding_whitespace_is_stripped(around: str) -> None:
    assert trim(f"{around}a b\n c{around}") == "a b\n c"
    assert trim(around) == ""
