"""Runs the manual's Python programs unmodified against a cluster."""

import asyncio
import os
import re
import sys
from asyncio.subprocess import PIPE, STDOUT
from pathlib import Path

import pytest

from sybline.v1 import mq_pb2
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.repository import ROOT
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration


async def run(directory: Path, *arguments: str, password: str = ADMIN_PASSWORD) -> str:
    """Run Python in a directory, assert success, and return the output."""
    environment = {"PATH": os.environ["PATH"], "SYB_PASSWORD": password}
    process = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, cwd=directory, env=environment, stdout=PIPE, stderr=STDOUT
    )
    printed, _ = await asyncio.wait_for(process.communicate(), HANG_S)
    assert process.returncode == 0, printed.decode()
    return printed.decode()


def programs(page: str) -> list[str]:
    """Return the programs of a page that use the package."""
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(encoding="utf-8"), flags=re.DOTALL)
    return [block for block in blocks if "sybline.connect(" in block]


async def test_python_example_of_the_first_messages_delivers_a_message(cluster: Cluster, tmp_path: Path) -> None:
    [program] = programs("docs/messaging.md")
    program = program.replace("localhost:2221", cluster.addresses[0]).replace('"orders"', '"first"')
    (tmp_path / "client.py").write_text(program)
    assert await run(tmp_path, "client.py") == "b'hello'\n"


async def test_documented_generated_client_works(cluster: Cluster, tmp_path: Path) -> None:
    page = (ROOT / "docs/clients/calls.md").read_text(encoding="utf-8")
    generate = re.search(r"^python (-m grpc_tools.*)$", page, flags=re.MULTILINE)
    client = re.search(r"```python\n(import os\nimport uuid\n.*?)```", page, flags=re.DOTALL)
    assert generate is not None
    assert client is not None
    await run(tmp_path, *generate[1].replace("proto/", f"{ROOT}/proto/").split())
    program = client[1].replace("localhost:2221", cluster.addresses[0]).replace('"sybline"', f'"{ADMIN}"')
    (tmp_path / "client.py").write_text(program)
    assert await run(tmp_path, "client.py") == "b'hello'\n"


async def test_documented_role_allows_the_documented_operations(cluster: Cluster) -> None:
    page = (ROOT / "docs/reference/permissions.md").read_text(encoding="utf-8")
    role = re.search(r"```json\n(.*?)```", page, flags=re.DOTALL)
    assert role is not None
    async with Client(cluster.addresses[0]) as admin:
        await admin.login()
        queue = mq_pb2.QueueInfo(routingKey="parcels", name="parcels", size=10, retryLimit=3)
        await admin.call("CreateQueue", queue)
        await admin.call("CreateRole", mq_pb2.CreateRoleRequest(role=role[1].replace("orders", "parcels")))
        await admin.call("CreateUser", mq_pb2.UserCreds(username="shop", password="a long one"))
        await admin.call("AssignRole", mq_pb2.AssignRoleRequest(role="shop", username="shop"))
    options = ("--user", "shop", "--server", cluster.addresses[0])
    for command, printed in (
        (("publish", *options, "parcels", "one", "two"), "published: 2\n"),
        (("consume", *options, "parcels"), "one\ntwo\n"),
        (("consume", *options, "parcels"), ""),
    ):
        assert await run(ROOT, "-m", "sybline", *command, password="a long one") == printed
