"""Console actions and their permissions, in Chromium against an in-memory member."""

import asyncio
import random
import re

import pytest
from playwright.async_api import Page, Route, expect

import sybline
from sybline.state_machine.commands import (
    Caller,
    ConnectionInfo,
    DeclareExchange,
    DeclareQueue,
    LeaseMessages,
    OpenSession,
    Owner,
    SetClaim,
)
from tests.integration.console.console_browser import HOSTILE, IN_ONE_BROWSER, amqp, api, client, context, page, port
from tests.support.api_server import CLUSTER_ID, Api
from tests.support.browsers import open_page, watch_for_faults
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.console_scene import fill, log_in
from tests.support.python_client import connect, dead_letter_through_an_exchange, total
from tests.support.refusals import refused

__all__ = ["amqp", "api", "client", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]


async def test_an_administrator_manages_users_roles_and_queues(page: Page) -> None:
    await log_in(page)
    await page.get_by_role("link", name="Queues").click()
    await page.get_by_role("button", name="New queue").click()
    await expect(page.locator("[name=messages]")).to_have_value("100000")  # as the settings of the cluster say
    await fill(page, "Create", "orders was created. Publish to the routing key orders.", name="orders")
    await expect(page.get_by_role("row", name="orders-dlq")).to_be_visible()
    await page.get_by_role("link", name="Users").click()
    await page.get_by_role("button", name="New role").click()
    await fill(page, "Save", "The role auditor is saved.", name="auditor", allow="PeekQueue:*\nListAccounts")
    await page.get_by_role("button", name="New user").click()
    await page.locator("[name=username]").fill("ann/b")
    await page.locator("[name=password]").fill("a password")
    await page.locator("[name=publish]").fill("orders")
    await page.get_by_role("button", name="Create").click()
    await expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("username must")
    await fill(page, "Create", "ann may log in now.", username="ann", password="a password", publish="orders\nreturns")
    ann, auditor = page.get_by_role("row", name="ann user.ann"), page.get_by_role("row", name="auditor")
    await ann.get_by_role("button", name="Roles").click()
    await expect(page.locator("dialog textarea")).to_have_value("user.ann")
    await page.locator("dialog textarea").fill("auditor")
    await expect(page.locator("dialog code")).to_have_text(
        "sybline users assign ann auditor && sybline users unassign ann user.ann"
    )
    await fill(page, "Save", "ann has the roles auditor.")
    await expect(page.get_by_text("user.ann/b")).to_have_count(0)  # nothing is left of the user that was refused
    await auditor.get_by_role("button", name="Edit").click()
    await expect(page.locator("[name=allow]")).to_have_value("PeekQueue\nListAccounts")
    await fill(page, "Save", "The role auditor is saved.", deny="PeekQueue:salaries")
    await expect(auditor.last).to_contain_text("not PeekQueue on salaries")
    await page.get_by_role("row", name="ann auditor").get_by_role("button", name="Password").click()
    await fill(page, "Change", "ann has a new password.", password="another one")
    await page.get_by_role("row", name="user.ann").get_by_role("button", name="Delete").click()
    await fill(page, "Delete", "The role user.ann is deleted.")

    await page.goto("/queues?name=orders")
    await page.get_by_role("button", name="Routing keys").click()
    await fill(page, "Save", "The routing keys were updated.", keys="eu\nus")
    await expect(page.get_by_text("routing keys: eu, us")).to_be_visible()
    await page.get_by_role("button", name="Limits").click()
    await fill(page, "Change", "The limits were updated.", messages="7")
    await expect(page.get_by_text("Max messages: 7")).to_be_visible()
    await page.get_by_role("button", name="Limits").click()
    await fill(page, "Change", "Nothing was changed.")
    await page.get_by_role("button", name="Access").click()
    await fill(page, "Save", "The access lists were updated.", producers="ann\nrole:auditor")
    await page.reload()
    await page.get_by_role("button", name="Access").click()
    await expect(page.locator("[name=producers]")).to_have_value("ann\nrole:auditor")
    await page.keyboard.press("Escape")

    # What was made above holds: this user may look at a queue, and is offered nothing else.
    await page.get_by_role("button", name="Log out").first.click()
    await log_in(page, "ann", "another one")
    await expect(page.get_by_role("navigation").get_by_role("link")).to_have_text(
        [
            "Sybline",
            "Overview",
            "Queues",
            "Jobs",
            "Dead letters",
            "Schedules",
            "Sessions",
            "Connections",
            "Users",
            "Virtual hosts",
        ]
    )
    await page.goto("/queues?name=orders")
    await expect(page.get_by_text("The queue is empty.")).to_be_visible()
    await expect(page.get_by_role("main").get_by_role("button")).to_have_text(["Refresh", "Search"])
    await page.goto("/members")  # a page that this user may not use leads to the first one
    await expect(page.get_by_role("heading", level=1)).to_have_text("The cluster is available.")


