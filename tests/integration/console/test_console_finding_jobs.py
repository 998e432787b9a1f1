"""docs/failed-jobs.md with a real Celery worker, in the console and on the command line; and the console's search."""

import json
import re
import shlex
from pathlib import Path

import pytest
from playwright.async_api import Page, expect

from sybline.service import scans
from sybline.v1 import mq_pb2
from tests.integration.console.console_browser import HOSTILE, IN_ONE_BROWSER, amqp, api, context, page, port
from tests.integration.console.incident import MAIL_ERROR, Incident, delete_the_flood, select_the_mail_errors
from tests.support.amqp import Amqp
from tests.support.api_server import Api
from tests.support.cluster import ROOT
from tests.support.console_scene import fill, log_in, move_to
from tests.support.job_scene import FAILING, SLOWER, run_jobs
from tests.support.python_client import connect, total
from tests.support.transcripts import Block, is_as_shown, read_blocks

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def test_incident_is_resolved_in_the_console(page: Page, amqp: Amqp, tmp_path: Path) -> None:
    incident = Incident(amqp, tmp_path)
    await incident.set_the_scene()
    await log_in(page)
    await delete_the_flood(page)
    await page.get_by_label("Search jobs").fill("globex-6")
    await page.keyboard.press("Enter")
    cells = page.locator(".messages tbody tr:visible td")
    await expect(cells).to_contain_text(
        ["1", "shop.send_invoiceglobex-6", "globex", "send_invoice('globex', 6)", "waiting"]
    )
    with incident.running_worker():
        await incident.wait_for_dead_letters()
        await select_the_mail_errors(page)
        await expect(page.locator(".messages .preview small")).to_contain_text([MAIL_ERROR] * 12)
        await expect(page.locator(".messages tr:not(.full) td:last-child")).to_have_text(["1"] * 12)  # Failed
        (incident.directory / "mail-server-is-up").touch()
        await page.get_by_role("button", name="Retry matching").click()
        await expect(page.get_by_role("dialog")).to_contain_text("Matching in reports: 12 jobs.")
        await fill(page, "Retry", "12 jobs retried.")
        await incident.wait_for_invoices()
    assert total(amqp.api, "reports-dlq") == 2


async def test_commands_of_the_incident_print_what_the_page_shows(amqp: Amqp, tmp_path: Path) -> None:
    incident = Incident(amqp, tmp_path)
    count, retry, find, cancel, expire = read_blocks(ROOT / "docs/failed-jobs.md")

    async def follow(*blocks: Block) -> None:
        for command, shown in (each for block in blocks for each in block.commands()):
            assert is_as_shown(printed := await incident.type(command), shown), (command, printed)

    await incident.set_the_scene()
    await follow(find, cancel)
    with incident.running_worker():
        await incident.wait_for_dead_letters()
        (incident.directory / "mail-server-is-up").touch()
        await follow(count, retry, expire)
        await incident.wait_for_invoices()
    [program] = (each.text for each in read_blocks(ROOT / "docs/reference/jobs.md") if "redrive_jobs" in each.text)
    printed = await incident.type("python -c " + shlex.quote("import sybline\n" + program))
    assert printed.splitlines() == [*(f"sync('initech', {n}) LookupError: no such account" for n in range(2)), "2"]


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
    links = page.get_by_label("Largest groups and jobs").get_by_role("link", name="<img src=x")
    for link in await links.all():
        await link.click()
        await expect(
            page.locator(".messages :is(.job a > *, td.group, .preview small)").filter(has_text=HOSTILE)
        ).to_have_count(4)
        await expect(page.get_by_text("All that match: 1.")).to_be_visible()
    assert await links.count() == 3
    await page.get_by_label("Search messages").fill("state:stuck")
    await page.keyboard.press("Enter")
    await expect(page.get_by_text("There is no state stuck.")).to_be_visible()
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


async def search(page: Page, text: str) -> None:
    await page.get_by_label("Search all queues").fill(text)
    await page.keyboard.press("Enter")


