"""Four questions of a person on call. Each starts on the overview, and takes at most three clicks."""

import re
from pathlib import Path
from typing import Any

from playwright.async_api import Page, expect

from tests.support.console_scene import move_to
from tests.support.waiting import wait_until


async def _follow(page: Page, job: str, link: str, shown: str) -> None:
    """Click Jobs, and a link in a job's row once that shows a text."""
    await move_to(page, "/")
    await page.get_by_role("link", name="Jobs", exact=True).click()
    await page.get_by_role("row", name=job).filter(has_text=shown).get_by_role("link", name=link).click()


async def find_broken_line(page: Page, job: str, source: Path) -> str:
    """Return the line of `source` that the page of the job's last failure names."""
    await _follow(page, job, "Failed", "failing")
    await page.locator(".messages").get_by_role("link", name=job).first.click()
    await expect(page.locator(".whole .state")).to_have_text("failed")
    await page.reload()  # The link alone is enough.
    await expect(page.get_by_label("Attempts").locator(".state").first).to_have_text("failed")
    await expect(page.get_by_text("Routing key")).to_be_hidden()
    frames = await page.locator(".part pre").inner_text()
    found = re.match(rf"at {source.parent.name}/{source.name}:(\d+) in ", frames)
    assert found, frames
    return _read_line(source, int(found[1]))


def _read_line(source: Path, number: int) -> str:
    return source.read_text().splitlines()[number - 1].strip()


async def find_hung_worker(page: Page, job: str) -> tuple[str, str]:
    """Return the worker of a job that runs long, and the command that stops it."""
    await _follow(page, job, "running long", "running long")
    await page.locator(".messages").get_by_role("link", name=job).click()
    part = page.locator(".whole .part", has_text="Where it runs")
    return await part.locator("dd").first.inner_text(), await part.locator("code").inner_text()


async def list_failures_since(page: Page, job: str, local_time: str) -> list[str]:
    """Return the first page of the calls that have failed since a time such as 2030-01-31T08:00:05."""
    await _follow(page, job, "Failed", "failing")
    await page.get_by_label("Since", exact=True).fill(local_time.removesuffix(":00"))
    before = await page.get_by_role("status").element_handle()
    await page.get_by_role("button", name="Apply").click()
    await before.wait_for_element_state("hidden")
    await _wait_for_search(page)
    return await page.locator("button.body").all_text_contents()


async def _wait_for_search(page: Page) -> None:
    await expect(page.get_by_role("status")).to_have_text(re.compile(r"^(Found|No message|No job)(?!.*Still)"))


async def expect_done(page: Page, job: str, tenant: str) -> None:
    """Find a finished job of a tenant, and open its page."""
    done = page.locator(".runs tr", has_text="done")

    async def search() -> Any:  # A run is recorded a moment after its end.
        await move_to(page, "/")
        await page.get_by_label("Search all queues").fill(f"tenant:{tenant} task:{job}")
        await page.keyboard.press("Enter")
        await _wait_for_search(page)
        return await done.count()

    await wait_until(search, what="the run is in the history", poll_s=1)
    await done.first.get_by_role("link").click()
    await expect(page.locator(".whole dd")).to_contain_text(["done", tenant])
