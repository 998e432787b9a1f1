"""Browsers of the machine, driven by playwright, which brings none of its own here."""

import contextlib
from collections.abc import AsyncIterator

from playwright.async_api import Browser, BrowserContext, Page, async_playwright, expect

from tests.support.needs import browser
from tests.support.waiting import HANG_S

_FLAGS = (
    # Otherwise Chromium looks for its maker's hosts at every start.
    *("--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-sync"),
    "--disable-partial-raster",  # otherwise two pictures of the same page differ in a few points
)


@contextlib.asynccontextmanager
async def chromium(*flags: str) -> AsyncIterator[Browser]:
    """Run Chromium for the time of a block, with further command-line flags."""
    async with async_playwright() as playwright:
        opened = await playwright.chromium.launch(executable_path=browser(), args=(*_FLAGS, *flags))
        yield opened
        await opened.close()


def watch_for_faults(page: Page, address: str) -> list[str]:
    """Return a list that gets errors of scripts, refusals of the content policy and requests to other places."""
    wrong: list[str] = []
    page.on("pageerror", lambda error: wrong.append(str(error)))
    page.on("console", lambda line: wrong.append(line.text) if line.type == "error" else None)
    page.on("request", lambda request: None if request.url.startswith(address) else wrong.append(request.url))
    return wrong


async def open_page(browser: Browser, address: str) -> Page:
    """Return an empty page in a context of its own."""
    return await (await open_context(browser, address)).new_page()


async def open_context(browser: Browser, address: str) -> BrowserContext:
    """Return a context for the site at an address. Whatever it waits for may take as long as in other tests."""
    expect.set_options(timeout=HANG_S * 1000)
    context = await browser.new_context(base_url=address, reduced_motion="reduce")
    context.set_default_timeout(HANG_S * 1000)
    return context
