"""Searches a name for a regular expression without backtracking, in bounded time and memory (ADR-0026).

A set of positions in the name is a bit mask. Each regex node compiles to a step: a function from the positions where a
match may begin to those where it can end. A step runs once or, in a repeated group, at most once per position.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import groupby, repeat
from typing import Final, NamedTuple, TypeAlias

from sybline.state_machine.patterns.syntax import WORD, Anchor, Byte, Group, Lookaround, Node, Repeat, parse

WEIGHT_MAX: Final = 16_384
_SEARCH_WEIGHT: Final = 8  # Starting a search.
_LOOP_WEIGHT: Final = 16  # A step weighs this much if it may run once for each position.
_WEIGHT_PER_STEP: Final = 100  # For one character of a name.
_CACHED_WEIGHT_MAX: Final = 65_536  # Of all compiled expressions in a process.


class NamePattern(NamedTuple):
    """A validated regex: its match function and its worst-case cost."""

    matches: Callable[[str], bool]
    weight: int  # A search takes at most about 10 ns for each unit of this and each character of the name.
    least_steps: int = 0  # What it may take besides, however short the name is.


class SearchCost(NamedTuple):
    """The combined search cost of several patterns."""

    weight: int = 0
    least_steps: int = 0

    def plus(self, pattern: NamePattern) -> "SearchCost":
        return SearchCost(self.weight + pattern.weight, self.least_steps + pattern.least_steps)

    def steps(self, name: str) -> int:
        """Return the worst-case cost of matching a name against all the patterns, in steps of about 1 us."""
        return self.least_steps + self.weight * len(name) // _WEIGHT_PER_STEP


def compile_pattern(expression: str, weight_max: int = WEIGHT_MAX) -> NamePattern:
    """Validate a regex and return its matcher. The compiled program is kept only in a bounded cache.

    Raises:
        ValueError: the regex is malformed, not supported or too complex.
    """
    weight = _programs[expression].weight
    _check_weight(weight, weight_max)
    return NamePattern(partial(search, expression), weight, weight // _SEARCH_WEIGHT)


def _check_weight(weight: int, most: int) -> None:
    if weight > most:
        raise ValueError(
            f"it is too complex: its matching cost exceeds {most}; shorten it, especially its repeated groups"
        )


def search(expression: str, name: str) -> bool:
    """Return whether a valid expression matches anywhere in a name."""
    subject = _SearchedName(name.encode())
    return bool(_programs[expression].step(subject.everywhere, subject))


class _SearchedName:
    """The name being searched. In a bit mask of positions, bit N is the position before byte N."""

    __slots__ = ("everywhere", "known", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.everywhere = (2 << len(text)) - 1
        self.known: dict[object, int] = {}  # The positions that were found for a table, a lookaround or a loop.

    def positions_matching(self, table: bytes) -> int:
        """Return a bit mask of the positions whose next byte is in the character class `table`."""
        if (found := self.known.get(table)) is None:
            found = self.known[table] = int(self.text.translate(table)[::-1] or b"0", 2)
        return found


_Step: TypeAlias = Callable[[int, _SearchedName], int]


class _Program(NamedTuple):
    step: _Step
    weight: int


class _CompiledRegexCache(dict[str, _Program]):
    """A size-limited cache of compiled regexes. Eviction affects only speed, never match results."""

    _weight = 0

    def __missing__(self, expression: str) -> _Program:
        tree = parse(expression)
        # The length counts too, because the cache keeps the text.
        weight = _SEARCH_WEIGHT + max(_estimate_cost(tree)[0], len(expression) // _SEARCH_WEIGHT)
        _check_weight(weight, WEIGHT_MAX)
        if self._weight + weight > _CACHED_WEIGHT_MAX:
            self.clear()
            self._weight = 0
        self._weight += weight
        program = self[expression] = _Program(_compile_node(tree, is_forward=True), weight)
        return program


_programs: Final = _CompiledRegexCache()


def _estimate_cost(node: Node) -> tuple[int, int]:
    """Return a regex node's worst-case cost as (cost if run once, cost inside a `*` or `+` group)."""
    match node:
        case Group(branches):
            parts = [_estimate_cost(each) for branch in branches for each in branch] + [(1, _LOOP_WEIGHT)] * len(
                branches
            )
            return sum([once for once, _ in parts]), sum([looped for _, looped in parts])
        case Lookaround(body):
            once, _ = _estimate_cost(body)
            return 1 + once, _LOOP_WEIGHT + once
        case Repeat(body, least, most):
            once, looped = _estimate_cost(body)
            if most is None and not isinstance(body, Byte):
                return least * once + looped, (least + 1) * looped
            count = least + 1 if most is None else most
            return 1 + count * once, _LOOP_WEIGHT + count * looped
    return 1, _LOOP_WEIGHT


# --- steps ---
def _compile_node(node: Node, *, is_forward: bool) -> _Step:
    """Compile a node to a step. A backward step maps end positions to start positions, for lookaheads."""
    match node:
        case Byte(members):
            return partial(_match_byte_forward if is_forward else _match_byte_backward, _translation_table(members))
        case Anchor(kind):
            return _ANCHORS[kind]
        case Lookaround(body, is_ahead, is_negated):
            return partial(_look_around, _compile_node(body, is_forward=not is_ahead), is_negated)
        case Repeat():
            return _combine_steps(_match_sequence, list(_build_repeat(node, is_forward=is_forward)))
        case Group(branches):
            sequences = (_build_sequence(each, is_forward=is_forward) for each in branches)
            return _combine_steps(
                _match_alternatives, [_combine_steps(_match_sequence, list(each)) for each in sequences]
            )


