"""`make pictures`: each page of the web console, and the first also in dark and on a phone, for the manual."""

import asyncio
import base64
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from playwright.async_api import Browser, Page, ViewportSize, expect

from sybline.console.history import EVERY_S, KEPT
from tests.integration.console.incident import Incident, delete_the_flood, select_the_mail_errors
from tests.support.amqp import serving_amqp
from tests.support.browsers import chromium, open_page
from tests.support.console_scene import PAGES, log_in, move_to, open_shop, serve_console, show
from tests.support.job_scene import SLOWER, fail_a_job, run_jobs
from tests.support.python_client import connect
from tests.support.repository import ROOT

FOLDER: Final = ROOT / "docs" / "pictures" / "console"
FAILED_AT: Final = datetime(2030, 1, 31, 8, 12, 38, tzinfo=UTC)
QUALITY: Final = 80
DESK, PHONE = ViewportSize(width=1280, height=800), ViewportSize(width=390, height=800)
# What moved while the page was built may be drawn a fraction of a point beside its place. So everything is drawn anew.
DRAW_ANEW: Final = """new Promise((done) => {
  const frames = (then) => requestAnimationFrame(() => requestAnimationFrame(then));
  document.body.style.display = "none";
  frames(() => { document.body.style.display = ""; frames(done); });
})"""
# The port of a client differs in every run.
FIX_ADDRESSES: Final = """document.querySelectorAll("td").forEach((cell) => {
  if (!cell.children.length) cell.textContent = cell.textContent.replace(/127.0.0.1:[0-9]+/, "10.4.1.17:50412");
})"""
LOOKS: Final = {"light": (DESK, "light"), "dark": (DESK, "dark"), "phone": (PHONE, "light")}


async def main() -> None:
    """Write all pictures."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    async with open_shop(samples=KEPT + 1) as address, chromium() as browser:  # the first sample has no rates
        page = await open_page(browser, address)
        await page.goto("/")
        await log_in(page)
        stream = (await (await page.request.get("/api/queue?name=ledger")).json())["queue"]["stream"]
        await page.clock.set_fixed_time(int(stream["first_ms"]) / 1000 + KEPT * EVERY_S)  # The shop has its own clock.
        for look, (size, colours) in LOOKS.items():
            await page.set_viewport_size(size)
            await page.emulate_media(color_scheme=colours)
            for name in PAGES if look == "light" else ("overview",):
                await show(page, name)
                await page.evaluate(FIX_ADDRESSES)
                (FOLDER / f"{name}-{look}.webp").write_bytes(await take(page))
        await _picture_the_jobs(browser)
        await _picture_a_backlog(browser)
        await _picture_a_job(browser)
        await _picture_the_incident(browser)


async def _picture_the_jobs(browser: Browser) -> None:
    async with serving_amqp(cluster_id="shop-production") as amqp, serve_console(amqp.api) as address:
        await run_jobs(amqp, minutes=62)
        page = await open_page(browser, address)
        await page.set_viewport_size(DESK | {"height": 660})
        await page.goto("/jobs")
        await log_in(page)
        await page.mouse.move(0, 0)
        await page.get_by_text("slower").wait_for()
        await page.get_by_role("link", name="Waiting 2").last.wait_for()
        (FOLDER / "jobs-light.webp").write_bytes(await take(page))


async def _picture_a_backlog(browser: Browser) -> None:
    async with serving_amqp(cluster_id="shop-production") as amqp, serve_console(amqp.api) as address:
        amqp.api.log.advance(FAILED_AT.timestamp() - amqp.api.clock.wall_ms() / 1000)
        await run_jobs(amqp, minutes=3)
        async with connect(amqp.api) as broker:
            await broker.create_queue("payments", job_figures="always", group_max_unacked=2, dead_letters=True)
            for order in range(10_500, 10_963):
                headers = {"task": SLOWER, "id": f"order-{order}"}
                await broker.publish("payments", b'[["megastore", %d], {}, {}]' % order, headers, group="megastore")
            async with broker.consume("payments", prefetch=4, client_name="billing@node-7") as worker:
                await worker.receive()
                page = await open_page(browser, address)
                await page.clock.set_fixed_time(amqp.api.clock.wall_ms() / 1000)
                await page.set_viewport_size(DESK | {"height": 720})
                await page.goto("/")
                await log_in(page)
                for name, path in (("overview", "/"), ("queue", "/queues?name=payments")):
                    await move_to(page, path)
                    await page.mouse.move(0, 0)
                    await page.get_by_text("Tenant megastore").wait_for()
                    await expect(page.locator("main")).not_to_contain_text("0+")
                    (FOLDER / f"job-{name}-light.webp").write_bytes(await take(page))


async def _picture_a_job(browser: Browser) -> None:
    async with serving_amqp(cluster_id="shop-production") as amqp, serve_console(amqp.api) as address:
        amqp.api.log.advance(FAILED_AT.timestamp() - amqp.api.clock.wall_ms() / 1000)
        job_id, page = await fail_a_job(amqp), await open_page(browser, address)
        await page.clock.set_fixed_time(amqp.api.clock.wall_ms() / 1000 + 180)
        await page.set_viewport_size(DESK | {"height": 900})
        await page.goto(f"/job?name=shop&id={job_id}")
        await log_in(page)
        await page.mouse.move(0, 0)
        await page.get_by_text("Attempt 2").wait_for()
        (FOLDER / "job-light.webp").write_bytes(await take(page))


async def _picture_the_incident(browser: Browser) -> None:
    async with serving_amqp(cluster_id="shop-production") as amqp, serve_console(amqp.api) as address:
        with TemporaryDirectory() as directory:
            incident, page = Incident(amqp, Path(directory)), await open_page(browser, address)
            await incident.set_the_scene()
            await page.set_viewport_size(DESK)
            await page.goto("/")
            await log_in(page)
            await delete_the_flood(page)
            with incident.running_worker():
                await incident.wait_for_dead_letters()
        await select_the_mail_errors(page)
        await page.evaluate(DRAW_ANEW)
        await page.mouse.move(0, 0)
        await page.evaluate("scrollTo(0, 0)")
        (FOLDER / "finding-jobs.webp").write_bytes(await _capture(page))


async def take(page: Page) -> bytes:
    """Return the visible part of a page as WebP, which playwright itself does not write, once it stands still."""
    await page.evaluate(DRAW_ANEW)
    return await _capture(page)


async def _capture(page: Page) -> bytes:
    chrome = await page.context.new_cdp_session(page)
    before = ""
    while True:
        taken = await chrome.send("Page.captureScreenshot", {"format": "webp", "quality": QUALITY})
        if taken["data"] == before:
            return base64.b64decode(before)
        before = taken["data"]


if __name__ == "__main__":
    asyncio.run(main())
