"""The legacy regex dialect of policies set in state version 4. A policy keeps this dialect until it is changed.

Matching uses Rust's regex engine through pydantic, which does not backtrack. Its time grows with the compiled size, so
Unicode classes, case folding and nested counted repetitions are excluded. The remaining syntax behaves the same in
every engine version, which keeps replicas deterministic (ADR-0024).
"""

import re
from collections.abc import Callable
from typing import Final

from pydantic_core import SchemaError, SchemaValidator, core_schema

from sybline.state_machine.patterns import matcher
from sybline.state_machine.patterns.lower_case import to_lower_case
from sybline.state_machine.patterns.matcher import NamePattern

_REPETITIONS_MAX: Final = 255  # The sum of all counts. No name is longer.
_ATOM: Final = re.compile(r"\\.|\(\?[:!=]?|\{(?:[0-9]{1,3},)?[0-9]{1,3},?\}|.", re.DOTALL)
# As in RabbitMQ, these have only ASCII characters.
_ESCAPES: Final = {
    **{f"\\{name[0]}": f"[[:{name}:]]" for name in ("word", "digit", "space")},
    **{f"\\{name[0].upper()}": f"[[:^{name}:]]" for name in ("word", "digit", "space")},
    "\\b": r"(?-u:\b)",
}
_UNSUPPORTED: Final = re.compile(r"\\[A-Za-z0-9<>]|\(\?[!=]?|\{")
_LOOKAHEADS: Final = {"(?=": True, "(?!": False}
_NOT_CONTAINING: Final = re.compile(r"\^\((?:\?:)?\(\?!(.*)\)\.\)\*\$")  # The idiom `^((?!text).)*$`.
_SEARCH_WEIGHT: Final = 8  # Starting a search takes as long as this many characters of an expression.


def compile_pattern(expression: str) -> NamePattern:
    """Compile a pattern to a match function. A lookahead is supported only directly after a leading `^`.

    Raises:
        ValueError: the regex is malformed or not supported.
    """
    ignores_case = expression.startswith("(?i)")
    expression = expression.removeprefix("(?i)")
    if idiom := _NOT_CONTAINING.fullmatch(expression):
        expression = f"^(?!.*(?:{idiom[1]}))"
    atoms: list[str] = _ATOM.findall(expression)
    repetitions = _count_repetitions(atoms)
    searches = [(_compile(part, ignores_case=ignores_case), wanted) for part, wanted in _split_lookaheads(atoms)]

    def matches(name: str) -> bool:
        name = to_lower_case(name) if ignores_case else name
        return all(search(name) is wanted for search, wanted in searches)

    return NamePattern(matches, len(atoms) + repetitions + _SEARCH_WEIGHT * len(searches))


def _split_lookaheads(atoms: list[str]) -> list[tuple[list[str], bool]]:
    """Split leading lookaheads into separate patterns, and return (atoms, must match) pairs."""
    parts: list[tuple[list[str], bool]] = []
    while atoms[:1] == ["^"] and atoms[1:] and atoms[1] in _LOOKAHEADS:
        depths = _nesting_depths(atoms)
        if any(atom == "|" and depth == 0 for atom, depth in zip(atoms, depths, strict=True)):
            raise ValueError("a lookahead must apply to the whole expression; put the alternatives into a group")
        if 0 not in depths[1:]:
            raise ValueError("it is malformed: a lookahead has no closing parenthesis")
        end = depths.index(0, 1) + 1
        parts.append((["^", "(?:", *atoms[2:end]], _LOOKAHEADS[atoms[1]]))
        atoms = ["^", *atoms[end:]]
    return [*parts, (atoms, True)]


def _nesting_depths(atoms: list[str]) -> list[int]:
    """Return the number of groups and character classes that are open after each atom."""
    depths, groups, classes = [], 0, 0
    for atom in atoms:
        if atom == "[" or classes:
            classes += (atom == "[") - (atom == "]")
        else:
            groups += atom.startswith("(") - (atom == ")")
        depths.append(groups + classes)
    return depths


def _compile(atoms: list[str], *, ignores_case: bool) -> Callable[[str], bool]:
    if any(atom not in _ESCAPES and _UNSUPPORTED.fullmatch(atom) for atom in atoms):
        raise ValueError("flags, backreferences, Unicode classes and lookaround, except after `^`, are not supported")
    pattern = "".join(_ESCAPES.get(atom) or (to_lower_case(atom) if ignores_case else atom) for atom in atoms)
    try:
        return SchemaValidator(core_schema.str_schema(pattern=pattern, regex_engine="rust-regex")).isinstance_python
    except SchemaError as error:
        raise ValueError("it is malformed: the regex engine cannot compile it") from error


def _count_repetitions(atoms: list[str]) -> int:
    repetitions = 0
    for before, atom in zip(["", *atoms], atoms, strict=False):
        if _is_counted_quantifier(atom):
            if before in (")", "*", "+", "?") or _is_counted_quantifier(before):
                raise ValueError("a {n,m} quantifier can repeat only one character or class")
            repetitions += max(map(int, filter(None, atom[1:-1].split(","))))
    if repetitions > _REPETITIONS_MAX:
        raise ValueError(f"its repetition counts add up to more than {_REPETITIONS_MAX}")
    return repetitions


def _is_counted_quantifier(atom: str) -> bool:
    return atom.startswith("{") and atom.endswith("}")


def is_valid_only_in_version_4(expression: str) -> bool:
    """Return whether a pattern was valid in state version 4, but is rejected for new policies."""
    return not _accepts(matcher.compile_pattern, expression) and _accepts(compile_pattern, expression)


def _accepts(compiler: Callable[[str], NamePattern], expression: str) -> bool:
    try:
        compiler(expression)
    except ValueError:
        return False
    return True
