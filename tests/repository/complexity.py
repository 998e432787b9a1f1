"""The part of `make check` that holds new functions to a McCabe complexity of 10.

Only those of release 0.7.0 are exempt, in a file and class of the same name. So no exemption can be added.
"""

import ast
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.support.repository import ROOT, read_earlier

EXEMPT_IN = "47d3482f"
_RUFF = (sys.executable, "-m", "ruff", "check", "--select=C901", "--ignore-noqa", "--exit-zero", "--output-format=json")


def _run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout


def _definitions(node: ast.AST, scope: str = "") -> Iterator[tuple[int, str]]:
    """Yield the line and the qualified name of each function and class."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        scope += f".{node.name}"
        yield node.lineno, scope
    for child in ast.iter_child_nodes(node):
        yield from _definitions(child, scope)


def main() -> str | None:
    """Return the errors, if any."""
    try:
        _run("git", "cat-file", "-e", EXEMPT_IN)
    except subprocess.CalledProcessError:
        return f"the complexity check needs the commit {EXEMPT_IN}: run `git fetch --unshallow`"
    errors = []
    for found in json.loads(_run(*_RUFF)):
        path, line = Path(found["filename"]).relative_to(ROOT).as_posix(), found["location"]["row"]
        name = dict(_definitions(ast.parse((ROOT / path).read_bytes())))[line]
        if not any(name in dict(_definitions(ast.parse(old))).values() for old in read_earlier(EXEMPT_IN, ROOT / path)):
            errors.append(f"{path}:{line}: {found['message']}; split it")
    return "\n".join(errors) or None


if __name__ == "__main__":
    sys.exit(main())
