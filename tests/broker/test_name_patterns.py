"""The regular expressions of `?name=…&use_regex=true`. Python's engine gives the expected results."""

import re

import pytest
from sybline.util.name_patterns import compile_pattern

NAMES = ("orders", "Orders.retry", "mail-12", "mail-1234", "a b", "{x}", "Über", "")


@pytest.mark.parametrize(
    "expression",
    [
        *("^orders$", "(?i)RETRY", r"^(?:mail|sms)-\d{2}$", r"\d{3,}", r"^[A-Z\d-]{1,7}$", r"^\S+\s\w$", r"\W"),
        *(r"\bretry", r"s\.r", r"^\{x\}$", "^[^o]*$", ".*", "Üb"),
    ],
)
def test_names_match_as_in_other_engines(expression: str) -> None:
    expected = [name for name in NAMES if re.search(expression, name, re.IGNORECASE | re.ASCII)]
    assert expected
    assert list(filter(compile_pattern(expression, ignores_case=True).matches, NAMES)) == expected


@pytest.mark.parametrize(
    ("expression", "cause"),
    [
        ("(.{0,60}){0,60}", "only one character"),
        (".{60}{60}", "only one character"),
        (".{60}?{60}", "only one character"),
        (".{200}.{1,200}", "add up"),
        *((each, "not supported") for each in (r"\pL", "a(?i)b", "(?=a)", r"(a)\1", ".{ 60 }", ".{1000}")),
        ("(", "malformed"),
    ],
)
def test_an_expression_that_could_stall_a_member_is_rejected(expression: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        compile_pattern(expression)
