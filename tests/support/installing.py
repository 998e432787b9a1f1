"""Installs the peers and the image's Python, with pinned versions, by the package tools that the machine has."""

import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.support.repository import ROOT

INSTALLED = (ROOT / "build" / "peers").resolve()  # several trees can share it through a link
BUILT = ROOT / "build" / "bench"  # what depends on this tree
NATS_SERVER = "2.15.3"
RABBITMQ, ERLANG = "4.2.5", "27"
GO_PROGRAM = ROOT / "tests/bench/peers/go"
GO_MODULE = "sybline/bench/peers"
# By .proto file, with all that they import.
GO_PACKAGES = {"mq": "sybline", "streams": "sybline", "accounts": "admin", "queues": "admin", "results": "admin"}
PROTOCOL = ROOT / "proto"
INSTALL_S = 900.0
Say = Callable[[str], None]


class Missing(Exception):
    """A peer cannot be installed; the text says what is missing."""


def install_python_clients(say: Say) -> Path:
    """Install nats-py and aio-pika, make them importable, and return where they are.

    Raises:
        Missing: the installation failed.
    """
    wanted = ROOT / "requirements" / "peers.txt"
    directory = INSTALLED / "python"
    pip: list[str | Path] = [
        sys.executable,
        "-m",
        "pip",
        "install",
        "-q",
        "--disable-pip-version-check",
        "--root-user-action=ignore",
    ]
    pip += ["--require-hashes", "-t", directory, "-r", wanted]
    install("the Python clients", directory, wanted.read_text(), [pip], say)
    sys.path.append(str(directory))
    return directory


def install_nats_server(say: Say, name: str = "nats-server", *flags: str) -> Path:
    """Return the program `nats-server`. A build with flags needs a `name` of its own.

    Raises:
        Missing: Go is missing, or the installation failed.
    """
    directory = INSTALLED / name
    module = f"github.com/nats-io/nats-server/v2@v{NATS_SERVER}"
    build = ["env", f"GOBIN={directory}", find_tool("go"), "install", *flags, module]
    install(f"nats-server {NATS_SERVER}", directory, module, [build], say)
    return directory / "nats-server"


def install_rabbitmq(say: Say) -> Path:
    """Return the directory that has RabbitMQ and its Erlang.

    Raises:
        Missing: there is no tool for packages of conda-forge, or the installation failed.
    """
    directory = INSTALLED / "rabbitmq"
    _install_from_conda(f"RabbitMQ {RABBITMQ}", directory, [f"rabbitmq-server={RABBITMQ}", f"erlang={ERLANG}"], say)
    return directory


def image_python() -> str:
    """Return the version of Python in the broker's image."""
    return str(re.findall(r"^ARG BASE=python:([\d.]+)", (ROOT / "broker" / "Dockerfile").read_text(), re.MULTILINE)[0])


def install_member_python(say: Say) -> Path:
    """Return an interpreter with the Python version and the packages of the broker's image.

    Raises:
        Missing: there is no tool for packages of conda-forge, or the installation failed.
    """
    version, base, directory = image_python(), INSTALLED / "cpython", BUILT / "venv"
    _install_from_conda(f"Python {version}", base, [f"python={version}"], say)
    python = directory / "bin" / "python"
    locks = [ROOT / "requirements" / name for name in ("build.txt", "broker.txt")]
    pip: list[str | Path] = [python, "-m", "pip", "install", "-q", "--no-build-isolation"]
    install(
        "the broker's packages",
        directory,
        version + "".join(lock.read_text() for lock in locks),
        [
            [base / "bin" / "python", "-m", "venv", directory],
            *([*pip, "--require-hashes", "-r", lock] for lock in locks),
            [*pip, "--no-deps", "-e", ROOT],
        ],
        say,
    )
    return python


def _install_from_conda(what: str, directory: Path, packages: Sequence[str], say: Say) -> None:
    create: list[str | Path] = [find_tool("micromamba", "mamba", "conda"), "create", "-y", "-q", "-p", directory]
    create += ["--override-channels", "-c", "conda-forge", *packages]
    install(what, directory, " ".join(packages), [create], say)


def build_go_programs(say: Say) -> Path:
    """Return the directory of `measure` and `fleet`, the programs that use the Go clients.

    Raises:
        Missing: Go is missing, or the programs do not build.
    """
    directory = BUILT / "go"
    go = find_tool("go")
    protocol = [PROTOCOL / f"sybline/v1/{name}.proto" for name in GO_PACKAGES]
    protoc: list[str | Path] = [sys.executable, "-m", "grpc_tools.protoc", "-I", PROTOCOL, *protocol]
    for plugin in ("go", "go-grpc"):
        protoc += [f"--plugin={directory}/protoc-gen-{plugin}", f"--{plugin}_out={directory}"]
        protoc += [f"--{plugin}_opt=Msybline/v1/{name}.proto={GO_MODULE}/{each}" for name, each in GO_PACKAGES.items()]
        protoc += [f"--{plugin}_opt=module={GO_MODULE}"]
    install(
        "the Go clients",
        directory,
        "".join(path.read_text() for path in sorted([*GO_PROGRAM.glob("go.*"), *GO_PROGRAM.rglob("*.go"), *protocol])),
        [
            ["cp", "-r", GO_PROGRAM, directory],
            ["env", f"GOBIN={directory}", go, "-C", directory, "install", "tool"],
            protoc,
            [go, "-C", directory, "build", "-o", "bin/measure", "."],
            [go, "-C", directory, "build", "-o", "bin/fleet", "./fleet"],
        ],
        say,
    )
    return directory / "bin"


def find_tool(*tools: str) -> str:
    """Return the first tool that the machine has.

    Raises:
        Missing: it has none of them.
    """
    for tool in tools:
        if found := shutil.which(tool):
            return found
    raise Missing(f"needs {' or '.join(tools)}")


def install(what: str, directory: Path, version: str, commands: Sequence[Sequence[str | Path]], say: Say) -> None:
    """Run the commands unless the directory has this version already.

    Raises:
        Missing: a command failed; with the end of what it printed.
    """
    complete = directory / ".version"
    if complete.exists() and complete.read_text() == version:
        return
    say(f"installing {what} into {directory}")
    shutil.rmtree(directory, ignore_errors=True)
    directory.parent.mkdir(parents=True, exist_ok=True)
    for command in commands:
        try:
            done = subprocess.run(
                list(map(str, command)), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=INSTALL_S
            )
        except subprocess.TimeoutExpired as error:
            raise Missing(f"{what} could not be installed within {INSTALL_S:.0f} s") from error
        if done.returncode:
            reason = (done.stderr.strip() or done.stdout.strip() or "no reason given").splitlines()[-1]
            raise Missing(f"{what} could not be installed: {reason}")
    complete.write_text(version)
