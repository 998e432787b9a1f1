"""The four questions of a person on call, with a worker of dramatiq."""

import asyncio
import socket
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from playwright.async_api import expect

from sybline.clock import SystemClock
from tests.support import on_call
from tests.support.browsers import chromium, open_page
from tests.support.console_scene import log_in, move_to, serve_console
from tests.support.job_apps import serving_jobs

pytestmark = [pytest.mark.integration, pytest.mark.slow]
SOURCE = Path(__file__).parent / "programs/dramatiq_shop.py"


async def test_console_answers_the_four_questions(tmp_path: Path) -> None:
    async def has_failed(jobs: int) -> bool:
        return (await broker.queue_info("jobs.XQ")).ready == jobs

    async with (
        serving_jobs(tmp_path, "dramatiq_shop") as (app, broker, address),
        serve_console(SimpleNamespace(address=address, clock=SystemClock())) as console,
        chromium() as browser,
    ):
        await app.run("sync_stock.send('bakery', 0); sync_stock.send('florist', 500); send_invoice.send(1)")
        app.start_worker("dramatiq", "dramatiq_shop", "--processes", "1", "--threads", "3")
        await app.wait(lambda: has_failed(1), "the old failure")
        await asyncio.sleep(1.1)  # The form takes whole seconds.
        deployed = time.strftime("%Y-%m-%dT%H:%M:%S")
        await app.run("call_partner.send(); send_invoice.send(2)")
        await app.wait(lambda: has_failed(2), "the new failure")
        page = await open_page(browser, console)
        await page.goto("/")
        await log_in(page)

        assert await on_call.find_broken_line(page, "send_invoice", SOURCE) == 'return {}["address"]'
        await expect(page.get_by_role("heading", level=1)).to_have_text("send_invoice(2)")
        await expect(page.get_by_label("Attempts").locator(".state")).to_have_text(["failed", "retried"])
        assert await on_call.list_failures_since(page, "send_invoice", deployed) == ["send_invoice(2)"]
        await on_call.expect_done(page, "sync_stock", "bakery")
        worker, command = await on_call.find_hung_worker(page, "sync_stock")
        assert command.startswith("sybline jobs cancel --terminate --job-id ")
        pid = worker.removeprefix("dramatiq-").partition("@")[0]
        assert (worker, f"[PID {pid}]" in app.log) == (f"dramatiq-{pid}@{socket.gethostname()}", True)

        await page.get_by_role("link", name="Jobs", exact=True).click()
        await page.get_by_role("link", name="1 retrying").click()
        await expect(page.locator(".preview")).to_contain_text("the partner is downat programs/dramatiq_shop.py:")

        await move_to(page, "/search?q=queue:jobs state:failed")
        await page.get_by_role("link", name="Failed jobs of jobs").click()
        await expect(page.get_by_role("heading", level=1)).to_have_text("Failed jobs of jobs")
        await page.get_by_role("link", name="send_invoice", exact=True).click()
        await page.get_by_label("Largest tenants and jobs").get_by_role("link", name="KeyError").click()
        await page.get_by_role("button", name="Retry matching").click()
        await expect(page.get_by_role("dialog")).to_contain_text('Filter: job:send_invoice cause:"KeyError')
        await page.get_by_role("dialog").get_by_label("Count").fill("1")
        await page.get_by_role("dialog").get_by_role("button", name="Retry").click()
        await expect(page.get_by_role("dialog").get_by_role("status")).to_contain_text("1 job retried.")
