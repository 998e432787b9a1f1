"""Topic patterns (R-8): words between dots, where `*` matches one word and `#` matches any number of words.

A word may be empty, but the empty key has no words, as in AMQP. Nothing here recurses, because a RecursionError stops
the member.
"""

from collections.abc import Iterable
from typing import Final

from sybline import limits

ONE_WORD: Final = "*"
ANY_WORDS: Final = "#"
_WILDCARDS: Final = frozenset((ONE_WORD, ANY_WORDS))


def _words(key: str) -> list[str]:
    return key.split(".") if key else []


def has_wildcards(pattern: str) -> bool:
    """Return whether a pattern matches more than itself. `a*` is an ordinary word."""
    return not _WILDCARDS.isdisjoint(_words(pattern))


def exceeded_limit(pattern: str) -> tuple[str, int] | None:
    """Return what a pattern has too many of, and the limit, or None if it is valid."""
    words = _words(pattern)
    if words.count(ANY_WORDS) > limits.TOPIC_HASHES_MAX:
        return f"'{ANY_WORDS}' wildcards", limits.TOPIC_HASHES_MAX
    if len(words) > limits.TOPIC_WORDS_MAX and has_wildcards(pattern):
        return "words", limits.TOPIC_WORDS_MAX
    return None


def literal_prefix(pattern: str) -> str:
    """Return the words of a wildcard pattern before its first wildcard, each with its dot."""
    words = _words(pattern)
    first = next(number for number, word in enumerate(words) if word in _WILDCARDS)
    return "".join(word + "." for word in words[:first])


class _Node:
    __slots__ = ("children", "pattern", "repeats")

    def __init__(self, *, repeats: bool) -> None:
        self.children: dict[str, _Node] = {}
        self.pattern: str | None = None  # The pattern that ends here.
        self.repeats = repeats  # It stands for `#`, so it may consume further words.


def _with_empty_matches(nodes: Iterable[_Node]) -> dict[_Node, None]:
    """Return the nodes, and those that follow them if `#` matches no word."""
    found: dict[_Node, None] = {}
    for first in nodes:
        node: _Node | None = first
        while node is not None and node not in found:
            found[node] = None
            node = node.children.get(ANY_WORDS)
    return found


class TopicTrie:
    """A set of patterns. A lookup follows all branches at once, so it never backtracks."""

    __slots__ = ("_patterns", "_root")

    def __init__(self) -> None:
        self._root = _Node(repeats=False)
        self._patterns = 0

    def __len__(self) -> int:
        return self._patterns

    def add(self, pattern: str) -> None:
        """Add a pattern that is not in the set."""
        node = self._root
        for word in _words(pattern):
            if word not in node.children:
                node.children[word] = _Node(repeats=word == ANY_WORDS)
            node = node.children[word]
        node.pattern = pattern
        self._patterns += 1

    def remove(self, pattern: str) -> None:
        """Remove a pattern of the set, and the nodes that only it needed."""
        words = _words(pattern)
        path = [self._root]
        for word in words:
            path.append(path[-1].children[word])
        path[-1].pattern = None
        self._patterns -= 1
        while words and path[-1].pattern is None and not path[-1].children:
            path.pop()
            del path[-1].children[words.pop()]

    def match(self, key: str) -> list[str]:
        """Return the patterns that match a routing key, each once."""
        nodes = _with_empty_matches((self._root,))
        for word in _words(key):
            reached: list[_Node] = []
            for node in nodes:
                if node.repeats:
                    reached.append(node)
                if (child := node.children.get(word)) is not None:
                    reached.append(child)
                if (child := node.children.get(ONE_WORD)) is not None:
                    reached.append(child)
            if not reached:
                return []
            nodes = _with_empty_matches(reached)
        return [node.pattern for node in nodes if node.pattern is not None]
