"""Runs a release's own tests of public behaviour against this program: `make test SUITE=released`.

The tests, their programs and the manual come from the release's commit, so no change can edit an expectation. Only the
support modules that build a broker from private parts are today's. Further arguments go to pytest.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support import releases
from tests.support.id_lists import read_list
from tests.support.repository import ROOT, read_earlier
from tests.upgrades.released.exceptions import EIGHTH, NINTH, TENTH
from tests.upgrades.released.private_names import find_private_imports, follow_moves

PUBLIC = "tests/upgrades/released/public.txt"
FLAT_PUBLIC = "tests/released/public.txt"


def flatten(source: str) -> str:
    """Return a support module with the folders of tests up to 0.10.0, most of which stood directly in tests/."""
    source = source.replace("tests/frameworks/jobs", "tests/integration/jobs")
    return re.sub(r"\btests([./])(?:unit|behaviour|frameworks|interop|faults)[./]", r"tests\1", source)


def check_out(commit: str) -> Path:
    """Return a tree with the release's tests, and this program in place of its own."""
    tree = ROOT / "build" / "released-tests" / commit
    if tree.exists():
        shutil.rmtree(tree)
    for command in (("clone", "-q", "--shared", "--no-checkout", ROOT, tree), ("-C", tree, "checkout", "-q", commit)):
        subprocess.run(["git", *map(str, command)], check=True, timeout=releases.INSTALL_S)
    for name in ("broker", "operator"):
        shutil.rmtree(tree / name)
    for name in ("broker", "operator", ".venv", ".venv-tools"):
        (tree / name).symlink_to(ROOT / name)
    for path in (tree / "tests").rglob("*.py"):
        path.write_text(follow_moves(path.read_text()))
    is_flat = commit in (EIGHTH, NINTH, TENTH)
    for path in (ROOT / "tests/support").glob("*.py"):
        if not (old := tree / path.relative_to(ROOT)).exists() or find_private_imports(old.read_text()):
            old.write_text(flatten(path.read_text()) if is_flat else path.read_text())
    kept = shutil.ignore_patterns("public.txt")
    shutil.copytree(Path(__file__).parent, (tree / PUBLIC).parent, ignore=kept, dirs_exist_ok=True)
    if is_flat:  # Releases before 0.10.0 have no list, and take its.
        (tree / PUBLIC).write_text(read_earlier(TENTH, ROOT / FLAT_PUBLIC)[0])
    return tree


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", default=releases.LATEST, choices=releases.since(8))
    arguments, others = parser.parse_known_args()
    tree = check_out(arguments.release)
    public = read_list(tree / PUBLIC)
    files = sorted(name for path in tree.glob("tests/**/test_*.py") if (name := str(path.relative_to(tree))) in public)
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "tests.upgrades.released.selection",
        f"--release={arguments.release}",
    ]
    environment = dict(os.environ)
    if environment.pop("TESTS_SHORT", "") == "1":  # With it, the release would never run its own long forms.
        command.append("--short")
    return subprocess.run([*command, *others, *files], cwd=tree, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
