"""A newcomer follows the manual in the order of its navigation, on one cluster, and sees the output that it shows."""

import asyncio
import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Final

import pytest

from tests.support.cluster import ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.transcripts import is_as_shown, read_blocks
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.integration

NAVIGATION: Final = re.findall(r"^ +- (?:.*: )?(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)
# The examples of the remaining pages need other programs, and have tests of their own.
PAGES: Final = {
    "administration.md",
    "security.md",
    "permissions.md",
    "virtual-hosts.md",
    "policies.md",
    *NAVIGATION[NAVIGATION.index("messaging.md") : NAVIGATION.index("clients.md")],
    "tracing.md",
    "amqp.md",
    "reference/queues.md",
}
SETUP: Final = ("make ", "export ", "sybline login")  # `Reader` stands in for these.
# What a command asks a person at a terminal.
ANSWERS: Final = {
    r"users (create|set-password)": "--new-password-file password",
    r"queues purge|users disable": "--yes",
}
PROGRAM: Final = """\
import asyncio

async def main():
    import sybline
    async with sybline.connect() as broker:
{examples}
asyncio.run(main())
"""


class Reader:
    """The second terminal of "Getting started"."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster, self._directory = cluster, directory
        self._environment = {
            "PATH": f"{SYBLINE.parent}:{os.environ['PATH']}",
            "PYTHONUNBUFFERED": "1",
            "XDG_CONFIG_HOME": str(directory),
            "SYB_PASSWORD": ADMIN_PASSWORD,
            "SYBLINE_URL": f"sybline://{','.join(cluster.addresses)}",
            "AMQP_URL": cluster.amqp_url(1),
        }
        (directory / "password").write_text("battery staple")

    async def follow(self, page: str) -> None:
        examples = ""  # Consecutive ones share their variables.
        for block in read_blocks(ROOT / "docs" / page):
            if block.language == "python":
                examples += block.text
            elif block.language in ("sh", "console"):
                await self._run_python(examples)
                examples = ""
                for command, shown in block.commands():
                    await self._type(command, shown)
        await self._run_python(examples)

    async def _run(self, *command: str) -> subprocess.CompletedProcess[str]:
        options = {"cwd": self._directory, "env": self._environment, "input": "", "timeout": HANG_S}
        ran = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, **options)
        print(f"$ {command[-1]}\n{ran.stdout}{ran.stderr}")
        return ran

    async def _run_python(self, examples: str) -> None:
        if not examples:
            return
        program = PROGRAM.format(examples=textwrap.indent(examples, " " * 8)) if "await " in examples else examples
        ran = await self._run(sys.executable, "-c", program.replace("localhost:2221", self._cluster.addresses[0]))
        assert (ran.returncode, ran.stdout.splitlines()) == (0, re.findall(r"print\(.*\)  # (.*)", examples))

    async def _type(self, command: str, shown: str) -> None:
        for asking, answer in ANSWERS.items():
            command = re.sub(asking, rf"\g<0> {answer}", command)

        async def prints_it() -> bool:
            ran = await self._run("bash", "-c", command)
            is_error_shown = shown.startswith(("sybline: ", "no: "))
            return bool(ran.returncode) == is_error_shown and is_as_shown(ran.stdout + ran.stderr, shown)

        if re.match(r"sybline queues (peek|list|show)", command):  # A reader is slower than the last nack.
            await wait_until(prints_it, what=f"{command} prints\n{shown}", poll_s=1)
        elif not command.startswith(SETUP):
            assert await prints_it(), f"{command} should print\n{shown}"


@pytest.mark.timeout(900)
async def test_docs_examples_work_in_page_order_on_one_cluster(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster", amqp=True, settings=STEADY) as cluster:
        await cluster.start_and_wait()
        reader = Reader(cluster, tmp_path)
        for page in sorted(PAGES, key=NAVIGATION.index):
            print(f"--- {page}")
            await reader.follow(page)