async def test_queue_names_are_html_escaped(page: Page, client: Client) -> None:
    await log_in(page)
    for name in (HOSTILE, "..", "100%"):
        await client.create_queue(name)
        await page.goto("/queues")
        await page.get_by_role("link", name=name, exact=True).click()
        await expect(page.get_by_role("heading", level=1)).to_have_text(name)
        await expect(page.get_by_role("main")).to_be_focused()
        await page.reload()
        await expect(page.get_by_role("heading", level=1)).to_have_text(name)
        await page.get_by_role("button", name="Delete").click()
        go = page.get_by_role("dialog").get_by_role("button", name="Delete the queue")
        await expect(go).to_be_disabled()
        await page.get_by_label(f"Type {name}").fill(name)
        await go.click()
        await expect(page.get_by_role("heading", level=1)).to_have_text("Queues")
        await expect(page.get_by_role("dialog").get_by_role("status")).to_have_text(f"{name} is deleted.")


async def test_a_message_is_shown_as_soon_as_it_is_published_and_until_it_is_purged(page: Page, client: Client) -> None:
    await client.create_queue("jobs-k")
    await log_in(page)
    await page.goto("/queues?name=jobs-k")
    await expect(page.get_by_text("The queue is empty.")).to_be_visible()
    await page.get_by_role("button", name="Publish").click()
    await fill(page, "Publish", "Stored on a majority of members.", body="x" + "ä" * 100_000)
    await page.get_by_role("button", name="xää").click()
    await expect(page.locator("tr.full")).to_contain_text("the first 20,000 of 200,001 bytes")  # cut inside a letter
    await expect(page.locator("tr.full pre")).to_have_text(re.compile("^xä+$"))
    await page.get_by_role("button", name="Purge").click()
    await page.get_by_label("Type jobs-k").fill("jobs-k")
    await fill(page, "Delete the messages", "1 message deleted.")
    await expect(page.get_by_text("The queue is empty.")).to_be_visible()


async def test_dead_letter_is_shown_unchanged_and_can_be_redriven(page: Page, client: Client) -> None:
    await client.create_queue("orders", retry_limit=1, dead_letter=True)
    await client.publish("orders", b'{"id": 9007199254740993, "price": 1.50}')
    [(message_id, _)] = await client.fetch("orders")
    await client.nack("orders", message_id)
    await log_in(page)
    await page.goto("/dead-letters")
    await page.get_by_role("link", name="orders").click()
    await page.get_by_role("button", name="9007199254740993").click()
    await expect(page.locator("pre")).to_have_text('{\n  "id": 9007199254740993,\n  "price": 1.50\n}')
    await page.locator("tr.full").get_by_role("button", name="Redrive").click()
    await expect(page.locator("dialog code")).to_contain_text("sybline queues redrive orders-dlq --id ")
    await fill(page, "Redrive", "1 message moved.")
    await expect(page.get_by_text("The queue is empty.")).to_be_visible()
    assert len(await client.fetch("orders")) == 1


