"""Parses a regular expression as RabbitMQ does: as PCRE on bytes, with Erlang's Latin-1 character tables.

A regex either has the same meaning as in RabbitMQ, or is rejected. Regexes in the log are parsed again on replay, so
any syntax change needs a new state version.
"""

import re
from typing import Final, Literal, TypeAlias

from msgspec import Struct

_NESTING_MAX: Final = 30
_COUNT_MAX: Final = 65_535


class Byte(Struct, frozen=True):
    """A character class that matches one byte. Bit N of `members` stands for the byte value N."""

    members: int


class Anchor(Struct, frozen=True):
    kind: Literal["start", "end", "last_line_end", "boundary", "no_boundary"]


class Group(Struct, frozen=True):
    """A regex group: a list of alternatives, each a sequence of nodes."""

    branches: tuple[tuple["Node", ...], ...]


class Repeat(Struct, frozen=True):
    body: "Node"
    least: int
    most: int | None


class Lookaround(Struct, frozen=True):
    body: "Node"
    is_ahead: bool
    is_negated: bool


Node: TypeAlias = Byte | Anchor | Group | Repeat | Lookaround


def _byte_range_mask(first: int, last: int) -> int:
    return (2 << last) - (1 << first)


def _byte_ranges_mask(*ranges: bytes) -> int:
    return sum(_byte_range_mask(each[0], each[-1]) for each in ranges)


_ALL: Final = _byte_range_mask(0, 255)
_NEWLINE: Final = _byte_ranges_mask(b"\n")
_CASE_DISTANCE: Final = ord("a") - ord("A")
_UPPER: Final = _byte_ranges_mask(b"A-Z", b"\xc0-\xd6", b"\xd8-\xde")
_ALPHA: Final = _UPPER | _UPPER << _CASE_DISTANCE | _byte_ranges_mask(b"\xaa", b"\xb5", b"\xba", b"\xdf", b"\xff")
_DIGIT: Final = _byte_ranges_mask(b"0-9")
_GRAPH: Final = _byte_ranges_mask(b"!-~", b"\xa0-\xff")
_SPACE: Final = _byte_ranges_mask(b"\t-\r", b" ")
WORD: Final = _ALPHA | _DIGIT | _byte_ranges_mask(b"_")
_POSIX_CLASSES: Final = {
    "alnum": _ALPHA | _DIGIT,
    "alpha": _ALPHA,
    "ascii": _byte_range_mask(0, 127),
    "blank": _byte_ranges_mask(b"\t", b" "),
    "cntrl": _byte_ranges_mask(b"\x00-\x1f", b"\x7f-\x9f"),
    "digit": _DIGIT,
    "graph": _GRAPH,
    "lower": _ALPHA ^ _UPPER,
    "print": _GRAPH | _byte_ranges_mask(b" "),
    "punct": _GRAPH ^ _ALPHA ^ _DIGIT,
    "space": _SPACE,
    "upper": _UPPER,
    "word": WORD,
    "xdigit": _byte_ranges_mask(b"0-9", b"A-F", b"a-f"),
}
_ESCAPES: Final = {
    "d": _DIGIT,
    "s": _SPACE,
    "w": WORD,
    "D": _ALL ^ _DIGIT,
    "S": _ALL ^ _SPACE,
    "W": _ALL ^ WORD,
    **{letter: 1 << value for letter, value in zip("aefnrt", b"\a\x1b\f\n\r\t", strict=True)},
}
_ANCHORS: Final = {
    **dict.fromkeys(("^", r"\A"), Anchor("start")),
    **dict.fromkeys(("$", r"\Z"), Anchor("last_line_end")),
    r"\z": Anchor("end"),
    r"\b": Anchor("boundary"),
    r"\B": Anchor("no_boundary"),
}
_SHORT_COUNTS: Final = {"*": (0, None), "+": (1, None), "?": (0, 1)}

_PLAIN: Final = re.compile(r"[^\\^$.|?*+()\[{]+")
_QUOTED: Final = re.compile(r"\\Q(?!\\E)(.+?)(?:\\E|\Z)", re.DOTALL)
_ANCHOR: Final = re.compile(r"[$^]|\\[AZzbB]")
_CHARACTER: Final = re.compile(r"\\x([0-9A-Fa-f]{2})|\\([0-9A-Za-z])|\\(.)|([^\\])", re.DOTALL)
_QUANTIFIER: Final = re.compile(r"([*+?]|\{([0-9]{1,9})(?:,([0-9]{0,9}))?\})([?+]?)")
_AMBIGUOUS_COUNT: Final = re.compile(r"\{[0-9, \t]+\}")  # Text in one version of PCRE, and a count in another.
_FLAGS: Final = re.compile(r"\(\?([is]*)(?:-([is]+))?([:)])")
_LOOKAROUND: Final = re.compile(r"\(\?(<?)([=!])")
_CAPTURE: Final = re.compile(r"\((?![?*])|\(\?P?<[A-Za-z_][A-Za-z0-9_]*>")
_POSIX_CLASS: Final = re.compile(r"\[([:.=])(\^?)((?:\\.|(?!\[\1)[^]\\]){0,30}?)\1]", re.DOTALL)
_RANGE_DASH: Final = re.compile(r"-(?!])")


def parse(expression: str) -> Group:
    """Return the tree of an expression.

    Raises:
        ValueError: the regex is malformed or not supported.
    """
    return _Parser(expression).read_group(0, frozenset())


