"""The matcher of permissions and policies. `make test SUITE=amqp ONLY=permissions` compares it with Erlang's."""

import hashlib
import random
import re
import sys
import tracemalloc

import pytest

from sybline import limits
from sybline.state_machine import commands, versions
from sybline.state_machine.patterns import version4
from sybline.state_machine.patterns.lower_case import to_lower_case
from sybline.state_machine.patterns.matcher import compile_pattern
from tests.support.expressions import random_expression, random_name
from tests.support.replicas import Replicas

SEED = 1


@pytest.mark.parametrize(
    ("expression", "matching", "other"),
    [  # The results are those of RabbitMQ 4.2.
        (r"^orders\.(?!dlq).*", "orders.new", "orders.dlq"),
        (r"^.*(?<!\.dlq)$", "a.dlq.b", "a.dlq"),
        ("^((?!rd).)*$", "books", "orders"),
        ("[+--]", ",", "."),
        ("[a&&b]", "&", "c"),
        ("a*+a|b", "b", "aaa"),
        ("(?i)[[:upper:]]", "a", "1"),
        ("^(?!a)?a", "a", "b"),
        ("^..$", "ü", "üü"),
        (r"^\w\W$", "ü", "aa"),
        (r"\Aa\z", "a", "a\n"),
        ("^a$", "a\n", "a\n\n"),
        ("^(ab){2,3}$", "abab", "ab"),
        (r"^\Qa.b\E+$", "a.bb", "axb"),
        ("^{user}$", "{user}", "user"),
    ],
)
def test_regexes_match_as_in_rabbitmq(expression: str, matching: str, other: str) -> None:
    assert list(filter(compile_pattern(expression).matches, (matching, other))) == [matching]


def test_random_regexes_match_as_in_pythons_re_module() -> None:
    rng = random.Random(SEED)
    for _ in range(400):
        expression, names = random_expression(rng), [random_name(rng) for _ in range(10)]
        expected = list(filter(re.compile(expression).search, names))
        assert list(filter(compile_pattern(expression).matches, names)) == expected, (SEED, expression)


@pytest.mark.parametrize(
    ("expression", "cause"),
    [
        ("((.{0,60}){0,60}){9}", "too complex"),
        ("(" * 25 + "a" + ")+" * 25, "too complex"),
        ("(" * 5_000, "nested"),
        *((each, "not supported") for each in (r"\pL", "(?x)a", "(?>a)", r"(a)\1", ".{,6}", "(ab)*+", "(*UTF8)a")),
        *((each, "malformed") for each in ("(", "a)", "*", "[a", "a\\", "[b-a]", "a{2,1}", "[:digit:]", "a**")),
    ],
    ids=lambda value: value[:20],
)
def test_malformed_unsupported_or_too_complex_regex_is_rejected_with_the_reason(expression: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        compile_pattern(expression)


@pytest.mark.parametrize("expression", ["^(a+)+b", "^(a|aa)*b", "^((aa)*b|a)*c", "^((?=(a|b)*$)a)*b", "^(a?){99}b"])
def test_matching_cost_is_bounded_by_estimated_regex_complexity_times_name_length(expression: str) -> None:
    pattern, name, events = compile_pattern(expression), "a" * limits.QUEUE_NAME_BYTES_MAX, []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        assert not pattern.matches(name)
    finally:
        sys.setprofile(None)
    assert events.count("call") <= pattern.weight * len(name) // 8


@pytest.mark.slow
def test_any_number_of_expensive_patterns_takes_bounded_memory() -> None:
    tracemalloc.start()
    try:
        patterns = [compile_pattern(f"{number}|[ab]{{16000}}") for number in range(16)]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert patterns[0].matches("0")
    assert peak < 24 * limits.MIB


@pytest.mark.parametrize(
    ("expression", "matching"),
    [  # The results are those of release 0.4.0.
        (r"^(?!amq\.|o)(?!.*s$)(a|b)", ["aa"]),
        ("^((?!a).)*$", ["Orders", "&", "ü"]),
        ("(?i)^ORD", ["Orders"]),
        ("[a&&b]|^a*+a$", ["aa"]),
        ("^.$", ["&", "ü"]),
        (r"^\w{2}\b", ["aa"]),
    ],
)
def test_legacy_regex_syntax_of_state_version_4_still_matches_the_same_names(
    expression: str, matching: list[str]
) -> None:
    names = ["amq.gen-1", "aa", "Orders", "&", "ü"]
    assert list(filter(version4.compile_pattern(expression).matches, names)) == matching


def test_policy_keeps_legacy_regex_semantics_after_an_upgrade_until_it_is_modified() -> None:
    replicas = Replicas(version=4)

    def put(priority: int) -> None:
        policy = commands.Policy("p", "^.$", '{"max-length": 1}', priority=priority)
        replicas.apply(commands.PutPolicy(replicas.root, policy))

    put(0)
    replicas.apply(commands.RaiseVersion(versions.KNOWN))
    put(0)
    replicas.declare("ü")
    assert replicas.stats("ü").size == 1
    put(1)
    replicas.declare("ö")
    assert min(replicas.stats(name).size for name in "üö") > 1


def test_legacy_regex_ignores_no_case_that_python_3_12_does_not_know() -> None:
    capital, small = "\ua7cb", "\u0264"  # They are a pair from Unicode 16 on.
    matches = version4.compile_pattern(f"(?i)Ä{capital}").matches
    assert (matches(f"ä{capital}"), matches(f"ä{small}")) == (True, False)


@pytest.mark.slow
def test_lower_case_of_every_character_and_of_a_sigma_beside_it_is_that_of_python_3_12() -> None:
    """The digest is that of `str.lower` there. If a newer Python fails, add its new characters to the table."""
    digest = hashlib.sha256()
    for code in range(sys.maxunicode + 1):
        text = "{0}\u03a3 A{0}\u03a3 A\u03a3{0} A\u03a3{0}A".format(chr(code))
        digest.update(to_lower_case(f" {text}" if code else text).encode(errors="surrogatepass"))
    assert digest.hexdigest()[:16] == "7aba7fc5fffc1248"
