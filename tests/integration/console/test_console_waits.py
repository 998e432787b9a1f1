"""The console shows the member's reasons why jobs wait, for each tenant."""

import pytest
from playwright.async_api import Page, expect

from sybline import Broker
from tests.integration.console.console_browser import IN_ONE_BROWSER, amqp, api, context, page, port
from tests.support.amqp import Amqp
from tests.support.api_server import Api
from tests.support.console_scene import fill, log_in, move_to
from tests.support.python_client import connect
from tests.support.schedules import occurrence

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def send(broker: Broker, queue: str, tenant: str, jobs: int) -> None:
    for number in range(jobs):
        await broker.publish(queue, b"[[], {}, {}]", {"task": "shop.charge", "id": f"{tenant}-{number}"}, group=tenant)


async def test_each_tenant_has_its_own_reason_and_zero_raises_no_limit(page: Page, api: Api) -> None:
    slow, fast = "Tenant slow has 4 jobs, and may run only 1 at a time.", "Tenant fast has 3 jobs, and a rate limit"
    async with connect(api) as broker:
        await broker.create_queue("pay", job_figures="always", group_max_unacked=1, group_rate_limit="1/h")
        await send(broker, "pay", "slow", 4)
        await send(broker, "pay", "fast", 5)
        async with broker.consume("pay", prefetch=10) as worker:
            for _ in range(3):
                if (job := await worker.receive()).group == "fast":
                    await job.ack()
            await log_in(page)
            await expect(page.locator(".waits li > span:first-child")).to_contain_text([fast, slow])
            await move_to(page, "/job?name=pay&id=slow-3")
            await expect(page.get_by_label("Why it waits").get_by_role("listitem")).to_contain_text([slow])
            await move_to(page, "/queues?name=pay")
            await page.get_by_label("Largest tenants", exact=True).get_by_role("link", name="slow").click()
            await expect(page.get_by_label("Why jobs wait").get_by_role("listitem")).to_have_count(1)
            await expect(page.get_by_label("Why jobs wait")).to_contain_text(slow)

            await move_to(page, "/queues?name=pay&q=tenant:fast")
            await page.get_by_role("listitem").filter(has_text=fast).get_by_role("button").click()
            await page.locator("dialog [name=limit]").fill("0")
            await page.get_by_role("button", name="Change", exact=True).click()
            await expect(page.get_by_role("dialog")).to_contain_text("The limit must be above 0.")
            await fill(page, "Change", "The limit was changed.", limit="50/s")
            api.log.advance(1)
            assert (await worker.receive()).group == "fast"


async def test_worker_that_another_queue_has_filled_is_busy_and_not_missing(page: Page, amqp: Amqp) -> None:
    async with connect(amqp.api) as broker:
        channel = await amqp.channel()
        await channel.call("basic.qos", prefetch_count=1, global_=True)
        for queue in ("first", "second"):
            await broker.create_queue(queue, job_figures="always")
            await channel.call("basic.consume", queue=queue)
        await send(broker, "first", "acme", 1)
        await channel.receive()
        await send(broker, "second", "acme", 1)
    await log_in(page)
    await expect(page.get_by_text("All workers are busy.")).to_be_visible()
    await expect(page.get_by_text("No queue needs attention")).to_be_visible()


async def test_overview_counts_omitted_tenants_and_shows_every_pause(page: Page, amqp: Amqp) -> None:
    async with connect(amqp.api) as broker:
        for queue in ("idle", "pay"):
            await broker.create_queue(queue, job_figures="always")
        await broker.update_group("idle", "gone", paused=True)
        for number in range(7):
            await send(broker, "pay", f"t{number}", 2)
        channel, now_ms = await amqp.channel(), amqp.api.log.now_ms()
        await channel.call("queue.declare", queue="reports", durable=True)
        channel.publish("reports", b"", headers=occurrence(now_ms, now_ms + 600_000))
        async with broker.consume("pay", prefetch=20) as worker:
            for _ in range(7):
                await worker.receive()
            await log_in(page)
            await expect(page.get_by_text("Tenant gone is paused.")).to_be_visible()
            await expect(page.get_by_text("Pauses or limits hold back 4 more tenants.")).to_be_visible()
            named = [each.split()[1] for each in await page.get_by_text("may run only 1").all_inner_texts()]
            for number in range(7):
                await send(broker, "pay", f"t{number}", 1 if f"t{number}" in named else 5)
            await expect(page.get_by_text("may run only 1")).to_contain_text([f"{each} has 3 jobs" for each in named])
    await page.get_by_role("link", name="Schedules").click()
    await page.get_by_role("button", name="Pause").click()
    await fill(page, "Pause", "nightly is paused.")
    await page.get_by_role("link", name="Overview").click()
    await expect(page.get_by_text("Paused, in the queue reports.")).to_be_visible()
