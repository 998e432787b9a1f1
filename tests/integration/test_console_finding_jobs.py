"""docs/finding-jobs.md with a real Celery worker, in the console and on the command line; and the console's search."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.async_api import Page, expect

from sybline.service import scans
from tests.integration.console_browser import HOSTILE, IN_ONE_BROWSER, amqp, api, context, page, port
from tests.integration.incident import BLOCKS, MAIL_ERROR, Incident, delete_the_flood, select_the_mail_errors
from tests.support.amqp import Amqp
from tests.support.api_server import Api
from tests.support.console_scene import fill, log_in, move_to
from tests.support.python_client import connect, total
from tests.support.transcripts import is_as_shown

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def test_incident_is_resolved_in_the_console(page: Page, amqp: Amqp, tmp_path: Path) -> None:
    incident = Incident(amqp, tmp_path)
    await incident.set_the_scene()
    await log_in(page)
    await delete_the_flood(page)
    await page.get_by_label("Search messages").fill("globex-6")
    await page.keyboard.press("Enter")
    cells = page.locator(".messages tbody tr:visible td")
    await expect(cells).to_contain_text(["1", "shop.send_invoiceglobex-6", "globex", '[["globex", 6]', "blocked"])
    with incident.running_worker():
        await incident.wait_for_dead_letters()
        await select_the_mail_errors(page)
        await expect(page.locator(".messages .preview small")).to_have_text([MAIL_ERROR] * 12)
        (tmp_path / "mail-server-is-up").touch()
        await page.get_by_role("button", name="Redrive matching").click()
        await expect(page.get_by_role("dialog")).to_contain_text("Matching in reports-dlq: 12 messages.")
        await fill(page, "Redrive", "12 messages moved.")
        await incident.wait_for_invoices()
    assert total(amqp.api, "reports-dlq") == 2


async def test_commands_of_the_incident_print_what_the_page_shows(amqp: Amqp, tmp_path: Path) -> None:
    incident = Incident(amqp, tmp_path)
    with ExitStack() as stack:
        for block in BLOCKS[1:]:
            if block.title:
                stack.enter_context(incident.running_worker())
                await incident.wait_for_dead_letters()
                continue
            for command, shown in block.commands():
                assert is_as_shown(printed := await incident.type(command), shown), (command, printed)
        await incident.wait_for_invoices()


async def test_partial_counts_say_so_and_users_texts_stay_text(
    page: Page, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scans, "SLICE_MESSAGES", 2)
    monkeypatch.setattr(scans, "CALL_S", 0.0)
    async with connect(api) as broker:
        await broker.create_queue("q", dead_letters=True)
        await broker.publish_many("q", [b"job"] * 4, headers={"task": "plain"})
        await broker.publish("q", b"job", headers={"task": HOSTILE, "id": HOSTILE}, group=f'"{HOSTILE}')
        async with broker.consume("q") as consumer:
            for error in (None, None, None, None, HOSTILE):
                await (await consumer.receive()).reject(error=error)
    await log_in(page)
    await move_to(page, "/queues?name=q-dlq")
    await expect(page.get_by_text("These counts cover only the first 2 of 5 messages.")).to_be_visible()
    await page.get_by_role("button", name="Count all").click()
    await expect(page.get_by_text("cover only")).to_be_hidden()
    for link in await page.get_by_role("link", name=HOSTILE).all():
        await link.click()
        await expect(
            page.locator(".messages :is(.job > *, td.group, .preview small)").filter(has_text=HOSTILE)
        ).to_have_count(4)
        await expect(page.get_by_text("All that match: 1.")).to_be_visible()
    assert await page.get_by_role("link", name=HOSTILE).count() == 3
    await page.get_by_label("Search messages").fill("state:running")
    await page.keyboard.press("Enter")
    await expect(page.get_by_text("There is no state running.")).to_be_visible()
    await expect(page.get_by_role("button", name="Delete matching")).to_be_hidden()


async def test_actions_use_the_typed_search_and_stop_at_the_confirmed_number(page: Page, api: Api) -> None:
    async with connect(api) as broker, api.client() as worker:
        await broker.create_queue("q", dead_letters=True)
        await broker.publish_many("q", [b"job one", b"job two"] * 3, ttl=1)
        api.log.advance(2)
        held = [id_ for id_, _ in await worker.fetch("q-dlq", 2)]
        await log_in(page)
        await move_to(page, "/queues?name=q-dlq&q=job")
        more = "1 more match now, beyond those that you confirmed."
        for id_, text, action in zip(held, ("one", "two"), ("Redrive", "Delete"), strict=True):
            await expect(page.get_by_role("button", name=f"{action} matching")).to_be_visible()
            await page.get_by_label("Search messages").fill(text)
            await page.get_by_role("button", name=f"{action} matching").click()
            await expect(page.get_by_role("dialog")).to_contain_text(f"--contains {text}")
            await worker.nack("q-dlq", id_)
            if action == "Redrive":
                await fill(page, "Redrive", f"2 messages moved. {more}")
        await page.get_by_label("Type q-dlq").fill("q-dlq")
        await fill(page, "Delete the messages", f"2 messages deleted. {more}")
        await page.get_by_label("Search messages").fill("job:a job:b")
        await page.get_by_role("button", name="Delete matching").click()
        await expect(page.get_by_text("The search has two conditions on job.")).to_be_visible()
        await move_to(page, "/queues?name=q")
        await page.get_by_role("button", name="Purge").click()
        await page.get_by_label("Type q").fill("q")
        await broker.publish("q", b"later")
        await fill(page, "Delete the messages", f"2 messages deleted. {more}")
    assert (total(api), total(api, "q-dlq")) == (1, 2)


async def test_consumer_links_to_its_running_jobs(page: Page, api: Api) -> None:
    async with connect(api) as broker, api.client() as worker:
        await broker.create_queue("q")
        for name in ("running", "waiting"):
            await broker.publish("q", b"job", headers={"task": name})
        await worker.fetch("q", 1)
        await log_in(page)
        await move_to(page, "/queues?name=q")
        await page.get_by_title("Show its running jobs").click()
        await expect(page.locator(".messages .job b")).to_have_text(["running"])


async def test_dead_letters_page_filters_and_sorts_and_counts_every_reason(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        for name, expired in (("billing", 2), ("mail-eu", 1_001), ("mail-us", 3)):
            await broker.create_queue(name, dead_letters=True)
            await broker.publish_many(name, [b"job"] * expired, ttl=1)
        api.log.advance(2)
        await broker.publish("mail-eu", b"job")
        async with broker.consume("mail-eu") as consumer:
            await (await consumer.receive()).reject()
    await log_in(page)
    await move_to(page, "/dead-letters")
    names = page.locator("td.name a")
    await expect(names).to_have_text(["mail-eu-dlq", "mail-us-dlq", "billing-dlq"])
    await page.get_by_role("button", name="Queue").click()
    await expect(names).to_have_text(["billing-dlq", "mail-eu-dlq", "mail-us-dlq"])
    await page.get_by_label("Filter queues").fill("EU")
    await expect(page.locator("td.reasons")).to_have_text(["1,001 expired, 1 rejected by a consumer"])
    await page.get_by_role("link", name="1 rejected").click()
    await expect(page.get_by_text("All that match: 1.")).to_be_visible()


async def test_waiting_jobs_are_replaced_cancelled_and_run_now(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        for key in "abc":
            await broker.publish("q", b"old", delay="1d", unique_key=key, unique_until="ack")
        await log_in(page)
        await move_to(page, "/queues?name=q")
        for change, said, fields in (
            ("cancel", "1 message cancelled.", {"key": "a"}),
            ("free", "The key is free now.", {"key": "b"}),
            ("replace", "The new message is stored.", {"key": "c", "body": "newer", "delay": "600"}),
        ):
            await page.get_by_role("button", name="Edit a job").click()
            await page.locator("dialog [name=change]").select_option(change)
            await fill(page, "Apply", said, **fields)
        await page.get_by_label("Search messages").fill("newer")
        await page.keyboard.press("Enter")
        await page.get_by_role("button", name="Run matching now").click()
        await fill(page, "Run now", "1 message made ready.")
        info = await broker.queue_info("q")
    assert (info.ready, info.scheduled) == (1, 1)
