"""Parses enumerations: `drop_oldest`, `drop-oldest`, `DROP_OLDEST` and `dropOldest` are the same word."""

from collections.abc import Iterable


def normalize_word(word: str) -> str:
    """Normalize a word for comparison, ignoring case and separators."""
    return word.strip().lower().replace("-", "").replace("_", "")


def to_choice[Value](value: Value, choices: Iterable[str]) -> Value | str:
    """Return the choice that matches a string, ignoring case and separators, or else the value unchanged."""
    if not isinstance(value, str):
        return value
    folded = normalize_word(value)
    return next((choice for choice in choices if normalize_word(choice) == folded), value)
