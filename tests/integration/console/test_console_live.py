"""No page of the console shows an old state as the present, and no update moves what the pointer rests on."""

import pytest
from playwright.async_api import Page, expect

from sybline.v1 import accounts_pb2, vhosts_pb2
from tests.integration.console.console_browser import IN_ONE_BROWSER, amqp, api, context, page, port
from tests.integration.console.job_steps import CALL, create_job_queue, fail_jobs, fail_next
from tests.support.api_server import Api
from tests.support.console_scene import administer, fill, log_in, move_to
from tests.support.python_client import connect

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def flush_history(api: Api) -> None:
    await api.server.services.gate.multiplexer.jobs.recorder.flush()


async def test_counts_change_under_the_pointer_while_rows_keep_their_places(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError"))
        await log_in(page)
        await move_to(page, "/dead-letters")
        row, names = page.get_by_role("row", name="pay"), page.locator("td.name a")
        await row.get_by_role("button").hover()
        await create_job_queue(broker, "mail")
        for queue in ("mail", "mail", "mail", "pay"):
            await broker.publish(queue, CALL, {"task": "shop.charge"})
            await fail_next(broker, "KeyError", queue)
        await expect(row).to_contain_text("2 KeyError")
        await expect(names).to_have_text(["pay", "mail"])
        await page.mouse.move(0, 0)
        await expect(names).to_have_text(["mail", "pay"])


async def test_link_under_the_pointer_stays_there_when_a_notice_above_it_goes(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await create_job_queue(broker)
        await broker.publish("pay", CALL, {"task": "shop.charge"}, group="acme")
        await log_in(page)
        await move_to(page, "/queues?name=pay")
        notice, chip = page.get_by_label("Why jobs wait").locator("li"), page.get_by_role("link", name="acme 1")
        await notice.wait_for()
        await chip.hover()
        before = await chip.bounding_box()
        async with broker.consume("pay") as worker:
            await worker.receive()
            await expect(notice).to_have_count(0)
            assert await chip.bounding_box() == pytest.approx(before, abs=1)


async def test_rows_and_chips_follow_a_backlog_or_say_how_old_they_are(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await create_job_queue(broker)
        await broker.publish("pay", CALL, {"task": "shop.charge"}, group="acme")
        await log_in(page)
        await move_to(page, "/queues?name=pay")
        chip, box = page.get_by_role("link", name="acme 1"), page.get_by_label("Select message 1")
        await chip.wait_for()
        await box.check()
        async with broker.consume("pay") as worker:
            await (await worker.receive()).ack()
    await expect(page.get_by_text("The queue has changed since.")).to_contain_text("As of")
    await expect(chip).to_be_hidden()
    await box.uncheck()
    await page.mouse.move(0, 0)
    await expect(page.get_by_text("The queue is empty.")).to_be_visible()


async def test_deleted_queues_page_says_only_that_and_its_failed_jobs_stay_jobs(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError"))
        await log_in(page)
        await move_to(page, "/queues?name=pay")
        await page.get_by_role("button", name="Purge").wait_for()
        await broker.delete_queue("pay")
        await expect(page.get_by_role("heading")).to_have_text(["Queue pay does not exist"])
        await expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)
    await move_to(page, "/dead-letters")
    await expect(page.get_by_role("row", name="pay-dlq").get_by_role("button")).to_have_text("Retry")
    await expect(page.get_by_role("heading", level=1)).to_have_text("Failed jobs")
    await page.get_by_role("link", name="pay-dlq").click()
    await expect(page.get_by_role("button", name="Retry all")).to_be_visible()


async def test_job_that_has_just_finished_is_not_called_missing(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("pay")
        await broker.publish("pay", CALL, {"task": "shop.charge", "id": "later"}, delay="1d")
        await log_in(page)
        await move_to(page, "/job?name=pay&id=later")
        await page.get_by_role("button", name="Run now").click()
        await fill(page, "Run now", "1 job made due.")
        async with broker.consume("pay") as worker:
            await (await worker.receive()).ack()
    await expect(page.get_by_text("it has finished, or was deleted")).to_be_visible()
    await expect(page.get_by_role("heading", level=1)).to_have_text("charge(1)")


async def test_attempts_are_counted_on_after_a_retry(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError"))
        await broker.redrive_jobs("pay-dlq", job_id="job-0")
        api.log.advance(1)
        await fail_next(broker, "KeyError")
    await flush_history(api)
    await log_in(page)
    await move_to(page, "/job?name=pay&id=job-0")
    await expect(page.get_by_label("Attempts").locator("td b")).to_have_text(["Attempt 2", "Attempt 1"])
    await expect(page.locator(".whole > .pairs")).to_contain_text("Failed attempts2")
    await move_to(page, "/queues?name=pay-dlq")
    await expect(page.locator(".messages tbody tr").first.locator("td").last).to_have_text("2")


async def test_user_of_a_deleted_virtual_host_is_told_so(page: Page, api: Api) -> None:
    await api.add_user("ann")
    async with administer(api) as call:
        await call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="shop"))
        await call("Accounts.AssignRole", accounts_pb2.AssignRoleRequest(username="ann", role="ROOT"), vhost="shop")
        await log_in(page, "ann", "ann")
        await move_to(page, "/?vhost=shop")
        await page.get_by_text("There are no queues yet").wait_for()
        await call("Vhosts.DeleteVhost", vhosts_pb2.DeleteVhostRequest(name="shop"))
    await expect(page.get_by_role("heading", level=1)).to_have_text("No virtual host shop")


async def test_page_whose_polls_fail_says_how_old_it_is_and_calls_no_member_safe(page: Page) -> None:
    await log_in(page)
    await move_to(page, "/members")
    await page.locator("article").first.wait_for()
    await page.route("**/api/members", lambda route: route.fulfill(status=504))
    await expect(page.get_by_role("alert")).to_contain_text("This page shows the state of")
    await expect(page.locator("article")).to_have_count(0)
