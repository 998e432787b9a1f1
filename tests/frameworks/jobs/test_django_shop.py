"""examples/django-shop, as `make shop` starts it."""

import asyncio
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from playwright.async_api import Page, expect

from sybline.v1 import queues_pb2 as pb
from tests.support import on_call
from tests.support.admin_cli import ask
from tests.support.browsers import chromium, open_page
from tests.support.cluster import ADMIN_PASSWORD, ROOT
from tests.support.console_scene import log_in
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]


async def test_shop_drops_duplicate_reports_and_its_incident_is_found_in_the_console(tmp_path: Path) -> None:
    async def has_traffic() -> bool:
        queues = (await ask(f"127.0.0.1:{ports['grpc']}", "Queues.ListQueues", pb.ListQueuesRequest())).queues
        jobs = (await ask(f"127.0.0.1:{ports['grpc']}", "Queues.ListJobFigures", pb.ListJobFiguresRequest())).jobs
        has_usual_time = any(each.job == "shop.tasks.sync_stock" and each.done for each in jobs)
        return has_usual_time and any(
            each.dead_letter_queue == "shop-dlq" and each.totals.duplicates for each in queues
        )

    (password := tmp_path / "password").write_text(ADMIN_PASSWORD)
    ports = {name: free_port() for name in ("grpc", "http", "peer", "console")}
    flags = [f"--password-file={password}", *(f"--{name}-port={port}" for name, port in ports.items())]
    with subprocess.Popen(
        [sys.executable, ROOT / "examples/django-shop/run.py", *flags], stdout=subprocess.PIPE
    ) as shop:
        try:
            assert ADMIN_PASSWORD.encode() in await asyncio.to_thread(shop.stdout.readline)
            await wait_until(has_traffic, what="a report is dropped", poll_s=1)
            _, last = [await asyncio.to_thread(shop.stdout.readline) for _ in range(2)]
            deployed = time.strftime("%Y-%m-%dT%H:%M:%S")
            await asyncio.to_thread(subprocess.run, last.decode().partition("run: ")[2], shell=True, check=True)
            await find_the_incident(f"http://127.0.0.1:{ports['console']}", deployed)
            await retry_failed_tasks((await asyncio.to_thread(shop.stdout.readline)).split()[-1].decode())
            children = subprocess.check_output(["pgrep", "-P", str(shop.pid)], text=True).split()
        finally:
            shop.terminate()
        assert await asyncio.to_thread(shop.wait, HANG_S) == 0
    assert len(children) == 3, "the broker and two workers"
    assert not [pid for pid in children if Path("/proc", pid).exists()], "they outlive their data"


async def retry_failed_tasks(url: str) -> None:
    async def has_failures() -> int:
        await page.goto(url)
        return await page.get_by_role("row").count()

    async with chromium() as browser:
        page = await open_page(browser, url)
        await page.goto(url.replace("bakery", "nobody"))
        await expect(page.get_by_text("There are none.")).to_be_visible()
        await wait_until(has_failures, what="an invoice of the bakery fails", poll_s=0.5)
        await expect(page.get_by_role("row").nth(1)).to_contain_text(re.compile(r"send_invoice\(\d+\).*Error"))
        await page.get_by_role("button", name="Retry all").click()
        await expect(page.get_by_role("status")).to_have_text(re.compile(r"Retried [1-9]\d*\.$"))


async def find_the_incident(console: str, deployed: str) -> None:
    """Follow "Which job is slow or failing?" of docs/console.md. Each job is two clicks from the overview."""
    async with chromium() as browser:
        page = await open_page(browser, console)
        await page.goto("/")
        await log_in(page)
        await page.get_by_role("link", name="Jobs", exact=True).click()
        first = page.locator("tbody tr").first
        await expect(first).to_contain_text(re.compile(r"shop\.tasks\.send_invoice.*failing"))
        await first.get_by_role("link", name="Failed").click()
        denied = re.compile(r"send_invoice\((\d+)\)PermissionError: the mail server denies /invoices/\1\.pdf")
        await expect(page.locator(".preview").first).to_have_text(denied)

        await page.get_by_role("link", name="Overview").click()
        await page.get_by_role("link", name="Jobs", exact=True).click()
        charge = page.get_by_role("row", name="shop.tasks.charge")
        await expect(charge.get_by_role("cell").nth(5)).to_have_text(re.compile(r"^(1\.[3-9]|[2-9]\.\d|\d\d\.\d) s"))
        await charge.get_by_role("link", name="Running").click()

        async def find_running() -> list[str]:
            """A search sees one moment, in which all workers may have other tasks."""
            await page.get_by_text(re.compile("All that match|No (message|job) matches")).first.wait_for()
            if not (calls := await page.locator("button.body").all_text_contents()):
                await page.get_by_label("Search messages").press("Enter")
            return calls

        calls = await wait_until(find_running, what="a charge runs", poll_s=0.5)
        assert re.search(r"charge\('\w+', \d+\)", calls[0])
        await answer_the_four_questions(page, deployed)


async def answer_the_four_questions(page: Page, deployed: str) -> None:
    line = await on_call.find_broken_line(page, "send_invoice", ROOT / "examples/django-shop/shop/tasks.py")
    assert line.startswith("raise PermissionError")
    assert await on_call.list_failures_since(page, "send_invoice", deployed)
    assert not await on_call.list_failures_since(page, "send_invoice", "2999-01-01T00:00:00")
    await on_call.expect_done(page, "charge", "megastore")
    worker, command = await on_call.find_hung_worker(page, "sync_stock")
    assert re.fullmatch(r"(one|two)@.+", worker)
    assert command == f"sybline jobs cancel --terminate --job-id {page.url.rpartition('id=')[2]}"
    await page.get_by_role("link", name="Schedules").click()
    await expect(page.get_by_role("row", name="unpaid-orders")).to_be_visible()
