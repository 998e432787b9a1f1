"""Runs the last release's own tests of public behaviour against this program: `make test SUITE=released`.

The tests, their programs and the manual come from the release's commit, so no change can edit an expectation. Only the
support modules that build a broker from private parts are today's. Further arguments go to pytest.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support import releases
from tests.support.id_lists import read_list
from tests.support.repository import ROOT
from tests.upgrades.released.exceptions import FILES, RENAMED, WARNINGS
from tests.upgrades.released.private_names import find_private_imports, follow_moves

PUBLIC = "tests/upgrades/released/public.txt"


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
    for name in FILES:
        (tree / "tests" / name).unlink()
    for path in (tree / "tests").rglob("*.py"):
        source = follow_moves(path.read_text())
        for old_name, new_name in RENAMED.items():
            source = re.sub(old_name, new_name, source)
        path.write_text(source)
    for path in (ROOT / "tests/support").glob("*.py"):
        if not (old := tree / path.relative_to(ROOT)).exists() or find_private_imports(old.read_text()):
            old.write_text(path.read_text())
    kept = shutil.ignore_patterns("public.txt")
    shutil.copytree(Path(__file__).parent, (tree / PUBLIC).parent, ignore=kept, dirs_exist_ok=True)
    return tree


def main() -> int:
    tree = check_out(releases.LATEST)
    public = read_list(tree / PUBLIC)
    files = sorted(name for path in tree.glob("tests/**/test_*.py") if (name := str(path.relative_to(tree))) in public)
    command = [sys.executable, "-m", "pytest", "-p", "tests.upgrades.released.selection"]
    command += [f"-Wignore:{each}" for each in WARNINGS]
    environment = dict(os.environ)
    if environment.pop("TESTS_SHORT", "") == "1":  # With it, the release would never run its own long forms.
        command.append("--short")
    return subprocess.run([*command, *sys.argv[1:], *files], cwd=tree, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
