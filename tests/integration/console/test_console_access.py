"""Accessibility of every console page, including keyboard use and small screens."""

import pytest
from axe_playwright_python.base import AXE_SCRIPT
from playwright.async_api import Page, expect

from tests.support.amqp import serving_amqp
from tests.support.browsers import chromium, open_page, watch_for_faults
from tests.support.console_scene import PAGES, log_in, move_to, open_shop, serve_console, show
from tests.support.job_scene import run_jobs

pytestmark = pytest.mark.integration

DESK, PHONE = {"width": 1280, "height": 800}, {"width": 360, "height": 740}


async def test_every_page_passes_axe_in_light_dark_and_mobile_views() -> None:
    async with open_shop(samples=3) as console, chromium() as browser:
        page = await open_page(browser, console)
        wrong = watch_for_faults(page, console)
        await page.goto("/")
        await page.evaluate(AXE_SCRIPT)  # It stays, and stays compiled, because no page below is loaded anew.
        await page.get_by_label("User").wait_for()
        faults = await find_faults(page, "login")
        await log_in(page)
        for name in PAGES:
            await show(page, name)
            faults += await find_faults(page, name)
            await expect(page.get_by_role("button", name="Log out")).to_be_visible()  # also on a phone
        await show(page, "queue")
        await page.get_by_role("button", name="Purge").click()
        faults += await find_faults(page, "dialog")
        await page.close()  # Its polls could time out while this process runs the jobs.
        async with serving_amqp() as amqp, serve_console(amqp.api) as other:
            await run_jobs(amqp, minutes=4)
            page = await open_page(browser, other)
            await page.goto("/jobs")
            await page.evaluate(AXE_SCRIPT)
            await log_in(page)
            await page.get_by_text("slower").wait_for()
            faults += await find_faults(page, "jobs")
            for name in ("Overview", "Queues", "Jobs", "Failed jobs", "Schedules"):
                box = await page.locator("#nav").get_by_role("link", name=name, exact=True).bounding_box()
                assert 0 <= box["x"] <= PHONE["width"] - box["width"], f"a phone's bar lacks {name}"
            for path in ("/", "/queues", "/queues?name=shop", "/queues?name=shop-dlq"):
                await move_to(page, path)
                await page.get_by_label("Jobs by state").wait_for()
                faults += await find_faults(page, f"jobs in {path}")
            await move_to(page, "/jobs")
            await page.get_by_role("link", name="Failed", exact=True).first.click()
            await page.get_by_label("Select message 1", exact=True).check()
            await page.get_by_label("Search all queues").fill("state:")
            faults += await find_faults(page, "search")
    assert not faults + wrong, "\n".join(faults + wrong)


async def find_faults(page: Page, name: str) -> list[str]:
    """Return the axe violations of a page in each view. Dark mode differs only in its colours."""
    found = []
    for look, size, rules in (("light", DESK, None), ("dark", DESK, ["color-contrast"]), ("light", PHONE, None)):
        await page.set_viewport_size(size)
        await page.emulate_media(color_scheme=look)
        if await page.evaluate("document.documentElement.scrollWidth") > size["width"]:
            found.append(f"{name}, {look}: wider than {size['width']} px")
        options = {"resultTypes": ["violations"], **({"runOnly": rules} if rules else {})}
        for fault in await page.evaluate("async (options) => (await axe.run(options)).violations", options):
            places = "; ".join(f"{node['html']}: {node['failureSummary']}" for node in fault["nodes"][:3])
            found.append(f"{name}, {look}, {size['width']} px: {fault['id']}: {places}")
    return found