async def test_dead_letters_are_redriven_by_reason(page: Page, api: Api, client: Client) -> None:
    await client.create_queue("orders", retry_limit=1, dead_letter=True)
    await client.publish_batch([("orders", b"fails")] * 2 + [("orders", b"wrong")])
    async with sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        messages = broker.consume("orders")
        async for message in messages:
            if message.body == b"wrong":
                message.reject()
                break
            message.nack()
    await log_in(page)
    await page.get_by_role("link", name="Dead letters", exact=True).click()
    await expect(page.get_by_role("row", name="orders")).to_contain_text(
        "2 reached max attempts, 1 rejected by a consumer"
    )
    await page.get_by_role("button", name="Redrive").click()
    await page.get_by_label("Reason").select_option("rejected by a consumer")
    await expect(page.locator("dialog code")).to_have_text("sybline queues redrive orders-dlq --reason discarded")
    await fill(page, "Redrive", "1 message moved; no other matches.")
    assert [body for _, body in await client.fetch("orders")] == [b"wrong"]


async def test_sessions_page_shows_the_unacked_message_age_only_for_a_stuck_consumer(
    page: Page, api: Api, client: Client
) -> None:
    await client.create_queue("orders")
    await client.publish_batch([("orders", b"x")] * 4)
    for user in ("busy", "hangs"):
        await api.add_user(user, "CONSUMER")
    async with api.client("busy") as busy, api.client("hangs") as hangs:
        await hangs.fetch("orders", 1)
        [(first, _)] = await busy.fetch("orders", 1)
        api.log.advance(120)
        await busy.ack("orders", first)
        await busy.fetch("orders", 1)
        await log_in(page)
        await page.get_by_role("link", name="Sessions").click()
        await expect(page.get_by_role("row", name="hangs")).to_contain_text("1 of orders for 2 min")
        await expect(page.get_by_role("row", name="busy")).not_to_contain_text(" for ")
        await page.get_by_role("row", name="hangs").get_by_role("button", name="End").click()
        await fill(page, "End session", "1 session ended.")
        await expect(page.get_by_role("row", name="hangs")).to_have_count(0)


async def test_amqp_connection_is_listed_as_one_row_and_can_be_closed(page: Page, api: Api, client: Client) -> None:
    await client.create_queue("orders")
    await client.publish_batch([("orders", b"x")] * 2)
    login, holder = Caller(ADMIN, b"login...process1"), Caller(ADMIN, b"holder..process1")
    info, credential = ConnectionInfo("amqp", "192.0.2.1:50412", HOSTILE, 1), api.log.machine.credential(ADMIN)
    assert credential is not None
    api.log.apply(OpenSession(ADMIN, credential.epoch, login.consumer, login.consumer, 10**9, connection=info))
    api.log.apply(LeaseMessages(holder, "orders", 2, 1_000, 10**6, login=login.consumer))
    api.log.apply(DeclareExchange(api.admin, "events", "topic", auto_delete=True, is_internal=True))
    await log_in(page)
    await page.get_by_role("link", name="Exchanges").click()
    await expect(page.get_by_role("row", name="events")).to_contain_text("topic, auto-delete, internal")
    await page.goto("/queues?name=orders")
    await expect(page.locator(".consumers tbody tr")).to_contain_text("AMQP")
    await page.get_by_role("link", name="Sessions").click()
    await expect(page.get_by_role("row", name=f"AMQP, {info.address}")).to_contain_text("2 of orders")
    await page.get_by_role("link", name="Connections").click()
    row = page.get_by_role("row", name=info.address)
    await expect(row.get_by_role("cell")).to_have_text(
        [ADMIN, HOSTILE, info.address, "m1", "\N{EN DASH}", "2 of orders", "Close"], use_inner_text=True
    )
    await row.get_by_role("button", name="Close").click()
    await fill(page, "Close connection", "The connection closes within two seconds.")
    assert not api.log.machine.has_session(login)
    await expect(page.get_by_text("There are no AMQP connections.")).to_be_visible()


