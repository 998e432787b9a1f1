"""`pip install sybline` without an extra: client commands work, and the others say what to install."""

import asyncio
import sys
import tomllib
from asyncio.subprocess import PIPE
from pathlib import Path

import pytest

from sybline_operator.resource.definitions import read_crds
from tests.support.api_server import serving_api
from tests.support.certificates import Authority, server_credentials
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT
from tests.support.ports import free_port
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow

# Runs an entry point as if nothing were installed but the packages that the project needs without any extra.
PROGRAM = """
import importlib
import os
import re
import sys
import sysconfig
from importlib.machinery import PathFinder
from importlib.metadata import distribution

found = {}

def need(requirements):
    for requirement in requirements:
        name = re.match(r"[A-Za-z0-9_.-]+", requirement)[0].lower()
        if name not in found and "extra ==" not in requirement and "python_version" not in requirement:
            found[name] = distribution(name)
            need(found[name].requires or ())

need(os.environ["NEEDED"].splitlines())
installed = {str(each.locate_file(file)) for each in found.values() for file in each.files}
packages = sysconfig.get_path("purelib")  # not in `find_spec`, because it may import a module itself

class OnlyNeeded:
    def find_spec(self, name, path=None, target=None):
        spec = PathFinder.find_spec(name, path, target)
        origin = spec and spec.origin or ""
        if origin.startswith(packages) and origin not in installed:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        return spec

sys.meta_path.insert(0, OnlyNeeded())
sys.exit(importlib.import_module(sys.argv.pop(1)).main())
"""


async def run(directory: Path, *command: str) -> tuple[int | None, str, str]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    environment = {
        "NEEDED": "\n".join(project["dependencies"]),
        "SYB_PASSWORD": ADMIN_PASSWORD,
        "KUBECONFIG": str(directory / "none"),
    }
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, *command, stdout=PIPE, stderr=PIPE, env=environment, cwd=directory
    )
    out, err = await asyncio.wait_for(process.communicate(), HANG_S)
    return process.returncode, out.decode(), err.decode()


async def test_message_and_member_commands_need_no_package_extras(tmp_path: Path) -> None:
    authority = Authority()
    (tmp_path / "ca.crt").write_bytes(authority.pem)
    pair = authority.issue()
    credentials = server_credentials(pair, authority)
    async with serving_api(credentials=credentials) as api:
        access = ["--server", api.address, "--user", ADMIN, "--ca", str(tmp_path / "ca.crt")]
        assert await run(tmp_path, "sybline.__main__", "publish", "--create", "orders", "one", *access) == (
            0,
            "published: 1\n",
            "",
        )
        assert await run(tmp_path, "sybline.__main__", "consume", "orders", *access) == (0, "one\n", "")
        status, listed, told = await run(tmp_path, "sybline.__main__", "members", "list", *access)
        assert (status, told) == (0, "")
        assert "STATE" in listed


@pytest.mark.parametrize(
    "command",
    [
        "sybline.__main__ serve",
        "sybline.__main__ dev --grpc-port {} --http-port {} --peer-port {} --members 1",
        "sybline.__main__ config check",
        "sybline.__main__ healthcheck --set listen.http_port={}",
        "sybline.__main__ log verify .",
        "sybline.__main__ recover .",
        "sybline.__main__ tls init certificates",
        "sybline.__main__ completion bash",
        "sybline_operator.__main__ run",
    ],
)
async def test_command_that_needs_a_missing_package_extra_names_it(command: str, tmp_path: Path) -> None:
    (tmp_path / "IDENTITY").touch()  # as in the data directory of a member
    status, out, err = await run(tmp_path, *command.format(free_port(), free_port(), free_port()).split())
    assert (status, out, err.count("\n")) == (1, "", 1)
    extra = "operator" if "operator" in command else "terminal" if "completion" in command else "broker"
    assert f"install sybline[{extra}], not only sybline" in err


async def test_crd_command_prints_the_current_crds_without_optional_dependencies(tmp_path: Path) -> None:
    printed = await run(tmp_path, "sybline_operator.__main__", "crd")
    assert printed == (0, "---\n".join(read_crds()), ""), "run `make manifest`"