def _combine_steps(combine: Callable[[Sequence[_Step], int, _SearchedName], int], steps: Sequence[_Step]) -> _Step:
    return steps[0] if len(steps) == 1 else partial(combine, steps)


def _build_sequence(nodes: Sequence[Node], *, is_forward: bool) -> Iterator[_Step]:
    if not is_forward:
        yield from (_compile_node(each, is_forward=False) for each in reversed(nodes))
        return
    for is_text, run in groupby(nodes, lambda each: bool(_literal_byte(each))):
        if is_text:
            yield partial(_match_literal, b"".join(map(_literal_byte, run)))
        else:
            yield from (_compile_node(each, is_forward=True) for each in run)


def _build_repeat(node: Repeat, *, is_forward: bool) -> Iterator[_Step]:
    """Compile a quantifier to match functions.

    A body other than a single byte is compiled anew for each repetition, because a nested `*` or `+` tracks the
    positions that it has visited, and repetitions must not share that state.
    """
    build = partial(_compile_node, node.body, is_forward=is_forward)
    if isinstance(node.body, Byte):  # It remembers nothing, and thousands of repetitions would be slow to build.
        build = partial(next, repeat(build()))
    yield from (build() for _ in range(node.least))
    if node.most is not None:
        yield partial(_match_optional_repeats, [build() for _ in range(node.most - node.least)])
    elif isinstance(node.body, Byte):
        yield partial(
            _match_byte_run_forward if is_forward else _match_byte_run_backward, _translation_table(node.body.members)
        )
    else:
        yield partial(_match_unbounded_repeat, build(), object())


def _literal_byte(node: Node) -> bytes:
    return bytes([node.members.bit_length() - 1]) if isinstance(node, Byte) and node.members.bit_count() == 1 else b""


@lru_cache(maxsize=1_024)
def _translation_table(members: int) -> bytes:
    """Return the table that translates the bytes of a set to `1`, and all others to `0`."""
    return f"{members:0256b}"[::-1].encode()


def _match_byte_forward(table: bytes, at: int, subject: _SearchedName) -> int:
    return (at & subject.positions_matching(table)) << 1


def _match_byte_backward(table: bytes, at: int, subject: _SearchedName) -> int:
    return at >> 1 & subject.positions_matching(table)


def _match_literal(text: bytes, at: int, subject: _SearchedName) -> int:
    if at.bit_count() == 1:
        return at << len(text) if subject.text.startswith(text, at.bit_length() - 1) else 0
    if text not in subject.text:
        return 0
    for value in text:
        at = _match_byte_forward(_translation_table(1 << value), at, subject)
    return at


def _match_byte_run_forward(table: bytes, at: int, subject: _SearchedName) -> int:
    """Match `[class]*`: return the bit mask of all positions reachable from the positions in `at`.

    One integer addition does this, as its carry propagates through consecutive matching bytes.
    """
    matching = subject.positions_matching(table)
    return at | ((at & matching) + matching) ^ matching


def _match_byte_run_backward(table: bytes, at: int, subject: _SearchedName) -> int:
    runs, length = subject.positions_matching(table), 1
    while runs:
        at |= at >> length & runs
        runs &= runs >> length
        length *= 2
    return at


def _match_sequence(steps: Sequence[_Step], at: int, subject: _SearchedName) -> int:
    for step in steps:
        if not (at := step(at, subject)):
            break
    return at


def _match_optional_repeats(steps: Sequence[_Step], at: int, subject: _SearchedName) -> int:
    reached = at
    for step in steps:
        if not (at := step(at, subject)):
            break
        reached |= at
    return reached


def _match_alternatives(steps: Sequence[_Step], at: int, subject: _SearchedName) -> int:
    reached = 0
    for step in steps:
        reached |= step(at, subject)
    return reached


def _match_unbounded_repeat(body: _Step, identity: object, at: int, subject: _SearchedName) -> int:
    """Match a repeated group. Only newly reached positions are returned, to bound the cost of nested loops."""
    reached = before = subject.known.get(identity, 0)
    while at := at & ~reached:
        reached |= at
        at = body(at, subject)
    subject.known[identity] = reached
    return reached ^ before


def _look_around(body: _Step, is_negated: bool, at: int, subject: _SearchedName) -> int:
    if (found := subject.known.get(body)) is None:
        found = subject.known[body] = body(subject.everywhere, subject)
    return at & ~found if is_negated else at & found


def _find_word_boundaries(subject: _SearchedName) -> int:
    words = subject.positions_matching(_translation_table(WORD))
    return words ^ words << 1


def _at_last_line_end(at: int, subject: _SearchedName) -> int:
    end = 1 << len(subject.text)
    return at & (end | end >> 1 if subject.text.endswith(b"\n") else end)


_ANCHORS: Final[dict[str, _Step]] = {
    "start": lambda at, _: at & 1,
    "end": lambda at, subject: at & 1 << len(subject.text),
    "last_line_end": _at_last_line_end,
    "boundary": lambda at, subject: at & _find_word_boundaries(subject),
    "no_boundary": lambda at, subject: at & ~_find_word_boundaries(subject),
}