async def test_one_of_10000_queues_can_be_found_and_opened_by_keyboard(page: Page, api: Api) -> None:
    await expect(page.get_by_label("User")).to_be_focused()
    for number in range(10_000):
        api.log.apply(DeclareQueue(api.admin, f"queue-{number}", f"queue-{number}", 100, 0, dead_letter=False))
        await asyncio.sleep(0)  # The console and the member share this loop, and must not time out meanwhile.
    await page.keyboard.type(ADMIN)
    await page.keyboard.press("Tab")
    await page.keyboard.type(ADMIN_PASSWORD)
    await page.keyboard.press("Enter")
    all_may_come = asyncio.Event()

    async def hold(route: Route) -> None:
        await all_may_come.wait()
        await route.continue_()

    await page.route("**/api/queues", hold)
    await page.get_by_role("link", name="Queues").focus()
    await page.keyboard.press("Enter")
    rows = page.locator("tbody tr")
    await expect(rows).to_have_count(50)  # one short answer is enough for what is in sight
    await expect(page.get_by_text("9,900 more queues are loading.")).to_be_visible()
    all_may_come.set()
    await expect(page.get_by_role("button", name="All 10,000")).to_be_visible()
    await expect(rows).to_have_count(50)
    await rows.last.scroll_into_view_if_needed()
    await expect(rows).to_have_count(100)
    await page.keyboard.press("/")
    await page.keyboard.type("queue-499")
    await expect(rows).to_have_count(11)
    await page.keyboard.press("ArrowDown")
    await page.keyboard.press("ArrowDown")
    await page.keyboard.press("Enter")
    await expect(page.get_by_role("heading", level=1)).to_have_text("queue-4990")


async def test_console_renews_the_session_of_an_active_user_and_stops_polling_a_page_after_leaving_it(
    page: Page,
) -> None:
    assert page.context.browser is not None
    address, page = page.url, await open_page(page.context.browser, page.url)  # All tabs of a context share its clock.
    wrong = watch_for_faults(page, address)
    await page.clock.install()
    await page.goto("/")
    await log_in(page)
    await page.get_by_role("link", name="Queues").dblclick()
    await page.get_by_role("link", name="Users").click()
    await expect(page.get_by_role("row", name=ADMIN)).to_be_visible()
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    await page.clock.run_for("02:00")
    async with page.expect_response("**/api/call/Accounts/RenewSession") as renewed:
        await page.keyboard.press("Shift")
    assert (await renewed.value).ok
    assert [url for url in asked if url.endswith("queues")] == []
    assert [text for text in wrong if "status of 504" not in text] == []
    await page.context.close()


async def test_full_queue_and_stuck_consumer_are_shown_on_the_overview_and_queue_pages(
    page: Page, api: Api, client: Client
) -> None:
    await client.create_queue("webhooks", size=2)
    await client.create_queue("invoices")
    await client.publish_batch([("webhooks", b"x"), ("webhooks", b"x"), ("invoices", b"x")])
    await client.fetch("invoices", 20)
    api.log.advance(120)
    with refused("RESOURCE_EXHAUSTED"):
        await client.publish("webhooks", b"x")
    await log_in(page)
    await expect(page.locator(".todo li")).to_contain_text(
        ["It holds 2 of 2 messages. It rejected", "unacked for 2 min"]
    )
    await page.get_by_role("link", name="invoices").click()
    await expect(page.get_by_label("Needs attention")).to_contain_text("its consumer may hang")
    cells = [ADMIN, re.compile(r"127\.0\.0\.1:\d+"), "m1", "polling", "20", "1", "2 min"]
    await expect(page.locator(".consumers td")).to_have_text(cells)
    await expect(page.locator("#nav")).to_contain_text(CLUSTER_ID)


