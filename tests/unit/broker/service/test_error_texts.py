"""The rules of every error text (wire contract §4.2)."""

import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline.service.errors import (
    NO_LEADER_TEXT,
    NO_SESSION_TEXT,
    RESERVED_TEXTS,
    WITHHELD,
    TrustedText,
    call_error,
    escape,
    format_error_text,
    no_leader,
    no_session,
    quote,
)

around = st.text(max_size=20)
reserved_names = st.builds(
    lambda before, text, after: before + text + after, around, st.sampled_from(RESERVED_TEXTS), around
)
names = st.one_of(
    st.text(max_size=300),
    st.text(st.characters(codec=None), max_size=100),  # lone surrogates too
    reserved_names,
    reserved_names.map(str.upper),
    reserved_names.map(lambda name: name.replace(" ", "\t \n")),
)
values = st.one_of(names, st.integers(), names.map(lambda name: TrustedText(escape(name))))


def assert_is_a_text(text: str) -> None:
    """Assert that an error text is safe to send."""
    assert len(text.encode()) <= 1024
    assert not any(unicodedata.category(character) in ("Cc", "Zl", "Zp") for character in text)
    squeezed = " ".join(text.casefold().split())
    assert not any(reserved.casefold() in squeezed for reserved in RESERVED_TEXTS)


@pytest.mark.slow
@given(st.lists(values, max_size=30), st.sampled_from(["{}", "no {} ", "'{}', ", "transport: {}"]))
def test_error_text_is_one_short_line_without_phrases_that_legacy_clients_parse(
    chosen: list[str | int], piece: str
) -> None:
    assert_is_a_text(format_error_text("queue " + piece * len(chosen), *chosen))


@pytest.mark.slow
@given(names)
def test_a_quoted_name_is_one_line_of_at_most_64_characters(name: str) -> None:
    quoted = quote(name)
    assert quoted[0] == quoted[-1] == "'"
    assert len(quoted) <= 66
    assert_is_a_text(quoted)


@pytest.mark.slow
@given(names)
def test_error_metadata_values_are_short_single_lines_without_phrases_that_legacy_clients_parse(name: str) -> None:
    error = call_error("NOT_FOUND", "nothing", reason="R", metadata={"name": name, "count": 3})
    assert_is_a_text(error.metadata["name"])
    assert error.metadata["count"] == "3"


@pytest.mark.parametrize("reserved", RESERVED_TEXTS)
def test_name_containing_a_phrase_that_legacy_clients_parse_is_redacted(reserved: str) -> None:
    assert quote(reserved) == f"'{WITHHELD}'"
    assert quote(f"a {reserved.upper()} b") == f"'{WITHHELD}'"
    assert format_error_text("queue does not exist: {}", reserved) == f"queue does not exist: '{WITHHELD}'"


def test_error_text_is_replaced_if_its_parts_form_a_phrase_that_legacy_clients_parse() -> None:
    parts = (TrustedText("no valid auth"), TrustedText("token provided"))
    assert format_error_text("{} {}", *parts) == "the request was refused"


def test_ordinary_name_is_quoted_escaped_and_truncated_but_not_redacted() -> None:
    assert quote("orders:eu/west %1") == "'orders:eu/west %1'"
    assert quote("größe") == "'größe'"
    assert quote("a\nb\x00\u2028") == r"'a\x0ab\x00\u2028'"
    assert quote("x" * 64) == f"'{'x' * 64}'"
    assert quote("x" * 65) == f"'{'x' * 63}…'"


def test_long_text_is_truncated_at_a_character_boundary() -> None:
    text = format_error_text(", ".join(["{}"] * 40), *["ü" * 40] * 40)
    assert len(text.encode()) <= 1024
    assert text.endswith("…")


def test_error_texts_that_legacy_clients_parse_are_unchanged() -> None:
    assert (no_session().code, no_session().text) == ("UNAUTHENTICATED", NO_SESSION_TEXT)
    assert (no_leader().code, no_leader().text) == ("UNAVAILABLE", NO_LEADER_TEXT)
    assert NO_SESSION_TEXT == "no valid auth token provided"
    assert NO_LEADER_TEXT == "cannot communicate with non-leader nodes"
