"""One filter selects the jobs of a page, of its address and of its actions, and the lists can be read."""

import re

import pytest
from playwright.async_api import Page, expect

from sybline.v1 import queues_pb2, vhosts_pb2
from tests.integration.console.console_browser import IN_ONE_BROWSER, amqp, api, context, page, port
from tests.integration.console.job_steps import fail_jobs
from tests.support.api_server import Api
from tests.support.console_scene import administer, fill, log_in, move_to
from tests.support.python_client import connect, total

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def test_clicks_add_to_the_filter_that_the_address_holds_and_the_dialog_names(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError: 1"), ("acme", "OSError: 2"), ("globex", "KeyError: 3"))
    await log_in(page)
    await move_to(page, "/queues?name=pay&q=tenant:globex")
    await page.get_by_role("link", name="Failed 3").click()
    await expect(page.get_by_text("All that match: 1.")).to_be_visible()
    await page.get_by_role("link", name="acme 2").click()
    await page.get_by_role("link", name="KeyError", exact=True).click()
    await page.reload()
    await expect(page.get_by_label("Search jobs")).to_have_value("tenant:acme cause:KeyError")
    await page.get_by_role("button", name="Retry matching").click()
    await expect(page.get_by_role("dialog")).to_contain_text("Filter: tenant:acme cause:KeyError")
    await fill(page, "Retry", "1 job retried.")
    assert total(api, "pay-dlq") == 2


async def test_values_that_the_pages_print_are_accepted_as_filters(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError: 1\n  at shop/tasks.py:12 in charge"))
    await log_in(page)
    for path in (
        "/search?q=queue:pay state:failed",
        "/queues?name=pay&q=queue:pay state:failed",
        "/queues?name=pay-dlq&q=job:charge",
        '/queues?name=pay-dlq&q=state:failed reason:"rejected by a worker"',
    ):
        await move_to(page, path)
        await expect(page.locator(".messages .preview small")).to_have_text(["KeyError: 1"])
    await move_to(page, "/queues")
    await page.get_by_label("Filter queues").fill("nothing")
    await page.reload()
    await expect(page.get_by_text("No job queue matches.")).to_be_visible()
    await expect(page.get_by_role("table")).to_have_count(0)


async def test_errors_are_the_reasons_of_failed_jobs_and_stay_legible_beside_a_long_name(page: Page, api: Api) -> None:
    error = "ConnectionError: the mail server of the bakery has not responded for 30 seconds"
    async with connect(api) as broker:
        await fail_jobs(broker, ("the-bakery-at-the-corner", error), job="billing.tasks." + "render_statement_" * 4)
    await page.set_viewport_size({"width": 1280, "height": 720})
    await log_in(page)
    await move_to(page, "/dead-letters")
    await page.get_by_role("link", name="1 ConnectionError").click()
    is_whole = "(text) => text.scrollWidth <= text.clientWidth && text.scrollHeight <= text.clientHeight"
    assert await page.locator(".preview small").evaluate(is_whole)
    await page.get_by_role("button", name="Retry all").click()
    await fill(page, "Retry", "1 job retried.")
    await expect(page.get_by_role("button", name=re.compile("Retry"))).to_have_count(0)


async def test_tables_fit_a_phone_with_their_buttons(page: Page, api: Api) -> None:
    async with connect(api) as broker, administer(api) as call:
        await broker.create_queue("pay", job_figures="always")
        tenant = {"group": "megastore-europe", "options": {"max_unacked": 1, "rate_limit": 100, "rate_burst": 20}}
        await call("Queues.ConfigureGroups", queues_pb2.ConfigureGroupsRequest(name="pay", groups=[tenant]))
        await call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="partners", limits={"max_bytes": 5 << 30}))
    await page.set_viewport_size({"width": 390, "height": 800})
    await log_in(page)
    for path, title in (("/vhosts", "Connections"), ("/queues?name=pay", "Max running")):
        await move_to(page, path)
        table = page.get_by_role("table").filter(has=page.get_by_role("columnheader", name=title))
        assert await table.evaluate("(table) => table.offsetWidth <= table.parentNode.offsetWidth"), path