async def test_a_large_body_is_shown_and_downloaded_in_full(page: Page, client: Client) -> None:
    await client.create_queue("orders")
    large = random.Random(1).randbytes(2_500_000)  # more than one response holds
    await client.publish_batch([("orders", b"a" * 30_000 + b"end"), ("orders", large)])
    await log_in(page)
    await page.goto("/queues?name=orders")
    await page.get_by_role("button", name="aaaa" * 5).click()
    await page.get_by_role("button", name="Show all").click()
    await expect(page.locator("pre")).to_contain_text("aend")
    await page.get_by_role("button", name="base64:").click()
    async with page.expect_download() as download:
        await page.get_by_role("button", name="Download").last.click()
    assert (await (await download.value).path()).read_bytes() == large


async def test_unicode_bidi_control_characters_in_a_name_are_shown_escaped(page: Page, client: Client) -> None:
    await client.create_queue("a\u202eb")
    await log_in(page)
    await page.get_by_role("link", name="Queues").click()
    await page.get_by_role("link", name="a\\u202eb").click()
    await expect(page).to_have_title(f"a\\u202eb · {CLUSTER_ID} · Sybline")
    await page.get_by_role("button", name="Delete").click()
    await expect(page.locator("dialog .command code")).to_have_text("sybline queues delete $'a\\u202eb'")
    assert "\u202e" not in await page.locator("body").inner_text()
    await page.get_by_role("dialog").get_by_role("textbox").fill("a\\u202eb")
    await fill(page, "Delete the queue", "a\\u202eb is deleted.")
    await page.get_by_role("link", name="Users").click()
    await page.get_by_role("button", name="New user").click()
    await expect(page.locator("[type=password]")).to_have_attribute("autocomplete", "new-password")


async def test_queue_is_created_with_options_and_shows_delivery_settings(page: Page, api: Api) -> None:
    await log_in(page)
    await page.get_by_role("link", name="Queues").click()
    await page.get_by_role("button", name="New queue").click()
    await page.get_by_text("More options").click()
    await page.locator("[name=overflow]").select_option("drop_oldest")
    await page.locator("[name=single_active_consumer]").check()
    created = "jobs was created. Publish to the routing key jobs."
    await fill(page, "Create", created, name="jobs", message_ttl_ms="1h30m", max_priority="5")
    async with connect(api) as broker:
        await broker.publish("jobs", b"first", group="ann")
        await broker.publish("jobs", b"second", group="ann", priority=3)
        await broker.publish("jobs", b"later", delay=600)
        await expect(page.get_by_text("1 blocked, +1 scheduled")).to_be_visible()
        await page.goto("/queues?name=jobs")
        delivery = page.get_by_label("Delivery", exact=True)  # The open dialog has a label with that word too.
        await expect(delivery).to_contain_text("Scheduled1Blocked1Overflowdrop_oldestMessage TTL90mMax priority5")
        for body, text in (
            ("second", r"blockedGroupann.*Expires.*Priority3Routing keyjobs"),
            ("later", r"scheduledDue\d"),
        ):
            await page.get_by_role("button", name=body).click()
            await expect(page.locator("tr.full").filter(has_text=re.compile(text))).to_be_visible()
        await page.get_by_role("button", name="Options").click()
        await page.locator("[name=single_active_consumer]").uncheck()
        await fill(page, "Change", "The options were updated.", message_ttl_ms="", retry_delay_ms="5.0 sec")
        await expect(delivery).to_contain_text("Retry delay5s")
        policy = (await broker.queue_info("jobs")).options.non_default_non_limit_options()
    assert policy == {"overflow": "drop_oldest", "max_priority": 5, "retry_delay_ms": 5_000}