class _Parser:
    def __init__(self, expression: str) -> None:
        self._text = expression.encode().decode("latin-1")  # One character for each byte.
        self._at = 0

    def _consume_token(self, token: re.Pattern[str]) -> re.Match[str] | None:
        if found := token.match(self._text, self._at):
            self._at = found.end()
        return found

    def _skip(self, character: str) -> bool:
        is_next = self._text.startswith(character, self._at)
        self._at += is_next
        return is_next

    def read_group(self, depth: int, flags: frozenset[str]) -> Group:
        """Read up to the closing parenthesis, or at depth 0 up to the end."""
        if depth > _NESTING_MAX:
            raise ValueError(f"its groups are nested more than {_NESTING_MAX} deep")
        branches: list[list[Node]] = [[]]
        while not (is_closed := self._skip(")")) and self._at < len(self._text):
            if self._skip("|"):
                branches.append([])
            elif found := self._consume_token(_FLAGS):
                changed = flags.union(found[1]).difference(found[2] or "")
                if found[3] == ")":
                    flags = changed
                else:
                    branches[-1].append(self._quantify(self.read_group(depth + 1, changed)))
            elif found := self._consume_token(_ANCHOR):
                branches[-1].append(_ANCHORS[found[0]])
            elif found := self._consume_token(_PLAIN) or self._consume_token(_QUOTED):
                *first, last = (Byte(_fold_case(1 << ord(each), flags)) for each in found[found.lastindex or 0])
                branches[-1] += *first, self._quantify(last)
            else:
                branches[-1].append(self._quantify(self._read_atom(depth, flags)))
        if is_closed != bool(depth):
            raise ValueError("it is malformed: its parentheses are unbalanced")
        return Group(tuple(map(tuple, branches)))

    def _read_atom(self, depth: int, flags: frozenset[str]) -> Node:
        if found := self._consume_token(_LOOKAROUND):
            return Lookaround(self.read_group(depth + 1, flags), not found[1], found[2] == "!")
        if self._consume_token(_CAPTURE):
            return self.read_group(depth + 1, flags)
        if self._skip("("):
            raise ValueError(
                "atomic groups, conditions, recursion, comments and flags other than i and s are not supported"
            )
        if self._consume_token(_QUANTIFIER):
            raise ValueError("it is malformed: a quantifier has nothing to repeat; `.*` matches any name")
        if self._consume_token(_AMBIGUOUS_COUNT):
            raise ValueError("this quantifier syntax is not supported; write {2}, {2,} or {0,2}")
        if self._consume_token(_POSIX_CLASS):
            raise ValueError("it is malformed: a POSIX class must be inside brackets, as in [[:digit:]]")
        if self._skip("."):
            return Byte(_ALL if "s" in flags else _ALL ^ _NEWLINE)
        return Byte(self._read_class(flags) if self._skip("[") else _fold_case(self._read_character(), flags))

    def _quantify(self, body: Node) -> Node:
        """Apply the quantifier that follows, if any. A lazy one matches the same names as a greedy one."""
        if not (found := self._consume_token(_QUANTIFIER)):
            return body
        short, first, last, mode = found.groups()
        least, most = _SHORT_COUNTS.get(short) or (int(first), None if last == "" else int(last or first))
        if not least <= (least if most is None else most) <= _COUNT_MAX:
            raise ValueError(f"it is malformed: the quantifier {short} needs min <= max <= {_COUNT_MAX}")
        if mode != "+":
            return Repeat(body, least, most)
        if type(body) is not Byte:
            raise ValueError("a possessive quantifier on a group is not supported")
        exhausted = Repeat(body, least, most), Lookaround(body, is_ahead=True, is_negated=True)
        return Group((exhausted,) if most is None else (exhausted, (Repeat(body, most, most),)))

    def _read_character(self) -> int:
        """Parse a character or an escape, and return the bit mask of the byte values that it matches."""
        if not (found := self._consume_token(_CHARACTER)):
            raise ValueError("it is malformed: it ends inside an escape or a character class")
        hexadecimal, letter, escaped, plain = found.groups()
        if letter is None:
            return 1 << (int(hexadecimal, 16) if hexadecimal else ord(escaped or plain))
        if letter not in _ESCAPES:
            raise ValueError(f"the escape \\{letter} is not supported")
        return _ESCAPES[letter]

    def _read_class(self, flags: frozenset[str]) -> int:
        is_negated, members = self._skip("^"), 0
        while not (members and self._skip("]")):  # A leading `]` is a member.
            item = self._read_class_item(flags)
            if item.bit_count() == 1 and self._consume_token(_RANGE_DASH):
                last = self._read_class_item(flags)
                if last.bit_count() > 1 or last < item:
                    raise ValueError("it is malformed: a range in a character class is out of order")
                item = _byte_range_mask(item.bit_length() - 1, last.bit_length() - 1)
            members |= _fold_case(item, flags)
        return _ALL ^ members if is_negated else members

    def _read_class_item(self, flags: frozenset[str]) -> int:
        if not (found := self._consume_token(_POSIX_CLASS)):
            return self._read_character()
        mark, negation, name = found.groups()
        if mark != ":" or name not in _POSIX_CLASSES:
            raise ValueError("it is malformed: it has an unknown POSIX class")
        members = _ALPHA if "i" in flags and name in ("lower", "upper") else _POSIX_CLASSES[name]
        return _ALL ^ members if negation else members


def _fold_case(members: int, flags: frozenset[str]) -> int:
    """Add the other case of each letter, if case is ignored."""
    if "i" not in flags:
        return members
    return members | (members & _UPPER) << _CASE_DISTANCE | (members >> _CASE_DISTANCE) & _UPPER
