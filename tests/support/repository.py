"""The files of this repository."""

import subprocess
from pathlib import Path, PurePosixPath

ROOT = Path(__file__).resolve().parents[2]


def tracked(*patterns: str) -> list[Path]:
    listed = _git("ls-files", "--cached", "--others", "--exclude-standard", *patterns)
    return [ROOT / line for line in listed.splitlines() if (ROOT / line).exists()]


def read_earlier(commit: str, path: Path) -> list[str]:
    """Return the text that a file had in a commit. One that has moved within its package is found by its name."""
    name, files = path.relative_to(ROOT).as_posix(), _git("ls-tree", "-r", "--name-only", commit).splitlines()
    if name in files:
        return [_git("show", f"{commit}:{name}")]
    package = "tests/" if name.startswith("tests/") else f"{PurePosixPath(name).parent.parent}/"
    namesakes = (each for each in files if each.startswith(package) and each.endswith(f"/{path.name}"))
    return [_git("show", f"{commit}:{each}") for each in namesakes]


def _git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout
