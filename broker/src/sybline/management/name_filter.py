"""Searches names for a regular expression of a client, in bounded time.

Rust's engine, which pydantic has, does not backtrack. Its time still grows with the size of the compiled expression, so
this module keeps out what makes that large: Unicode classes, case folding, and counted repetitions that multiply.
"""

import re
from collections.abc import Callable
from typing import Final

from pydantic_core import SchemaError, SchemaValidator, core_schema

_REPETITIONS_MAX: Final = 255  # The sum of all counts. No name is longer.
_TOKEN: Final = re.compile(r"\\.|\(\?:?|\{(?:[0-9]{1,3},)?[0-9]{1,3},?\}|.", re.DOTALL)
# As in RabbitMQ, these have only ASCII characters.
_ESCAPES: Final = {
    **{f"\\{name[0]}": f"[[:{name}:]]" for name in ("word", "digit", "space")},
    **{f"\\{name[0].upper()}": f"[[:^{name}:]]" for name in ("word", "digit", "space")},
    "\\b": r"(?-u:\b)",
}
_UNSUPPORTED: Final = re.compile(r"\\[A-Za-z0-9<>]|\(\?|\{")


def compile_search(expression: str) -> Callable[[str], bool]:
    """Return a function that tells whether a name contains a match, ignoring case.

    Raises:
        ValueError: the expression is malformed or not supported. The text says why, without quoting it.
    """
    tokens: list[str] = _TOKEN.findall(expression.removeprefix("(?i)"))
    _check_size(tokens)
    if any(token not in _ESCAPES and _UNSUPPORTED.fullmatch(token) for token in tokens):
        raise ValueError("flags, lookaround, backreferences and Unicode classes are not supported")
    pattern = "".join(_ESCAPES.get(token) or token.lower() for token in tokens)
    try:
        matches = SchemaValidator(core_schema.str_schema(pattern=pattern, regex_engine="rust-regex")).isinstance_python
    except SchemaError as error:
        raise ValueError("it is malformed") from error
    return lambda name: matches(name.lower())


def _check_size(tokens: list[str]) -> None:
    repetitions = 0
    for before, token in zip(["", *tokens], tokens, strict=False):
        if _is_count(token):
            if before in (")", "*", "+", "?") or _is_count(before):
                raise ValueError("a count can repeat only one character or class")
            repetitions += max(map(int, filter(None, token[1:-1].split(","))))
    if repetitions > _REPETITIONS_MAX:
        raise ValueError(f"its counts add up to more than {_REPETITIONS_MAX}")


def _is_count(token: str) -> bool:
    return token.startswith("{") and token.endswith("}")
