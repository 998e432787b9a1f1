"""The files of this repository."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def tracked(*patterns: str) -> list[Path]:
    listed = _git("ls-files", "--cached", "--others", "--exclude-standard", *patterns)
    return [ROOT / line for line in listed.splitlines() if (ROOT / line).exists()]


def read_earlier(commit: str, path: Path) -> list[str]:
    """Return the text that a file had in a commit. A test that has changed its folder is found by its name."""
    name, files = path.relative_to(ROOT).as_posix(), _git("ls-tree", "-r", "--name-only", commit).splitlines()
    if name in files:
        return [_git("show", f"{commit}:{name}")]
    namesakes = (each for each in files if each.startswith("tests/") and each.endswith(f"/{path.name}"))
    return [_git("show", f"{commit}:{each}") for each in namesakes] if name.startswith("tests/") else []


def _git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout
