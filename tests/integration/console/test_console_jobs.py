"""The console of a job team: counts by state, why jobs wait, and the remedies, without a word of the broker's."""

import re

import pytest
from playwright.async_api import Page, Route, expect

from sybline.client.job_views import queues as job_queues
from tests.integration.console.console_browser import HOSTILE, IN_ONE_BROWSER, amqp, api, context, page, port
from tests.support.amqp import Amqp
from tests.support.api_server import Api
from tests.support.console_scene import fill, log_in, move_to
from tests.support.job_scene import SLOWER, run_jobs
from tests.support.python_client import connect, total

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]
BROKER_WORDS = re.compile(r"group|blocked|unacked|-dlq|dead letter|redrive", re.IGNORECASE)
LAPTOP, PHONE = {"width": 1280, "height": 720}, {"width": 390, "height": 800}


def headers(id_: str, retries: int = 0) -> dict[str, str]:
    return {"task": "shop.charge", "id": id_, "retries": str(retries)}


@pytest.mark.parametrize("size", [LAPTOP, PHONE], ids=["laptop", "phone"])
async def test_tenants_limit_is_found_and_lifted_and_its_failed_jobs_are_retried(page: Page, api: Api, size) -> None:
    async def check_page() -> None:
        assert await page.evaluate("document.documentElement.scrollWidth") <= size["width"]
        assert not BROKER_WORDS.findall((await page.locator("main").inner_text()).partition("in the broker")[0])

    await page.set_viewport_size(size)
    async with connect(api) as broker:
        await broker.create_queue("pay", job_figures="always", group_max_unacked=1, rate_limit=500, dead_letters=True)
        await broker.create_queue("one@host.celery.pidbox")
        async with broker.consume("pay", prefetch=10) as worker:
            for tenant in ("acme", "acme", "globex"):
                await broker.publish("pay", b"[[1], {}, {}]", headers("failed"), group=tenant)
                await (await worker.receive()).reject(error="KeyError: 'vat'")
            for number in range(5):
                await broker.publish("pay", b"[[2], {}, {}]", headers(f"due-{number}"), group="acme")
            for retries in (0, 1, 1):
                await broker.publish("pay", b"[[3], {}, {}]", headers("later", retries), delay="1d")
            await worker.receive()
            await log_in(page)
            counts, why = page.get_by_label("Jobs by state").get_by_role("link"), "and may run only 1 at a time."
            for name in ("Overview", "Queues", "pay"):
                await page.get_by_role("link", name=name, exact=True).first.click()
                await expect(page.get_by_role("heading", level=1)).to_have_text(re.compile(f"{name}|ready"))
                await expect(counts).to_have_text(["Waiting4", "Scheduled1", "Running1", "Retrying2", "Failed3"])
                await expect(page.get_by_text(f"Tenant acme has 5 jobs, {why}")).to_be_visible()
                await expect(page.get_by_text("pidbox")).to_be_hidden()
                await check_page()
            rows = page.locator(".messages tbody tr:visible")
            await expect(rows.first).to_be_in_viewport()
            await expect(page.get_by_label("Delivery")).to_contain_text("Rate limit500/s")
            for at, jobs in enumerate((4, 1, 1, 2)):
                await counts.nth(at).click()
                await expect(page.get_by_text(f"All that match: {jobs}.")).to_be_visible()
            await page.get_by_role("button", name="Raise the limit").click()
            await fill(page, "Change", "The limit was changed.", limit="8")
            for _ in range(4):
                await worker.receive()
            await expect(page.get_by_text(why)).to_be_hidden()

            await counts.last.click()
            await expect(page.get_by_role("heading", level=1)).to_have_text("Failed jobs of pay")
            await page.get_by_label("Largest tenants", exact=True).get_by_role("link", name="acme").click()
            await expect(rows).to_have_count(2)
            await check_page()
            await page.get_by_role("button", name="Retry matching").click()
            await expect(page.locator("dialog .command code")).to_have_text("sybline jobs retry pay --tenant acme")
            await fill(page, "Retry", "2 jobs retried.")
            assert total(api, "pay-dlq") == 1


async def test_pause_and_missing_worker_are_explained_in_the_list(page: Page, api: Api, monkeypatch) -> None:
    monkeypatch.setattr(job_queues, "_EXAMINED_MAX", 0)
    async with connect(api) as broker:
        await broker.create_queue("group", job_figures="always", paused=True)
        await broker.create_queue("celeryev.1")
        await broker.publish("group", b"[]", headers("a"), group=HOSTILE)
    await log_in(page)
    await expect(page.locator("#nav li")).to_contain_text(["Failed jobs", "Schedules", "Broker", "Exchanges"])
    await page.get_by_role("link", name="Queues", exact=True).click()
    await expect(page.get_by_role("heading", name="Queues", exact=True)).to_be_visible()
    await expect(page.get_by_role("link", name="0+ retrying")).to_be_visible()
    await page.get_by_role("button", name="Resume").click()
    await fill(page, "Resume", "group is resumed.")
    await expect(page.get_by_text("No worker takes jobs from this queue.")).to_be_visible()
    await page.get_by_text("All queues, with their rates").click()
    await expect(page.get_by_role("link", name="celeryev.1")).to_be_hidden()
    await page.get_by_role("button", name="Celery's own 1").click()
    await expect(page.get_by_role("link", name="celeryev.1")).to_be_visible()
    await page.get_by_label("Jobs by state").get_by_role("link", name="Waiting").click()
    await expect(page.get_by_text("Found in 1 of 1 queue.")).to_be_visible()


async def test_jobs_page_counts_each_name_and_does_not_warn_of_its_youth(page: Page, amqp: Amqp) -> None:
    await run_jobs(amqp, minutes=1)
    await log_in(page)
    await move_to(page, "/jobs")
    links = page.get_by_role("row", name=SLOWER).locator(".links a")
    await expect(links).to_have_text(["Waiting 2", "Running 1", "Failed"])
    await expect(page.get_by_label("Jobs by state")).to_contain_text("Waiting2")
    await expect(page.get_by_text("cover only the last")).to_be_visible()
    await expect(page.get_by_text("incomplete")).to_be_hidden()


@pytest.mark.parametrize(("minutes", "is_warned"), [(1, False), (3, True)])
async def test_members_start_is_a_warning_only_if_figures_predate_it(
    page: Page, amqp: Amqp, minutes, is_warned
) -> None:
    async def add_gap(route: Route) -> None:
        gap = {"kind": "member_started", "since_ms": str(amqp.api.clock.wall_ms()), "text": "Member 2 started."}
        await route.fulfill(json=await (await route.fetch()).json() | {"gaps": [gap]})

    await run_jobs(amqp, minutes=minutes)
    await page.route("**/ListJobFigures", add_gap)
    await log_in(page)
    await move_to(page, "/jobs")
    await expect(page.get_by_text("Member 2 started.")).to_be_visible()
    await expect(page.get_by_text("incomplete")).to_be_visible(visible=is_warned)
    await page.unroute_all(behavior="ignoreErrors")


async def test_page_of_a_job_names_the_command_that_also_finds_it_in_a_stream(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("pay")
        await broker.publish("pay", b"[[1], {}, {}]", headers("due"))
    await log_in(page)
    await move_to(page, "/job?name=pay&id=due")
    await expect(page.locator(".job-page .command code")).to_have_text("sybline queues job pay due")


async def test_cluster_without_jobs_speaks_of_messages(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("events")
        await broker.publish("events", b"hello", group="a")
    await log_in(page)
    for path, text in (("/", "1 queue needs attention"), ("/queues", "no consumer"), ("/queues?name=events", "hello")):
        await move_to(page, path)
        await expect(page.get_by_text(text).first).to_be_visible()
        await expect(page.get_by_label("Jobs by state")).to_be_hidden()
    await expect(page.get_by_role("heading", name="Largest groups and jobs")).to_be_visible()
    await expect(page.locator("#nav")).not_to_contain_text(re.compile("Broker|Failed jobs"))
