"""Finds the imports of private modules in a test, and follows those that have moved since its release."""

import ast
import re

from tests.support.repository import ROOT

PUBLIC_MODULES = re.findall(r"^\| `(sybline.*?)`", (ROOT / "docs/stability.md").read_text(), re.MULTILINE)
# Private modules and names that the tests of the last release import, and where they are now.
MOVED = {
    # It is gone. Without a stand-in, no test of its file could run.
    "sybline.celery.transport.worker.check_versions": "builtins.NotImplemented",
}


def find_private_imports(source: str) -> set[str]:
    """Return the private modules of the package that a file imports."""
    modules = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            modules.update(each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom):
            names = (f"{node.module}.{each.name}" for each in node.names)
            modules.update(name if _is_module(name) else str(node.module) for name in names)
    return {each for each in modules if re.match(r"sybline\.(?!v1\.)", each) and each not in PUBLIC_MODULES}


def _is_module(name: str) -> bool:
    path = ROOT / "broker/src" / name.replace(".", "/")
    return path.is_dir() or path.with_suffix(".py").exists()


def follow_moves(source: str) -> str:
    """Return a file with the current places of what it imports. Its other lines, and their numbers, stay."""

    def rewrite(statement: re.Match[str]) -> str:
        module, names = statement[1], statement[2].split(", ")
        places = [MOVED.get(f"{module}.{name}", f"{module}.{name}").rpartition(".") for name in names]
        return "; ".join(
            f"from {new} import {own} as {name}" for name, (new, _, own) in zip(names, places, strict=True)
        )

    source = re.sub(r"from (sybline[\w.]*) import (\w+(?:, \w+)*)$", rewrite, source, flags=re.MULTILINE)
    for old, new in MOVED.items():
        source = re.sub(rf"\b{re.escape(old)}\b", new, source)
    return source
