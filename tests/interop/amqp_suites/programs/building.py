"""Builds the Go, Java and Node programs in build/, with the AMQP examples of docs/clients pasted into them."""

import hashlib
import re
import shutil
import subprocess
from pathlib import Path

from tests.interop.amqp_suites.brokers import BUILD
from tests.interop.amqp_suites.programs.checker import Command, ProgramError
from tests.support.cluster import ROOT

BUILD_S = 600  # includes the downloads of the first build
MARK = "// EXAMPLE"
BUILD_COMMANDS = {
    "go": ("go", "build", "-o", "bin/", "./..."),
    "java": ("mvn", "-B", "-q", "compile", "dependency:build-classpath", "-Dmdep.outputFile=classpath"),
    "node": ("npm", "install", "--no-audit", "--no-fund", "--ignore-scripts"),
}


def go(program: str) -> Command:
    return [_build("go") / "bin" / program]


def java(main_class: str, *arguments: str) -> Command:
    directory = _build("java")
    classpath = f"{directory / 'target/classes'}:{(directory / 'classpath').read_text(encoding='utf-8')}"
    quick_start = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
    return ["java", *quick_start, "-cp", classpath, main_class, *arguments]


def node(script: str) -> Command:
    return ["node", _build("node") / script]


def example(language: str) -> str:
    """Return the first block of code on a language's page."""
    page = (ROOT / f"docs/clients/{language}.md").read_text(encoding="utf-8")
    block = re.search(r"^```\w+\n(.*?)^```", page, flags=re.DOTALL | re.MULTILINE)
    assert block is not None
    return block[1]


def _build(language: str) -> Path:
    """Return the directory with a language's programs, after building them if their sources have changed."""
    sources, directory = Path(__file__).with_name(language), BUILD / "programs" / language
    files = {
        path.relative_to(sources): path.read_text(encoding="utf-8").replace(MARK, example(language))
        for path in sorted(sources.rglob("*"))
        if path.is_file()
    }
    stamp = directory / f"built-{hashlib.sha256(repr(files).encode()).hexdigest()}"
    if stamp.exists():
        return directory
    command = BUILD_COMMANDS[language]
    if shutil.which(command[0]) is None:
        raise ProgramError(f"its build needs {command[0]}, which is not in PATH")
    shutil.rmtree(directory, ignore_errors=True)
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text, encoding="utf-8")
    built = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=BUILD_S)
    if built.returncode:
        raise ProgramError(f"`{' '.join(command)}` failed in {directory}:\n{built.stdout}{built.stderr}")
    stamp.touch()
    return directory
