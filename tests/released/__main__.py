"""Runs a release's own tests of public behaviour against this program: `make test-released`.

The tests, their programs and the manual come from the release's commit, so no change can edit an expectation. Only the
support modules that build a broker from private parts are today's. Further arguments go to pytest.
"""

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.released.private_names import find_private_imports, follow_moves
from tests.support import releases
from tests.support.id_lists import read_list
from tests.support.repository import ROOT

PUBLIC = "tests/released/public.txt"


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
    for path in (ROOT / "tests/support").glob("*.py"):
        if not (old := tree / path.relative_to(ROOT)).exists() or find_private_imports(old.read_text()):
            shutil.copy(path, old)
    has_list = (tree / PUBLIC).exists()  # Releases up to 0.9.0 have none.
    kept = shutil.ignore_patterns("public.txt") if has_list else None
    shutil.copytree(Path(__file__).parent, tree / "tests/released", ignore=kept, dirs_exist_ok=True)
    return tree


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", default=releases.LATEST, choices=releases.since(8))
    arguments, others = parser.parse_known_args()
    tree = check_out(arguments.release)
    public = read_list(tree / PUBLIC)
    files = sorted(name for path in tree.glob("tests/**/test_*.py") if (name := str(path.relative_to(tree))) in public)
    command = [sys.executable, "-m", "pytest", "-p", "tests.released.selection", f"--release={arguments.release}"]
    environment = dict(os.environ)
    if environment.pop("TESTS_SHORT", "") == "1":  # With it, the release would never run its own long forms.
        command.append("--short")
    return subprocess.run([*command, *others, *files], cwd=tree, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