async def test_queue_can_be_paused_resumed_and_rate_limited(page: Page, api: Api) -> None:
    await log_in(page)
    async with connect(api) as broker:
        await broker.create_queue("jobs")
        await broker.publish_many("jobs", [b"job"] * 5)
        await page.goto("/queues?name=jobs")
        await page.get_by_role("button", name="Pause").click()
        await fill(page, "Pause", "jobs is paused.")
        await expect(page.get_by_label("Delivery")).to_contain_text("Held back bypaused")
        await page.get_by_role("button", name="Resume").click()
        await fill(page, "Resume", "jobs is resumed.")
        await page.get_by_role("button", name="Options").click()
        await fill(page, "Change", "The options were updated.", rate_limit="2/h")
        async with broker.consume("jobs") as jobs:
            await jobs.receive()
            await page.goto("/queues")
            await expect(page.get_by_text("rate-limit 2/h")).to_be_visible()


async def test_group_is_paused_limited_and_resumed_beside_its_name(page: Page, api: Api) -> None:
    await log_in(page)
    async with connect(api) as broker:
        await broker.create_queue("jobs")
        await broker.publish_many("jobs", [b"job"] * 5, group="acme")
        await page.goto("/queues?name=jobs")
        largest, overrides = page.get_by_label("Largest groups and jobs"), page.get_by_label("Overrides for groups")
        await largest.get_by_role("button", name="Pause").click()
        await fill(page, "Pause", "acme is paused.")
        await expect(page.get_by_label("Delivery")).to_contain_text("Held back by1 paused group")
        await overrides.get_by_role("button", name="Limits").click()
        await fill(page, "Change", "The limits were updated.", rate_limit="2/h")
        await expect(overrides).to_contain_text("2/h")
        await overrides.get_by_role("button", name="Pause a group").click()
        unknown = "The group has no messages (scheduled ones not counted), so check its name."
        await fill(page, "Pause", f"new is paused. {unknown}", group="new ")
        await largest.get_by_role("button", name="Resume").click()
        await fill(page, "Resume", "acme is resumed.")
        found = {name: each.specified() for name, each in (await broker.group_overrides("jobs")).items()}
        assert found == {"acme": {"rate_limit": 2, "rate_period_ms": 3_600_000}, "new": {"paused": True}}


async def test_an_exchange_is_created_bound_and_deleted(page: Page, api: Api, client: Client) -> None:
    await client.create_queue("orders")
    await log_in(page)
    await page.get_by_role("link", name="Exchanges").click()
    await page.get_by_role("button", name="New exchange").click()
    await page.get_by_label("Kind").select_option("topic")
    await fill(page, "Create", "events was created.", name="events")
    await page.get_by_role("link", name="events").click()
    await expect(page.get_by_role("heading", name="events", level=1)).to_be_visible()
    await page.get_by_role("button", name="Bind").click()
    await fill(page, "Bind", "orders is bound to events.", destination="orders", routing_key="orders.#")
    await expect(page.get_by_role("row").filter(has_text="orders.#").get_by_role("link")).to_have_text(
        ["events", "orders"]
    )
    assert api.log.machine.vhost(0).queues_of("orders.eu", "events") == ("orders",)
    await page.get_by_role("button", name="Unbind").click()
    await fill(page, "Unbind", "The binding was removed.")
    await expect(page.get_by_text("There are no bindings.")).to_be_visible()
    await page.get_by_role("button", name="Delete").click()
    await page.get_by_label("Type events").fill("events")
    await fill(page, "Delete", "events was deleted.")
    assert api.log.machine.vhost(0).exchange_names() == []


