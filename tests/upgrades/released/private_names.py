"""Finds the imports of private modules in a test, and follows those that have moved since its release."""

import ast
import re

from tests.support.repository import ROOT

PUBLIC_MODULES = re.findall(r"^\| `(sybline.*?)`", (ROOT / "docs/stability.md").read_text(), re.MULTILINE)
# Private modules and names that the tests of a release import, and where they are now.
MOVED = {
    "sybline.job_options": "sybline.jobs.options",
    "sybline.job_support": "sybline.jobs.support",
    "sybline.schedule_headers": "sybline.jobs.schedule_headers",
    "sybline.unknown_jobs": "sybline.jobs.unknown_jobs",
    **{f"sybline.{x}": f"sybline.conventions.{x}" for x in ("exchange_kinds", "identities", "user_grants")},
    # Only 0.8.0 has these. Without a stand-in for the last two, no test of their file could run.
    **{
        f"sybline.celery.{x}": f"sybline.celery.transport.{x}"
        for x in ("countdowns", "declarations", "leases", "notices", "results")
    },
    "sybline.celery.application.StartChecks": "builtins.NotImplemented",
    "sybline.celery.consuming.JobQueues": "builtins.NotImplemented",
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
    return re.sub(rf"\b({'|'.join(map(re.escape, MOVED))})\b", lambda old: MOVED[old[0]], source)
