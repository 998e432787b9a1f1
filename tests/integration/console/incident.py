"""The incident of docs/finding-jobs.md, with a real Celery worker: for its tests and for its picture."""

import asyncio
import contextlib
import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from unittest.mock import patch

from playwright.async_api import Page, expect

from sybline.service import scans
from tests.support.amqp import Amqp
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, SYBLINE
from tests.support.console_scene import fill, move_to
from tests.support.python_client import total
from tests.support.transcripts import read_blocks
from tests.support.waiting import HANG_S, wait_for

BLOCKS: Final = read_blocks(ROOT / "docs/finding-jobs.md")
MAIL_ERROR: Final = "ConnectionError: no answer for /invoices/"


class Incident:
    """A terminal with the page's application, in front of one member."""

    def __init__(self, amqp: Amqp, directory: Path) -> None:
        (directory := directory / "demo").mkdir()  # The frames of errors name it.
        self.api, self.directory = amqp.api, directory
        self._environment = {
            "PATH": f"{SYBLINE.parent}:{os.environ['PATH']}",
            "XDG_CONFIG_HOME": str(directory),
            "SYBLINE_URL": f"sybline://{ADMIN}@{amqp.api.address}",
            "SYB_PASSWORD": ADMIN_PASSWORD,
            "AMQP_URL": f"amqp://{ADMIN}:{ADMIN_PASSWORD}@127.0.0.1:{amqp.server.port}",
        }
        (directory / BLOCKS[0].title).write_text(BLOCKS[0].text)

    async def type(self, command: str) -> str:
        """Run a command that must succeed, and return what it has printed."""
        options = {"cwd": self.directory, "env": self._environment, "input": "", "timeout": HANG_S}
        ran = await asyncio.to_thread(
            subprocess.run, ["bash", "-c", command], capture_output=True, text=True, **options
        )
        assert ran.returncode == 0, (command, ran.stderr)
        return str(ran.stdout)

    async def set_the_scene(self) -> None:
        for command, _ in BLOCKS[1].commands():
            await self.type(command)

    @contextlib.contextmanager
    def running_worker(self) -> Iterator[None]:
        [command] = [shlex.split(each.text) for each in BLOCKS if each.title == "Worker"]
        with (
            (self.directory / "worker.log").open("w") as log,
            subprocess.Popen(command, cwd=self.directory, env=self._environment, stdout=log, stderr=log) as worker,
        ):
            try:
                yield
            finally:
                worker.kill()

    async def wait_for_dead_letters(self) -> None:
        await wait_for(lambda: self.api.log.machine.queue("reports-dlq"), what="the worker has prepared its queue")
        await wait_for(lambda: total(self.api, "reports-dlq") == 14, what="all jobs have failed")

    async def wait_for_invoices(self) -> None:
        log = self.directory / "worker.log"
        await wait_for(lambda: log.read_text().count("sent the invoice") == 12, what="twelve invoices are sent")


async def delete_the_flood(page: Page) -> None:
    """Follow the section "Whose backlog is it?" in the console."""
    largest = page.get_by_label("Largest tenants and jobs").locator("tbody td")
    jobs = ["crm.sync", "302", "shop.send_invoice", "12"]
    with patch.object(scans, "CALL_S", HANG_S):  # The page counts for one call, which must cover all on a busy machine.
        await move_to(page, "/queues?name=reports")
        await expect(largest).to_contain_text(["acme", "305", "globex", "7", "initech", "2", *jobs])
    await page.get_by_role("link", name="acme 305").click()
    await expect(page.get_by_text("The first 20 that match. There may be more.")).to_be_visible()
    await page.get_by_label("Search jobs").press("End")
    await page.keyboard.type(" job:crm.sync")
    await page.get_by_role("button", name="Delete matching").click()
    await expect(page.get_by_role("dialog")).to_contain_text("Matching: 300 jobs.")
    await expect(page.locator("dialog .command code")).to_have_text(
        "sybline queues purge reports --tenant acme --job crm.sync"
    )
    await page.get_by_label("Type reports").fill("reports")
    await fill(page, "Delete the jobs", "300 jobs deleted.")
    await expect(page.get_by_text("No job matches.")).to_be_visible()


async def select_the_mail_errors(page: Page) -> None:
    """Follow the section "Why did these fail?" in the console, up to the picture."""
    await page.get_by_role("link", name="Failed jobs", exact=True).click()
    await expect(page.get_by_role("row", name="reports")).to_contain_text("12 ConnectionError")
    await page.get_by_role("link", name="reports", exact=True).click()
    await page.get_by_role("link", name="ConnectionError").click()
    await expect(page.get_by_text("All that match: 12.")).to_be_visible()
