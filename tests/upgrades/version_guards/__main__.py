"""Disables each version guard outside the state machine, and expects that a test fails: `make test SUITE=guards`.

Replayed logs cannot notice these guards, and a run of all tests for each would take hours. So one run records the tests
in which a guard changes a comparison's result, and only those run again without it. Arguments select other test files.
"""

import ast
import builtins
import multiprocessing
import os
import re
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path

import pytest

import sybline
import sybline_operator
from sybline.state_machine import versions
from tests.support.code_edits import PACKAGE, edited, find_places

UNNOTICED = Path(__file__).with_name("unnoticed.txt")
FOLDERS = ("tests/unit/broker", "tests/behaviour/features", "tests/unit/operator/topology")
USES_OLD_VERSION = re.compile(
    r"""\b(state_)?version ?= ?(\d|version)|["_]version",|RaiseVersion|\.version =|_version_\d"""
)
RULES = "|".join(name for name in vars(versions) if name.isupper() and name not in ("FIRST", "KNOWN"))
BOUND = re.compile(rf"(versions\.)?({RULES})|.*\.since|.*\.fields_since\[.*|\w+_SINCE|_[A-Z]+_VERSION")
TESTS_PER_GUARD_MAX = 20
TIMEOUT_S = 30  # Without its guard, a test may wait for something that never happens.


def comparisons_with_a_rule(node):
    is_ordering = isinstance(node, ast.Compare) and isinstance(node.ops[-1], ast.Lt | ast.GtE)
    if is_ordering and BOUND.fullmatch(ast.unparse(node.comparators[-1])):
        yield node


def find_guards():
    """Return the places by a name that stays when their lines move."""
    guards, seen = {}, Counter()
    for package in (sybline, sybline_operator):
        for place in find_places(comparisons_with_a_rule, Path(package.__file__).parent):
            if not place.path.is_relative_to(PACKAGE):
                name = f"{place.file} {place.function} {ast.unparse(place.node.comparators[-1])}"
                seen[name] += 1
                guards[name if seen[name] == 1 else f"{name} ({seen[name]})"] = place
    return guards


def probe(name, comparison):
    """Return an expression that lets `run_tests` choose between a comparison, and the same one with the rule at 0."""
    without = ast.Compare(comparison.left, comparison.ops, [*comparison.comparators[:-1], ast.Constant(0)])
    return ast.Call(ast.Name("probe_guard", ast.Load()), [ast.Constant(name), comparison, without], [])


def run_tests(arguments, disabled):
    """Return pytest's status and output, and for each guard the tests in which it made a difference."""
    tests = {}

    def choose(name, guarded, unguarded):
        if guarded != unguarded and (test := os.environ.get("PYTEST_CURRENT_TEST")):
            tests.setdefault(name, {})[test.rpartition(" ")[0]] = None
        return unguarded if name == disabled else guarded

    builtins.probe_guard = choose
    with redirect_stdout(StringIO()) as output:
        status = pytest.main(["-q", "-m", "not integration", "--assert=plain", "-p", "no:cacheprovider", *arguments])
    return status, output.getvalue(), tests


def run_forked(*arguments, disabled=None):
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        return pool.submit(run_tests, arguments, disabled).result()


def is_noticed(guard, tests):
    if not tests:
        return False
    chosen = sorted(tests, key=lambda test: "version" not in test)[:TESTS_PER_GUARD_MAX]
    status, output, _ = run_forked("-x", "--tb=no", f"--timeout={TIMEOUT_S}", *chosen, disabled=guard)
    assert status in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), output
    return status == pytest.ExitCode.TESTS_FAILED


def find_test_files():
    files = sorted(file for folder in FOLDERS for file in Path(folder).rglob("test_*.py"))
    return [
        str(each) for each in files if "state_machine" not in each.parts and USES_OLD_VERSION.search(each.read_text())
    ]


def main(files):
    guards, unnoticed = find_guards(), set()
    with edited({place: probe(name, place.node) for name, place in guards.items()}):
        status, output, tests = run_forked(*(files or find_test_files()))
        if status != pytest.ExitCode.OK:
            sys.exit(output)
        for name in tests if files else guards:
            if not is_noticed(name, tests.get(name)):
                unnoticed.add(name)
            print("UNNOTICED" if name in unnoticed else "noticed  ", name, flush=True)
    if not files:
        compare_with_list(unnoticed)


def compare_with_list(unnoticed):
    known = {line for line in UNNOTICED.read_text().splitlines() if not line.startswith("#")}
    for name in sorted(known - unnoticed):
        print(f"remove from {UNNOTICED.name}: {name}")
    if new := sorted(unnoticed - known):
        sys.exit("\n".join(f"no test fails without the guard {name}" for name in new))


if __name__ == "__main__":
    main(sys.argv[1:])
