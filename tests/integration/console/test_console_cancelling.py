"""A job's page cancels and stops it, and then says who did."""

import pytest
from playwright.async_api import Page, expect

from tests.integration.console.console_browser import IN_ONE_BROWSER, amqp, api, context, page, port
from tests.support.api_server import Api
from tests.support.console_scene import log_in, move_to
from tests.support.python_client import connect

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def test_stop_button_says_why_a_job_runs_on_and_the_page_names_the_user(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("pay", job_figures="always")
        await broker.publish("pay", b"[[], {}, {}]", {"task": "shop.charge", "id": "a"})
        async with broker.consume("pay") as worker:
            await worker.receive()
            await log_in(page)
            await move_to(page, "/job?name=pay&id=a")
            await expect(page.get_by_role("button", name="Cancel job")).to_be_visible()
            await page.get_by_role("button", name="Stop job").click()
            await page.locator("dialog").get_by_role("button", name="Stop job").click()
            await expect(page.get_by_text("Job a may run on: only the asyncio client")).to_be_visible()
            await expect(page.get_by_label("Result")).to_have_text("cancelled by sybline")
