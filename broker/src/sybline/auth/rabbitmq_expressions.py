"""Compiles RabbitMQ's permission regexes, and translates them to sets of exact names and prefixes."""

import re
import warnings
from dataclasses import dataclass
from typing import Final

_BRANCHES_MAX: Final = 1_000  # Groups multiply their alternatives.
_NESTING_MAX: Final = 20
_TOKEN: Final = re.compile(r"\\[^A-Za-z0-9]|\.\*|\(\?:|\[[^]\\^[]+]|.", re.DOTALL)
_NOT_TRANSLATED: Final = frozenset("\\[]{}*+?")
_REST: Final = ".*"

_Branch = tuple[str, ...]  # the tokens of one alternative, without groups


@dataclass(frozen=True, slots=True)
class NameSet:
    """A set of names, given as exact names plus prefixes."""

    names: frozenset[str] = frozenset()
    prefixes: frozenset[str] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.names or self.prefixes)

    def __contains__(self, name: str) -> bool:
        return name in self.names or self.covers_prefix(name)

    def __and__(self, other: "NameSet") -> "NameSet":
        names = (name for name in self.names | other.names if name in self and name in other)
        prefixes = (
            each for each in self.prefixes | other.prefixes if self.covers_prefix(each) and other.covers_prefix(each)
        )
        return NameSet(frozenset(names), frozenset(prefixes))

    def __le__(self, other: "NameSet") -> bool:
        return all(name in other for name in self.names) and all(map(other.covers_prefix, self.prefixes))

    def covers_prefix(self, prefix: str) -> bool:
        """Return whether the set contains all names that begin with the prefix."""
        return any(prefix[:length] in self.prefixes for length in range(len(prefix) + 1))


def compile_expression(expression: str) -> re.Pattern[bytes] | None:
    """Compile an expression to match bytes, as RabbitMQ does. Return None if Python would interpret it differently."""
    if "{," in expression or "[:" in expression:  # a repetition only in Python; a POSIX class only in PCRE
        return None
    with warnings.catch_warnings(action="error"):
        try:
            return re.compile(expression.encode())
        except re.error, Warning, OverflowError, RecursionError:
            return None


def regex_to_name_set(expression: str) -> tuple[NameSet, bool]:
    """Return a subset of the names that an expression matches, and whether that subset is complete."""
    if not expression:  # RabbitMQ reads it as `^$`.
        return NameSet(frozenset({""})), True
    branches = _expand_alternatives(_TOKEN.findall(expression)[::-1], 0) if compile_expression(expression) else None
    if branches is None:
        return NameSet(), False
    names, prefixes, is_exact = set[str](), set[str](), True
    for branch in branches:
        is_anchored, is_whole = branch[:1] == ("^",), branch[-1:] == ("$",)
        tokens = list(branch[is_anchored : len(branch) - is_whole])
        while tokens[-1:] == [_REST]:
            tokens.pop()
            is_whole = False
        if not {"^", "$", _REST}.isdisjoint(tokens):
            is_exact = False
            continue
        # Without `^` it also matches in the middle of a name, and a bare dot also matches other characters.
        is_exact &= (is_anchored or not (tokens or is_whole)) and "." not in tokens
        (names if is_whole else prefixes).add("".join(token[-1] for token in tokens))
    return NameSet(frozenset(names), frozenset(prefixes)), is_exact


def _expand_alternatives(tokens: list[str], depth: int) -> list[_Branch] | None:
    """Pop the tokens up to the end of a group, and return its alternatives, or None if they cannot be listed."""
    done: list[_Branch] = []
    current: list[_Branch] = [()]
    while tokens and (token := tokens.pop()) != ")":
        if token == "|":  # noqa: S105 - a token of an expression
            done, current = done + current, [()]
            continue
        if token in ("(", "(?:"):
            choices = _expand_alternatives(tokens, depth + 1) if depth < _NESTING_MAX else None
        elif re.fullmatch(r"\[[A-Za-z0-9_.]+-?]", token):
            choices = [("\\" + character,) for character in token[1:-1]]
        else:
            choices = None if token[0] == "[" or token in _NOT_TRANSLATED else [(token,)]
        if choices is None:
            return None
        if tokens[-1:] == ["?"] and token.isascii():  # of a longer character, only the last byte would be optional
            tokens.pop()
            choices.append(())
        if len(done) + len(current) * len(choices) > _BRANCHES_MAX:
            return None
        current = [branch + choice for branch in current for choice in choices]
    return done + current