async def test_search_at_the_top_covers_all_queues_and_forgives_while_deleting_stays_exact(
    page: Page, api: Api
) -> None:
    async with connect(api) as broker:
        for queue in ("billing-eu", "billing-us"):
            await broker.create_queue(queue, dead_letters=True)
        for queue, job, group, order in (
            ("billing-eu", "send_invoice", "Café Noir", 1),
            ("billing-eu", "send_invoice", "acme", 2),
            ("billing-eu", "resend_invoice", "acme", 3),
            ("billing-us", "send_invoice", "acme", 4),
        ):
            headers = {"task": f"billing.tasks.{job}", "argsrepr": f"({order}, '****')"}
            await broker.publish(queue, b'[[0, "4111 1111"], {}, {}]', headers=headers, group=group)
        async with broker.consume("billing-us") as consumer:
            await (await consumer.receive()).reject(error="ConnectionError: no answer for /orders/4")
    await log_in(page)
    calls = {n: f"{'re' * (n == 3)}send_invoice({n}, '****')" for n in range(1, 5)}
    for text, orders in (
        ("task:send_invoice", [4, 1, 2]),
        ("group: acme state:waiting", [2, 3]),
        ("state:failed", [4]),
        ("café SEND_INVOICE queue:billing-eu", [1]),
    ):
        await search(page, text)
        await expect(page.locator("button.body")).to_have_text([calls[each] for each in orders])
    await search(page, "customer:acme")
    await expect(page.get_by_role("status")).to_contain_text("No message matches in 2 queues. customer: is no key")

    await page.get_by_label("Search all queues").fill("ten")
    await page.get_by_role("option", name="tenant:").first.click()
    await expect(page.get_by_role("listbox").get_by_role("option")).to_have_text(["tenant:acme", 'tenant:"Café Noir"'])
    for key in ("ArrowUp", "Enter", *"send_invoice", "Enter"):
        await page.keyboard.press(key)
    await page.get_by_role("link", name="billing-eu").click()
    exact = page.get_by_label("Search jobs")
    await expect(exact).to_have_value('group:"Café Noir" job:billing.tasks.send_invoice')
    await expect(page.get_by_text("All that match: 1.")).to_be_visible()
    await exact.fill("job:send_invoice")
    await exact.press("Enter")
    await expect(exact).to_have_value("job:billing.tasks.send_invoice")
    await expect(page.get_by_text("All that match: 2.")).to_be_visible()
    await exact.fill("job:SEND_INVOICE")
    await page.get_by_role("button", name="Delete matching").click()
    await expect(page.get_by_text("This search is exact")).to_be_visible()
    await page.get_by_role("link", name="Search all queues").click()
    await expect(page.get_by_role("status")).to_have_text("Found in 2 of 2 queues.")


@pytest.mark.parametrize(
    ("wide", "matches", "closest"),
    [("300", 1, ""), ('"tenant:acme"', 1, '"tenant:acme"'), ("unknown tenant: acme", 2, "")],
)
async def test_exact_search_never_selects_more_than_the_user_meant(
    page: Page, api: Api, wide, matches, closest
) -> None:
    async with connect(api) as broker:
        await broker.create_queue("billing")
        await broker.publish_many(
            "billing", [b"unknown order 300", b"unknown order 1300", b"tenant:acme"], group="acme"
        )
    await log_in(page)
    await search(page, wide)
    await expect(page.get_by_text(f"All that match: {matches}.")).to_be_visible()
    await page.get_by_role("link", name="billing").click()
    exact = page.get_by_label("Search messages")
    await expect(exact).to_have_value(closest)
    await exact.fill("unknown tenant: acme")
    await page.keyboard.press("Enter")
    await expect(page.get_by_text("Put the text in quotes")).to_be_visible()
    await expect(page.get_by_role("button", name="Delete matching")).to_be_hidden()


async def test_search_says_what_it_may_not_see_and_continues_on_request(page: Page, api: Api) -> None:
    names = [f"mail-{number:02}" for number in range(12)]
    async with connect(api) as broker:
        for name in (*names, "payroll"):
            await broker.create_queue(name)
            await broker.publish_many(name, [b"job"] * (11 if name == names[-1] else 1))
    async with api.client() as admin:
        role = {"role": "mailer", "actions": {"PeekQueue": "allow:*,deny:payroll", "PurgeQueue": "allow:*"}}
        await admin.call("CreateRole", mq_pb2.CreateRoleRequest(role=json.dumps(role)))
    await api.add_user("ann", "mailer")
    await log_in(page, "ann", "ann")
    await search(page, "job")
    await expect(page.get_by_role("status")).to_have_text(
        "Found in 10 of 12 queues. Not searched to the end: 2 queues."
    )
    await expect(page.get_by_text("Not searched, because you may not peek: 1 queue.")).to_be_visible()
    await page.get_by_role("button", name="Search on").click()
    await expect(page.get_by_role("status")).to_have_text("Found in 12 of 12 queues.")
    await page.get_by_role("button", name="Show more").click()
    await expect(page.get_by_label(names[-1])).to_contain_text("All that match: 11.")


