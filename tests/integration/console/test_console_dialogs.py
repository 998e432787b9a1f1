"""A dialog makes its change once, says what the broker did, and is then over."""

import pytest
from playwright.async_api import Page, Route, expect

from tests.integration.console.console_browser import IN_ONE_BROWSER, amqp, api, context, page, port
from tests.integration.console.job_steps import fail_jobs, fail_next
from tests.support.api_server import Api
from tests.support.console_scene import fill, log_in, move_to
from tests.support.python_client import connect, total

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def lose_the_response(page: Page, method: str, action: str) -> None:
    """Press a button of the open dialog. The broker makes the change, but a proxy reports a timeout."""

    async def lose(route: Route) -> None:
        await route.fetch()
        await route.fulfill(status=504)

    await page.route(f"**/{method}", lose, times=1)
    dialog = page.get_by_role("dialog")
    await dialog.get_by_role("button", name=action, exact=True).click()
    await expect(dialog.get_by_role("alert")).to_contain_text("It is not known whether the change was made.")


async def test_change_whose_response_is_lost_is_made_once_and_reported(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError"))
        await log_in(page)
        for path, button, method in (("", "Retry all", "Messages"), ("&q=tenant:acme", "Retry matching", "Matching")):
            await move_to(page, f"/queues?name=pay-dlq{path}")
            await page.get_by_role("button", name=button).click()
            await lose_the_response(page, f"Redrive{method}", "Retry")
            await fail_next(broker, "KeyError")
            await page.get_by_role("dialog").get_by_role("button", name="Retry").click()
            await expect(page.get_by_role("dialog").get_by_role("status")).to_contain_text("1 job retried.")
            assert (total(api, "pay"), total(api, "pay-dlq")) == (0, 1)
    await move_to(page, "/queues?name=pay")
    await page.get_by_role("button", name="Publish").click()
    await page.get_by_label("Body").fill("hello")
    await lose_the_response(page, "SubmitMessage", "Publish")
    await fill(page, "Publish", "Stored on a majority of members.")
    assert total(api, "pay") == 1
    await move_to(page, "/queues?name=pay")
    await page.get_by_role("button", name="Purge").click()
    await page.get_by_label("Type pay").fill("pay")
    await lose_the_response(page, "PurgeMatching", "Delete the jobs")
    await fill(page, "Delete the jobs", "1 job deleted.")


async def test_purge_is_not_repeated_by_a_console_that_lacks_its_response(page: Page, api: Api, monkeypatch) -> None:
    monkeypatch.setattr("sybline.console.responses._BYTES_MAX", 0)
    async with connect(api) as broker:
        await fail_jobs(broker, ("acme", "KeyError"))
    await log_in(page)
    await move_to(page, "/queues?name=pay-dlq&q=tenant:acme")
    await page.get_by_role("button", name="Delete matching").click()
    await page.get_by_label("Type pay-dlq").fill("pay-dlq")
    await lose_the_response(page, "PurgeMatching", "Delete the jobs")
    await page.get_by_role("button", name="Delete the jobs").click()
    await expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("Close this dialog, and check.")
    await expect(page.get_by_role("button", name="Delete the jobs")).to_have_count(0)


async def test_dialog_opens_once_and_ends_with_its_change_its_page_or_the_session(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
    await log_in(page)
    await move_to(page, "/queues")
    dialogs = page.locator("dialog")
    await page.get_by_role("button", name="New queue").evaluate("(button) => [button.click(), button.click()]")
    await fill(page, "Create", "r was created. Publish to the routing key r.", name="r")
    await expect(dialogs).to_have_count(0)
    await page.get_by_role("link", name="q", exact=True).click()
    await page.get_by_role("button", name="Limits").click()
    await dialogs.locator("[name=messages]").fill("7")
    await page.keyboard.press("Enter")
    await expect(dialogs.get_by_role("status")).to_have_text("The limits were updated.")
    await expect(dialogs.locator("[name=messages]")).to_be_disabled()
    await page.go_back()
    await expect(dialogs).to_have_count(0)
    await page.get_by_role("button", name="New stream").click()
    await page.evaluate("dispatchEvent(new Event('login'))")  # A call has found that the session is over.
    await expect(dialogs).to_have_count(0)


async def test_existing_object_is_not_called_new_and_a_padded_name_is_rejected(page: Page) -> None:
    await log_in(page)
    for kind, path in (("queue", "/queues"), ("stream", "/queues"), ("exchange", "/exchanges")):
        await move_to(page, path)
        new, dialog = page.get_by_role("button", name=f"New {kind}"), page.get_by_role("dialog")
        await new.click()
        for name, said in (("events ", "with a space"), (" ", "with a space"), (kind, f"{kind} was created.")):
            await dialog.locator("[name=name]").fill(name)
            await dialog.get_by_role("button", name="Create").click()
            await expect(dialog).to_contain_text(said)
        await dialog.get_by_role("button", name="Close").click()
        await new.click()
        await fill(page, "Create", f"{kind} exists already. Nothing was changed.", name=kind)
    await move_to(page, "/queues?name=stream")
    await page.get_by_role("button", name="Limits").click()
    await expect(page.locator("dialog [name=messages]")).to_have_value("")
    await fill(page, "Change", "Nothing was changed.")


async def test_rejected_value_changes_nothing_and_is_named_by_its_label(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q", group_max_unacked=1)
        await log_in(page)
        await move_to(page, "/queues?name=q")
        dialog = page.get_by_role("dialog")
        await page.get_by_role("button", name="Limit a group").click()
        await dialog.locator("[name=group]").fill("acme")
        await dialog.locator("[name=rate_limit]").fill("fast")
        await page.keyboard.press("Enter")
        await expect(dialog.get_by_role("alert")).to_contain_text("Rate limit must be")
        await page.keyboard.press("Escape")
        await page.get_by_role("button", name="Routing keys").click()
        await dialog.locator("[name=keys]").fill("good\n" + "x" * 2000)
        await dialog.get_by_role("button", name="Save").click()
        await expect(dialog.get_by_role("alert")).not_to_be_empty()
    assert (await (await page.request.get("/api/queue?name=q")).json())["queue"]["routing_keys"] == ["q"]
