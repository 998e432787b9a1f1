"""Topic patterns, and the trie against a naive matcher (R-8)."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline.state_machine.queues.routing.topics import TopicTrie, literal_prefix

PATTERNS = st.lists(st.sampled_from(("a", "b", "", "*", "#", "a*")), max_size=5).map(".".join)
KEYS = st.lists(st.sampled_from(("a", "a", "b", "", "*", "#")), max_size=6).map(".".join)


def words(key: str) -> list[str]:
    return key.split(".") if key else []


def matches(pattern: list[str], key: list[str]) -> bool:
    if not pattern:
        return not key
    if pattern[0] == "#":
        return any(matches(pattern[1:], key[skipped:]) for skipped in range(len(key) + 1))
    return bool(key) and pattern[0] in ("*", key[0]) and matches(pattern[1:], key[1:])


@settings(max_examples=150)
@given(toggled=st.lists(PATTERNS, max_size=12), keys=st.lists(KEYS, min_size=1, max_size=8), data=st.data())
@pytest.mark.slow
def test_trie_agrees_with_a_naive_matcher_under_inserts_and_deletes(
    toggled: list[str], keys: list[str], data: st.DataObject
) -> None:
    trie, present = TopicTrie(), set[str]()
    for pattern in (*toggled, *data.draw(st.permutations(toggled))):
        (trie.remove if pattern in present else trie.add)(pattern)
        present ^= {pattern}
        for key in keys:
            assert sorted(trie.match(key)[0]) == sorted(each for each in present if matches(words(each), words(key)))
    assert (len(trie), trie._root.children) == (0, {}), "removed patterns leave no nodes"


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        ("orders.*", ["orders.created", "orders."], ["orders", "orders.created.eu"]),
        ("orders.#", ["orders", "orders.created.eu"], ["orders-eu", ""]),
        ("*.*.eu", ["orders.created.eu", "orders..eu"], ["orders.eu"]),
        ("order*", ["order*"], ["orders"]),
        ("#", ["", ".", "a.b"], []),
        ("*", ["a"], ["", "."]),
        ("#.b.#", ["b", "a.b.b.c"], ["a.c"]),
    ],
)
def test_a_pattern_matches_whole_words(pattern: str, matching: list[str], others: list[str]) -> None:
    trie = TopicTrie()
    trie.add(pattern)
    assert [key for key in (*matching, *others) if trie.match(key)[0]] == matching


def test_a_key_with_more_words_than_the_recursion_limit_is_matched() -> None:
    trie = TopicTrie()
    trie.add("#.a.#")
    assert trie.match("a." * 5_000)[0] == ["#.a.#"]


@pytest.mark.parametrize(("pattern", "prefix"), [("#", ""), ("a.b.*.c", "a.b."), ("a*.#", "a*."), (".#", ".")])
def test_the_literal_prefix_ends_before_the_first_wildcard(pattern: str, prefix: str) -> None:
    assert literal_prefix(pattern) == prefix
