"""Only the state machine and the readers of stored data know the state versions up to the floor."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from sybline.client.connections import floor
from sybline.state_machine import versions
from tests.support.releases import LATEST_VERSION
from tests.support.repository import ROOT, tracked

# Paths below the root. A reader of stored data that needs an old rule is added here, with the reason.
MAY_KNOW_OLD_RULES: Final = ("broker/src/sybline/state_machine/",)
OLD_RULES: Final = {
    name for name, value in vars(versions).items() if name.isupper() and type(value) is int and value <= versions.FLOOR
} - {"FLOOR"}
STATE_VERSION: Final = re.compile(r"(state_version|(machine|state)(\(\))?\.version)$")
JAVASCRIPT_COMPARISON: Final = re.compile(
    r"state_?version\b(?:\s*\?\?\s*0)?\)?\s*[<>=!]=*\s*(\w+)|(\w+)\s*[<>=!]=*\s*[\w.?]*state_?version\b", re.IGNORECASE
)


def is_old(number: object) -> bool:
    return type(number) is int and versions.FIRST <= number <= versions.FLOOR


def find_in_python(text: str) -> Iterator[tuple[int, str]]:
    """Yield the line and the text of each old rule, and of each comparison of a state version with an old number."""
    tree = ast.parse(text)
    constants = {name: int(value) for name, value in re.findall(r"^(\w+)(?:: Final)? = (\d+)\b", text, re.MULTILINE)}
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(value=ast.Name(id="versions"), attr=name) if name in OLD_RULES:
                yield node.lineno, name
            case ast.ImportFrom(module=versions.__name__):
                yield from ((node.lineno, each.name) for each in node.names if each.name in OLD_RULES)
            case ast.Compare():
                sides = {ast.unparse(each) for each in (node.left, *node.comparators)} - {"FLOOR"}
                numbers = (int(each) if each.isdecimal() else constants.get(each) for each in sides)
                if any(map(STATE_VERSION.search, sides)) and any(map(is_old, numbers)):
                    yield node.lineno, ast.unparse(node)


def find_in_javascript(text: str) -> Iterator[tuple[int, str]]:
    constants = {name: int(value) for name, value in re.findall(r"\bconst (\w+) = (\d+)\b", text)}
    for found in JAVASCRIPT_COMPARISON.finditer(text):
        other = found[1] or found[2]
        if is_old(int(other) if other.isdecimal() else constants.get(other)):
            yield text.count("\n", 0, found.start()) + 1, found[0]


FINDERS: Final = {".py": find_in_python, ".js": find_in_javascript}


def test_floor_is_the_state_version_of_the_last_release() -> None:
    assert versions.FLOOR == floor.FLOOR == LATEST_VERSION, (
        "pinning a release raises the floor, and the guards up to it go"
    )


def test_no_other_code_has_a_branch_for_a_version_up_to_the_floor() -> None:
    found = [
        f"{name}:{line}: {text}"
        for path in tracked("broker/src", "operator/src")
        if path.suffix in FINDERS and not (name := path.relative_to(ROOT).as_posix()).startswith(MAY_KNOW_OLD_RULES)
        if re.search("version", source := path.read_text(), re.IGNORECASE)
        for line, text in FINDERS[path.suffix](source)
    ]
    assert not found, "a member that serves has at least the floor's version:\n" + "\n".join(found)


@pytest.mark.parametrize(
    ("file", "text", "is_found"),
    [
        ("a.py", "machine.version >= versions.VHOSTS", True),
        ("a.py", "from sybline.state_machine.versions import FLOOR, VHOSTS", True),
        ("a.py", "self._machine().version < 4", True),
        ("a.py", "_SINCE: Final = 11\n_SINCE <= view.state_version", True),
        ("a.py", "machine.version < versions.FLOOR", False),
        ("a.py", "configuration.version > 1 and view.state_version < 1000", False),
        ("a.js", "if (cluster.stateVersion < 9) {}", True),
        ("a.js", "const SINCE = 4; SINCE <= cluster.state_version", True),
        ("a.js", "cluster.state_version < 1000", False),
    ],
)
def test_search_finds_old_guards_and_no_others(file: str, text: str, is_found: bool) -> None:
    assert any(FINDERS[Path(file).suffix](text)) == is_found