async def test_exchange_routed_dead_letters_are_listed_and_redriven(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await dead_letter_through_an_exchange(broker, orders=2, emails=1)
        await broker.publish("failures", b"not a dead letter")
        await log_in(page)
        await page.get_by_role("link", name="Dead letters", exact=True).click()
        cells = page.get_by_role("row", name="failures").get_by_role("cell")
        await expect(cells).to_contain_text(["failures", "orders, emails", "3", "3 rejected by a consumer"])
        await page.get_by_role("button", name="Redrive").click()
        await fill(page, "Redrive", "3 messages moved.")
        await expect(page.get_by_text("There are no dead letters.")).to_be_visible()
    assert [total(api, queue) for queue in ("orders", "emails", "failures")] == [2, 1, 1]


async def test_queue_page_shows_bindings_unset_limits_and_scheduled_delivery_times(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("jobs", max_messages=4_294_967_295, max_priority=9)
        await broker.create_exchange("events", "topic")
        await broker.bind("jobs", HOSTILE, exchange="events")
        await broker.publish("jobs", b"later", delay=600, priority=7)
    await log_in(page)
    await page.goto("/queues?name=jobs")
    await expect(page.get_by_text("Max messages: no limit")).to_be_visible()
    await expect(page.get_by_label("Bindings").get_by_role("cell")).to_contain_text(
        ["events", HOSTILE, "\N{EN DASH}", "jobs"]
    )
    cells = page.get_by_role("row", name="later").get_by_role("cell")
    await expect(cells).to_contain_text(["scheduled", re.compile(r"\d:\d\d:\d\d"), re.compile("^7$")])


async def test_a_route_is_traced_without_publishing(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue(HOSTILE, dead_letter_exchange="gone")
        await broker.create_exchange("events", "topic")
        await broker.bind(HOSTILE, "orders.*", exchange="events")
    await log_in(page)
    await page.goto("/exchanges?name=events")
    await page.get_by_label("Key to trace").fill("orders.eu")
    await page.get_by_role("button", name="Trace").click()
    await expect(page.get_by_role("status")).to_have_text("It would reach 1 queue.")
    await expect(page.locator(".route li li a")).to_have_text(f"queue {HOSTILE}")
    await expect(page.locator(".route li li li")).to_contain_text("exchange gonedoes not exist")
    await expect(page.locator(".route code")).to_have_text("sybline exchanges trace events orders.eu")
    await page.get_by_label("Key to trace").fill("typo")
    await page.keyboard.press("Enter")
    await expect(page.get_by_role("status")).to_have_text("Unroutable: no binding matches.")
    assert total(api, HOSTILE) == 0


async def test_regex_permissions_topic_permissions_and_tags_are_set_and_shown(page: Page, api: Api) -> None:
    await api.add_user("ann")
    await log_in(page)
    await page.get_by_role("link", name="Users").click()
    ann = page.get_by_role("row").filter(has=page.get_by_role("cell", name="ann", exact=True))
    await ann.get_by_role("button", name="Permissions").click()
    await fill(page, "Save", "The permissions of ann are saved.", configure=r"^shop\.", read=".*")
    await ann.get_by_role("button", name="Topics").click()
    await fill(page, "Save", "ann is restricted on events.", exchange="events", write="^a", read="^b")
    await ann.get_by_role("button", name="Tags").click()
    await fill(page, "Save", "The tags of ann are saved.", tags="policymaker")
    for text in (r"configure ^shop\. write ^$ read .*", "keys of events: write ^a read ^b", "tags: policymaker"):
        await expect(ann).to_contain_text(text)
    for button, result in (
        ("Edit", "ann is no longer restricted on events."),
        ("Permissions", "The permissions of ann are removed."),
    ):
        await ann.get_by_role("button", name=button).click()
        await page.locator("[name=clear]").check()
        await fill(page, "Save", result)
    await expect(ann).not_to_contain_text("write")


async def test_a_dialog_names_the_resource_that_will_undo_its_change(page: Page, api: Api) -> None:
    api.log.apply(SetClaim(api.admin, "vhost/shop", Owner("SyblineVhost shop/it", "{}"), ""))
    await log_in(page)
    await page.get_by_role("link", name="Virtual hosts").click()
    await page.get_by_role("button", name="New virtual host").click()
    await page.locator("dialog [name=name]").fill("shop")
    await page.get_by_role("dialog").get_by_role("button", name="Save").click()
    await expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(
        "managed by SyblineVhost shop/it: the operator will undo this change"
    )
