"""A newcomer follows the manual in the order of its navigation, on one cluster, and sees the output that it shows."""

import asyncio
import os
import re
import signal
import subprocess
import sys
import textwrap
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.support.cluster import ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.transcripts import Block, is_as_shown, read_blocks
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = pytest.mark.integration

NAVIGATION: Final = re.findall(r"^ +- (?:.*: )?(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)
# The examples of the remaining pages need other programs, and have tests of their own.
PAGES: Final = {
    "index.md",
    "tutorials/worker.md",
    "flow-control.md",
    "unique-jobs.md",
    "dead-letters.md",
    "administration.md",
    "security.md",
    "permissions.md",
    "virtual-hosts.md",
    "policies.md",
    *NAVIGATION[NAVIGATION.index("queues.md") : NAVIGATION.index("clients.md")],
    "tracing.md",
    "amqp.md",
    "reference/queues.md",
}
README: Final = (ROOT / "README.md").read_text()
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


class Reader(ExitStack):
    """The terminals of "Getting started". Blocks with the title "Worker" belong to the third one."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        super().__init__()
        self._cluster, self._directory = cluster, directory
        self._environment = {
            "PATH": f"{SYBLINE.parent}:{os.environ['PATH']}",
            "PYTHONUNBUFFERED": "1",
            "XDG_CONFIG_HOME": str(directory),
            "SYB_PASSWORD": ADMIN_PASSWORD,
            "SYBLINE_URL": f"sybline://{','.join(cluster.addresses)}",
            "AMQP_URL": cluster.amqp_url(1),
        }
        self._worker: subprocess.Popen[bytes] | None = None
        self._worker_log = directory / "worker.log"
        (directory / "password").write_text("battery staple")

    async def follow(self, page: str) -> None:
        examples = ""  # Consecutive ones share their variables.
        for block in read_blocks(ROOT / "docs" / page):
            if page == "index.md" and block.text in README:  # test_readme.py runs the Celery example.
                continue
            if block.title:
                await self._follow_worker(block)
            elif block.language == "python":
                examples += block.text
            elif block.language in ("sh", "console"):
                await self._run_python(examples)
                examples = ""
                for command, shown in block.commands():
                    await self._type(command, shown)
        await self._run_python(examples)
        if killed := [number for number, each in self._cluster.members.items() if not each.is_running]:
            await self._cluster.restart(*killed)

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

        if command.startswith("sybline queues delete") and self._worker:  # The tutorial's last step.
            self._worker.send_signal(signal.SIGINT)
            assert await asyncio.to_thread(self._worker.wait, HANG_S) == 0
        if command == "kill -9 PID":
            self._cluster[await self._cluster.wait_leader()].kill()
        elif re.match(r"sybline queues (peek|list|show)", command):  # A reader is slower than the worker's last nack.
            await wait_until(prints_it, what=f"{command} prints\n{shown}", poll_s=1)
        elif not command.startswith(SETUP):
            assert await prints_it(), f"{command} should print\n{shown}"

    async def _follow_worker(self, block: Block) -> None:
        if block.language == "python":
            (self._directory / block.title).write_text(block.text)
        elif block.language == "sh":
            self._start_worker(block.text.split())
        else:
            await wait_for(lambda: block.text in self._worker_log.read_text(), what=block.text, poll_s=0.1)

    def _start_worker(self, command: list[str]) -> None:
        log = self.enter_context(self._worker_log.open("w"))
        worker = self.enter_context(subprocess.Popen(command, cwd=self._directory, env=self._environment, stdout=log))
        self.callback(worker.kill)
        self._worker = worker


@pytest.mark.timeout(900)
async def test_docs_examples_work_in_page_order_on_one_cluster(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster", amqp=True, settings=STEADY) as cluster, Reader(cluster, tmp_path) as reader:
        await cluster.start_and_wait()
        for page in sorted(PAGES, key=NAVIGATION.index):
            print(f"--- {page}")
            await reader.follow(page)
