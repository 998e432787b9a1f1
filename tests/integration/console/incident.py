"""The incident of docs/failed-jobs.md, with a real Celery worker: for its tests and for its picture."""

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
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.console_scene import fill, move_to
from tests.support.python_client import total
from tests.support.waiting import HANG_S, wait_for

# The page shows the numbers of two of its lines.
APPLICATION: Final = """\
import os

from celery import Celery

import sybline.celery

app = Celery("shop", broker=os.environ["AMQP_URL"])
sybline.celery.setup(app)
app.conf.task_default_queue = "reports"


@app.task(tenant="account")
def send_invoice(account, customer):
    if not os.path.exists("mail-server-is-up"):
        raise ConnectionError(f"no answer for /invoices/2027{customer:04}")
    print(f"sent the invoice of customer {customer}")


@app.task(name="crm.sync", tenant="account")
def sync(account, customer):
    raise LookupError("no such account")


def send(task, tenant, customers):
    for each in customers:
        task.apply_async([tenant, each], task_id=f"{tenant}-{each}")
"""
SCENE: Final = (
    'send(sync, "acme", range(300)); send(send_invoice, "acme", range(300, 305)); '
    'send(send_invoice, "globex", range(7)); send(sync, "initech", range(2))'
)
MAIL_ERROR: Final = "ConnectionError: no answer for /invoices/"


class Incident:
    """A terminal with the application behind the page's examples, in front of one member."""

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
        (directory / "shop.py").write_text(APPLICATION)

    async def type(self, command: str) -> str:
        """Run a command that must succeed, and return what it has printed."""
        options = {"cwd": self.directory, "env": self._environment, "input": "", "timeout": HANG_S}
        ran = await asyncio.to_thread(
            subprocess.run, ["bash", "-c", command], capture_output=True, text=True, **options
        )
        assert ran.returncode == 0, (command, ran.stderr)
        return str(ran.stdout)

    async def set_the_scene(self) -> None:
        """One tenant floods the queue while no worker runs."""
        await self.type(shlex.join(["python", "-c", f"from shop import *; {SCENE}"]))

    @contextlib.contextmanager
    def running_worker(self) -> Iterator[None]:
        command = ["celery", "-A", "shop", "worker", "--pool", "solo"]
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
    """Find out in the console whose backlog it is, and delete that."""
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
    """Narrow the failed jobs in the console to one error, as in the picture."""
    await page.get_by_role("link", name="Failed jobs", exact=True).click()
    await expect(page.get_by_role("row", name="reports")).to_contain_text("12 ConnectionError")
    await page.get_by_role("link", name="reports", exact=True).click()
    await page.get_by_role("link", name="ConnectionError").click()
    await expect(page.get_by_text("All that match: 12.")).to_be_visible()