async def test_selected_rows_are_run_now_deleted_and_redriven(page: Page, api: Api) -> None:
    async with connect(api) as broker, api.client() as worker:
        await broker.create_queue("q", dead_letters=True)
        await broker.publish_many("q", [b"expired 1", b"expired 2", b"expired 3"], ttl=1)
        api.log.advance(2)
        await broker.publish_many("q", [b"later 1", b"later 2", b"later 3"], delay="1d")
        await log_in(page)
        await move_to(page, "/queues?name=q")
        for number in (1, 3):
            await page.get_by_role("row", name=f"later {number}").get_by_role("checkbox").check()
        await expect(page.get_by_role("button", name="Redrive selected")).to_be_hidden()
        await page.get_by_role("button", name="Run selected now").click()
        await fill(page, "Run now", "2 messages made ready.")
        await expect(page.get_by_role("cell", name="ready")).to_have_count(2)
        await page.get_by_label("Select all shown").check()
        await page.get_by_role("button", name="Delete selected").click()
        assert [body for _, body in await worker.fetch("q", 1)] == [b"later 1"]
        await fill(page, "Delete", "2 messages deleted. Not deleted: 1 (gone, or unacked).")
        await search(page, "expired")
        await page.get_by_label("Select message 2").check()
        await page.get_by_role("button", name="Redrive selected").click()
        await fill(page, "Redrive", "1 message moved.")
        await expect(page.locator("button.body")).to_have_text(["expired 3", "expired 1"])


async def test_jobs_that_fail_or_slow_down_now_come_first_and_lead_to_their_messages(page: Page, amqp: Amqp) -> None:
    await run_jobs(amqp, minutes=7)
    await log_in(page)
    await page.get_by_role("link", name="Jobs", exact=True).click()
    await expect(page.locator("td.text b")).to_contain_text([FAILING, SLOWER, "facturación", "update_product"])
    failed = total(amqp.api, "shop-dlq")
    flags = [f"failing: {failed} in 5 min", re.compile(r"^slower: [23]\d\d ms → 2\.\d s$")]
    await expect(page.locator("td.text .warn")).to_have_text(flags)
    await expect(page.get_by_text("cover only the last")).to_be_visible()
    for job, link, calls in (
        (SLOWER, "Waiting", ["charge('Café Noir'"] * 2),
        (SLOWER, "Running", ["charge('Café Noir'"]),
        (FAILING, "Failed", ["send_invoice("] * min(failed, 10)),
    ):
        await page.get_by_role("row", name=job).get_by_role("link", name=link).click()
        await expect(page.locator("button.body")).to_contain_text(calls)
        await expect(page.locator("button.body")).to_have_count(len(calls))
        await page.go_back()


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


async def test_page_of_a_job_follows_it_and_its_frames_and_worker_stay_text(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q", dead_letters=True)
        await broker.publish("q", b"[[1], {}, {}]", headers={"task": "mail", "id": f"a&b#{HOSTILE}"})
        async with broker.consume("q", client_name=HOSTILE) as consumer:
            message = await consumer.receive()
            await log_in(page)
            await search(page, "mail")
            await expect(page.locator(".preview")).to_contain_text(f"on {HOSTILE} since")
            await page.get_by_role("link", name="mail").click()
            await expect(page.locator(".part dd").first).to_have_text(HOSTILE)
            await expect(page.locator(".part code")).to_contain_text(f"--terminate --job-id 'a&b#{HOSTILE}'")
            await message.reject(error=f"KeyError\n  at {HOSTILE}:1 in f")
    await expect(page.locator(".part pre")).to_have_text(f"at {HOSTILE}:1 in f")
    await page.get_by_role("button", name="Retry").click()
    await fill(page, "Retry", "1 job retried.")
    await expect(page.locator(".state")).to_have_text("waiting")


async def test_waiting_jobs_are_rescheduled_cancelled_and_run_now(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        for key in "abc":
            await broker.publish("q", f"job {key}".encode(), delay="1d", unique_key=key, unique_until="ack")
        await log_in(page)
        await move_to(page, "/queues?name=q")
        for change, said, fields in (
            ("cancel", "1 message cancelled.", {"key": "a"}),
            ("free", "The key is free now.", {"key": "b"}),
        ):
            await page.get_by_role("button", name="Edit a job").click()
            await page.locator("dialog [name=change]").select_option(change)
            await fill(page, "Apply", said, **fields)
        await page.get_by_label("Search messages").fill("job c")
        await page.keyboard.press("Enter")
        await expect(page.get_by_text("All that match: 1.")).to_be_visible()
        await page.get_by_role("button", name="job c").click()
        await page.get_by_role("button", name="Reschedule", exact=True).click()
        await fill(page, "Reschedule", "1 message rescheduled.", delay="600")
        await page.get_by_role("button", name="Run matching now").click()
        await fill(page, "Run now", "1 message made ready.")
        info = await broker.queue_info("q")
    assert (info.ready, info.scheduled) == (1, 1)
