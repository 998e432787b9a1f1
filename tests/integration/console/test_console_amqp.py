"""The console for the operator of an AMQP workload: virtual hosts, policies, channels, exchanges and backups."""

import re

import pytest
from playwright.async_api import Page, expect

from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, vhosts_pb2
from tests.integration.console.console_browser import HOSTILE, IN_ONE_BROWSER, amqp, api, context, page, port
from tests.support.amqp import Amqp
from tests.support.api_server import CLUSTER_ID, Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.console_scene import administer, fill, log_in, move_to, report_activity
from tests.support.python_client import connect
from tests.support.schedules import occurrence

__all__ = ["amqp", "api", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]

TENANT = f"{HOSTILE}/ä&b=%41"


async def test_vhost_selector_scopes_every_page_and_action(page: Page, amqp: Amqp) -> None:
    await log_in(page)
    selector = page.get_by_role("navigation").get_by_label("Virtual host")
    await expect(selector).to_have_count(0)
    await page.get_by_role("link", name="Virtual hosts").click()
    await page.get_by_role("button", name="New virtual host").click()
    await fill(page, "Save", f"The virtual host {TENANT} is saved.", name=TENANT, description=HOSTILE, max_queues="2")
    default, tenant = await amqp.channel(), await amqp.channel(virtual_host=TENANT)
    for channel, messages in ((default, 1), (tenant, 3)):
        await channel.call("queue.declare", queue="orders", durable=True)
        for _ in range(messages):
            channel.publish("orders", b"x")
        await channel.call("basic.qos")  # It waits for the publishes.
    await move_to(page, "vhosts")
    cells = page.get_by_role("row", name=HOSTILE).get_by_role("cell")
    await expect(cells).to_contain_text([TENANT, HOSTILE, "1no limit", "1of 2", "3 Bno limit"])

    await page.get_by_role("link", name="Queues").click()
    await expect(page.locator("tbody small.in")).to_have_text([TENANT, "/"])
    await selector.select_option(label="/")
    ready = page.get_by_role("row", name="orders").get_by_role("cell").nth(1)
    await expect(ready).to_have_text("1")
    await selector.select_option(label=TENANT)
    await expect(ready).to_have_text("3")
    await page.get_by_role("link", name="orders").click()
    await page.reload()
    await expect(page).to_have_title(f"orders · {TENANT} · {CLUSTER_ID} · Sybline")
    await page.get_by_role("button", name="Purge").click()
    await expect(page.locator("dialog .command code")).to_have_text(f"sybline queues purge orders --vhost '{TENANT}'")
    await page.get_by_label("Type orders").fill("orders")
    await fill(page, "Delete the messages", "3 messages deleted.")
    assert (await default.call("queue.declare", queue="orders", passive=True))["message_count"] == 1

    await page.get_by_role("button", name="Delete", exact=True).click()
    await page.go_back()
    await page.go_back()
    await expect(ready).to_have_text("1")
    await expect(page.get_by_role("dialog")).to_have_count(0)  # It would now delete the queue of the default.

    await page.get_by_role("link", name="Virtual hosts").click()
    await page.get_by_role("row", name=HOSTILE).get_by_role("button", name="Edit").click()
    await fill(page, "Save", f"The virtual host {TENANT} is saved.", max_queues="", max_connections="0")
    await expect(cells).to_contain_text(["1of 0", "1no limit"])
    await page.get_by_role("button", name="Delete").click()
    await page.get_by_label(f"Type {TENANT}").fill(TENANT)
    await fill(page, "Delete", f"The virtual host {TENANT} is deleted.")
    await page.go_back()
    await move_to(page, "queues?vhost=gone")
    await expect(page.get_by_role("heading", level=1)).to_have_text("No virtual host gone")


async def fill_two_tenants(amqp: Amqp) -> None:
    """In `eu`, a queue is full and the virtual host at its limit. In `us`, a consumer has rejected one of two."""
    async with administer(amqp.api) as call:
        await call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="eu", limits={"max_queues": 1}))
        await call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="us"))
    eu, us = await amqp.channel(virtual_host="eu"), await amqp.channel(virtual_host="us")
    limited = {"x-max-length": 2, "x-overflow": "reject-publish"}
    await us.call("queue.declare", queue="failed", durable=True)
    for channel, arguments in (
        (eu, limited),
        (us, {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"}),
    ):
        await channel.call("queue.declare", queue="orders", durable=True, arguments=arguments)
        channel.publish("orders", b"1")
        channel.publish("orders", b"2")
        await channel.call("basic.qos")
    await us.call("basic.consume", queue="orders")
    first, _ = await us.receive(), await us.receive()
    us.send("basic.reject", delivery_tag=first["delivery_tag"], requeue=False)
    await us.call("basic.qos")  # It waits for the reject.


async def test_overview_shows_queue_problems_from_all_vhosts_by_default(page: Page, amqp: Amqp) -> None:
    await fill_two_tenants(amqp)
    await log_in(page)
    await page.mouse.move(0, 0)  # Rows under the pointer are not redrawn.
    await expect(page.get_by_role("heading", name="2 queues need attention")).to_be_visible()
    summary = page.get_by_role("region", name="Virtual hosts").locator("tbody tr")
    await expect(summary).to_contain_text(["eumax_queues: 1 of 1 · full: 1", "usdead letters: 1", "/none"])
    await move_to(page, "vhosts")
    await expect(page.get_by_role("row", name="eu max_queues")).to_contain_text("full: 1")
    await move_to(page, "users?vhost=us")
    await expect(page.get_by_text("ROOT (in all virtual hosts)")).to_be_visible()
    await move_to(page, "dead-letters")
    await page.get_by_role("row", name="1 rejected by a consumer").get_by_role("button", name="Redrive").click()
    await expect(page.locator("dialog .command code")).to_have_text("sybline queues redrive failed --vhost us")
    await fill(page, "Redrive", "1 message moved.")


async def test_policies_exchanges_and_users_are_listed_for_all_virtual_hosts(page: Page, amqp: Amqp) -> None:
    await fill_two_tenants(amqp)
    await amqp.api.add_user("ann", "PRODUCER")
    async with administer(amqp.api) as call:
        for vhost in ("", "us"):
            policy = vhosts_pb2.Policy(name="cap", pattern="^orders", definition='{"max-length": 9}')
            await call("Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=policy), vhost=vhost)
        await call("Accounts.AssignRole", accounts_pb2.AssignRoleRequest(username="ann", role="CONSUMER"), vhost="us")
    await (await amqp.channel(virtual_host="us")).call("exchange.declare", exchange="events", exchange_type="topic")
    await log_in(page)
    await move_to(page, "queues")
    await expect(page.get_by_role("row", name="orders in us").locator(".label")).to_have_text(["classic", "cap"])
    await expect(page.get_by_text("dead letters: 1")).to_be_visible()
    await expect(page.get_by_role("button", name="Dead letters 1")).to_be_visible()
    await move_to(page, "policies")
    await page.get_by_role("row", name="cap in us").get_by_role("button", name="Edit").click()
    await fill(page, "Save", "The policy cap is saved.", pattern="^jobs")
    await expect(page.locator("tbody tr")).to_contain_text(["^orders", "^jobs"])
    await page.get_by_role("row", name="cap in us").get_by_role("button", name="Delete").click()
    await fill(page, "Delete", "The policy cap is deleted.")
    await expect(page.locator("tbody small.in")).to_have_text(["/"])
    await move_to(page, "users")
    await expect(page.get_by_role("row", name="ann").locator("td > div")).to_have_text(["/PRODUCER", "usCONSUMER"])
    await move_to(page, "exchanges")
    await page.get_by_role("link", name="events").click()
    await expect(page.get_by_label("Settings")).to_contain_text("topic")


async def test_overall_publish_rate_is_the_sum_over_all_virtual_hosts(page: Page, amqp: Amqp) -> None:
    await fill_two_tenants(amqp)
    await page.get_by_label("Password").wait_for()  # This page takes no samples of its own.
    await page.request.post("/api/login", data={"user": ADMIN, "password": ADMIN_PASSWORD})
    channels = [await amqp.channel(), await amqp.channel(virtual_host="us")]
    for _ in range(2):
        for channel in channels:
            await channel.call("queue.declare", queue="jobs", durable=True)
            for _ in range(10):
                channel.publish("jobs", b"1")
            await channel.call("basic.qos")
        amqp.api.log.advance(2)
        traffic = await (await page.request.get("/api/traffic?all=true")).json()
    assert (traffic["ins"], [each["in"] for each in traffic["vhosts"]]) == ([10], [5, 0, 5])


async def test_monitoring_user_has_read_only_access_to_clients_and_members(page: Page, amqp: Amqp) -> None:
    await fill_two_tenants(amqp)
    await amqp.api.add_user("ann")
    async with administer(amqp.api) as call:
        await call("Accounts.SetUserTags", accounts_pb2.SetUserTagsRequest(username="ann", tags=["monitoring"]))
    await log_in(page, "ann", "ann")
    await expect(page.locator("nav li")).to_have_count(11)  # All but the users.
    for name, text in (("Members", "Log size"), ("Sessions", "1 of orders in us"), ("Connections", "1 channel")):
        await page.get_by_role("link", name=name, exact=True).click()
        await expect(page.get_by_text(text).first).to_be_visible()
        await expect(page.get_by_role("button", name=re.compile("Close|End|Make leader"))).to_have_count(0)
    await expect(page.locator("tbody small.in")).to_have_count(2)


async def test_a_tenant_starts_in_its_virtual_host_and_sees_no_other(page: Page, api: Api) -> None:
    await api.add_user("ann")
    async with administer(api) as call:
        for name in ("eu", "us"):
            await call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name=name))
        await call("Accounts.AssignRole", accounts_pb2.AssignRoleRequest(username="ann", role="CONSUMER"), vhost="us")
    await log_in(page, "ann", "ann")
    await expect(page).to_have_url(re.compile(r"/\?vhost=us$"))
    await expect(page.get_by_role("navigation").get_by_role("option")).to_have_text(["us"])
    await expect(page.get_by_text("There are no queues yet")).to_be_visible()
    await move_to(page, "queues?vhost=eu")
    await expect(page.get_by_role("heading", level=1)).to_have_text("No virtual host eu")


async def test_queue_page_shows_which_policy_set_each_option(page: Page, amqp: Amqp) -> None:
    channel = await amqp.channel()
    arguments = {"x-max-length": 500, "x-consumer-timeout": 120_000}
    await channel.call("queue.declare", queue="orders", durable=True, arguments=arguments)
    await log_in(page)
    await page.get_by_role("link", name="Policies").click()
    await page.get_by_role("button", name="New policy").click()
    await page.locator("[name=name]").fill(HOSTILE)
    await page.locator("[name=definition]").fill('{"max-lenght": 100}')
    await page.get_by_role("button", name="Save").click()
    await expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("max-lenght")
    definition = '{"max-length": 100, "consumer-timeout": 60000}'
    await fill(page, "Save", f"The policy {HOSTILE} is saved.", pattern="^ord", definition=definition)
    await page.get_by_role("button", name="New policy").click()
    await page.get_by_label("Operator policy").check()
    saved = "The operator policy cap is saved."
    await fill(page, "Save", saved, name="cap", pattern=".", definition='{"message-ttl": 60000}')

    await move_to(page, "queues?name=orders")
    options = page.get_by_label("Effective options")
    await expect(options.get_by_role("row", name="Max messages").get_by_role("cell")).to_have_text(
        ["Max messages", "100", f"policy {HOSTILE}", "500"]
    )
    await expect(options.get_by_role("row", name="Message TTL").get_by_role("cell")).to_have_text(
        ["Message TTL", "1m", "operator policy cap", "none"]
    )
    await expect(options.get_by_role("row", name="Consumer timeout").get_by_role("cell")).to_have_text(
        ["Consumer timeout", "1m", f"policy {HOSTILE}", "2m"]
    )
    await expect(options.get_by_role("row", name="Overflow")).to_contain_text("the queue")
    await expect(page.get_by_text("Max messages: 100 ")).to_be_visible()

    await options.get_by_role("link").click()
    await page.get_by_role("row", name="cap").get_by_role("button", name="Edit").click()
    await fill(page, "Save", saved, pattern="^emails")
    await page.get_by_role("row", name=HOSTILE).get_by_role("button", name="Delete").click()
    await fill(page, "Delete", f"The policy {HOSTILE} is deleted.")
    await move_to(page, "queues?name=orders")
    await expect(page.get_by_text("Max messages: 500 ")).to_be_visible()
    await expect(options).to_be_hidden()


async def test_length_limit_of_0_is_shown_as_a_limit(page: Page, amqp: Amqp) -> None:
    await (await amqp.channel()).call("queue.declare", queue="orders", durable=True, arguments={"x-max-length": 0})
    await log_in(page)
    await move_to(page, "queues?name=orders")
    await expect(page.get_by_text("Max messages: 0 ")).to_be_visible()


async def test_connections_page_lists_channels_with_prefetch_and_confirm_mode(page: Page, amqp: Amqp) -> None:
    connection = await amqp.connect(properties={"connection_name": HOSTILE})
    publisher, consumer = await connection.channel(1), await connection.channel(7)
    await publisher.call("confirm.select")
    await consumer.call("queue.declare", queue="orders", durable=True)
    await consumer.call("basic.qos", prefetch_count=25)
    await consumer.call("basic.consume", queue="orders")
    publisher.publish("orders", b"x")
    assert (await consumer.receive()).name == "basic.deliver"
    await log_in(page)
    await page.get_by_role("link", name="Connections").click()
    await page.get_by_role("row", name=HOSTILE).get_by_role("button", name="2 channels").click()
    await expect(page.get_by_label("Channels of").get_by_role("cell")).to_have_text(
        [*("1", "not set", "confirm", "0", "0"), *("7", "25 per consumer", "no confirms", "1", "1")]
    )


async def test_exchange_pages_show_routed_and_unroutable_rates(page: Page, amqp: Amqp) -> None:
    channel = await amqp.channel()
    await channel.call("exchange.declare", exchange="events", exchange_type="direct", durable=True)
    await channel.call("queue.declare", queue="orders", durable=True)
    await channel.call("queue.bind", queue="orders", exchange="events", routing_key="order")
    for key in ["order"] * 20 + ["typo"] * 2:
        channel.publish(key, b"x", exchange="events")
    await channel.call("basic.qos")  # It waits for the publishes.
    await report_activity(amqp.api, after_s=4)
    await log_in(page)
    await page.get_by_role("link", name="Exchanges").click()
    cells = page.get_by_role("row", name="events").get_by_role("cell")
    await expect(cells).to_have_text(["events", "direct", "1", "5.0", "0.5"])
    await page.get_by_role("link", name="events").click()
    await expect(page.locator(".legend .key")).to_have_text(["routed 5.0", "unroutable 0.5"])


async def test_console_can_bind_trace_routes_and_publish_on_a_headers_exchange(page: Page, amqp: Amqp) -> None:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="eu", durable=True)
    await log_in(page)
    await page.get_by_role("link", name="Exchanges").click()
    await page.get_by_role("button", name="New exchange").click()
    await page.get_by_label("Kind").select_option("headers")
    name = "<b>a&b"
    await fill(page, "Create", f"{name} was created.", name=name)
    await page.get_by_role("link", name=name).click()
    for region in ("eu", HOSTILE):
        await page.get_by_role("button", name="Bind", exact=True).click()
        await fill(page, "Bind", f"eu is bound to {name}.", destination="eu", arguments=f'{{"region": "{region}"}}')
    await page.get_by_role("row", name=HOSTILE).get_by_role("button", name="Unbind").click()
    await fill(page, "Unbind", "The binding was removed.")
    await expect(page.get_by_label("Bindings").locator("code")).to_have_text([re.compile(r'{"region": ?"eu"}')])

    for headers, verdict in (
        ('{"region": "eu"}', "It would reach 1 queue."),
        ('{"region": "us"}', "Unroutable: no binding matches."),
        ("region=eu", re.compile("JSON")),
    ):
        await page.get_by_label("Headers to trace").fill(headers)
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("status")).to_have_text(verdict)
    await page.get_by_label("Headers to trace").fill('{"region": "eu", "size": 5}')
    await page.keyboard.press("Enter")
    line = f"sybline exchanges trace '{name}' '' --header region=eu --header size:=5"
    await expect(page.locator(".route code")).to_have_text(line)

    await page.get_by_role("button", name="Publish").click()
    await page.locator("[name=headers]").fill("region=us")
    await page.get_by_role("dialog").get_by_role("button", name="Publish").click()
    await expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("to no queue")
    await fill(page, "Publish", "Stored on a majority of members.", has_command=False, headers="region=eu", body="ä")
    got = await channel.ask("basic.get", queue="eu", no_ack=True)
    assert (got.body.decode(), got.properties["headers"], got["message_count"]) == ("ä", {"region": "eu"}, 0)


async def test_consistent_hash_exchange_page_shows_binding_weights_and_the_hash_source(page: Page, amqp: Amqp) -> None:
    await (await amqp.channel()).call("queue.declare", queue="shard-1", durable=True)
    await log_in(page)
    await page.get_by_role("link", name="Exchanges").click()
    await page.get_by_role("button", name="New exchange").click()
    await page.get_by_label("Kind").select_option("consistent_hash")
    await page.get_by_text("More options").click()
    await fill(page, "Create", "shards was created.", name="shards", hash_header="customer")
    await page.get_by_role("link", name="shards").click()
    await expect(page.get_by_label("Settings")).to_contain_text("consistent_hashBindings0Hashed headercustomer")
    await page.get_by_role("button", name="Bind").click()
    await page.get_by_label("Weight").fill("3")
    await fill(page, "Bind", "shard-1 is bound to shards.", destination="shard-1")
    async with administer(amqp.api) as call:
        [binding] = (await call("Exchanges.ListBindings", exchanges_pb2.ListBindingsRequest())).bindings
    assert (binding.queue, binding.routing_key) == ("shard-1", "3")


async def test_the_overview_shows_the_last_successful_backup(page: Page, api: Api) -> None:
    await log_in(page)
    await expect(page.locator(".backup")).to_contain_text("No successful backup")
    async with administer(api) as call:
        await call("RecordBackup", admin_pb2.RecordBackupRequest(id=HOSTILE))
    api.log.advance(600)
    await move_to(page, "./")
    await expect(page.locator(".backup")).to_have_text(f"Last successful backup: 10 min ago ({HOSTILE})")


async def test_console_creates_and_browses_a_stream_and_resets_the_offset_of_a_named_consumer(
    page: Page, api: Api
) -> None:
    await log_in(page)
    await move_to(page, "queues")
    await page.get_by_role("button", name="New stream").click()
    await fill(
        page, "Create", "events was created. Publish to the routing key events.", name="events", retention_ms="7d"
    )
    async with connect(api) as broker:
        for body in (b"zero", b"one", b"two"):
            await broker.publish("events", body)
        async with broker.consume("events", start="last", reader="billing") as reader:
            await anext(reader)
    await page.get_by_role("link", name="events").click()
    lag = page.get_by_role("row", name="billing").get_by_role("cell").nth(2)
    await expect(lag).to_have_text("1")
    await page.get_by_label("Start at").fill("1")
    await page.get_by_label("Start at").press("Enter")
    await expect(page.locator("button.body")).to_have_text(["one", "two"])
    await page.get_by_role("button", name="Reset").click()
    await fill(page, "Reset", "billing continues at offset 0.", start="first")
    await expect(lag).to_have_text("3")
    api.log.advance(10)
    await page.get_by_role("button", name="Options").click()
    await page.locator("[name=retention_ms]").fill("5s")
    await page.get_by_role("button", name="Change", exact=True).click()
    await expect(page.get_by_role("dialog")).to_contain_text("The retention of stream events deletes 3 messages")
    await fill(page, "Change", "The options were updated.")
    await page.get_by_role("button", name="Trim now").click()
    await fill(page, "Trim", "3 messages deleted.")


async def test_stream_page_charts_retained_messages_and_reader_rates(page: Page, amqp: Amqp) -> None:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="events", durable=True, arguments={"x-queue-type": "stream"})
    await channel.call("basic.qos", prefetch_count=100)
    for arguments in ({}, {"x-stream-reader": "billing"}):
        await channel.call("basic.consume", queue="events", arguments=arguments)
    await log_in(page)
    await move_to(page, "queues?name=events")
    await expect(page.locator(".legend .key").first).to_have_text("retained 0")
    for _ in range(6):
        channel.publish("events", b"x")
    for _ in range(12):
        await channel.receive()
    amqp.api.log.advance(3)
    await move_to(page, "queues?name=events")
    await expect(page.locator(".legend .key")).to_have_text(["retained 6", "in 2.0", "out to all readers 4.0"])
    await expect(page.locator(".readers tbody td").nth(3)).to_have_text("2.0")


@pytest.mark.parametrize(("outcome", "status"), [("skipped", "Skipping (1 in a row)"), ("missed", "Missed")])
async def test_phone_shows_a_failing_schedule_on_the_overview_and_leads_to_its_failures(
    page: Page, amqp: Amqp, outcome: str, status: str
) -> None:
    channel, now_ms = await amqp.channel(), amqp.api.log.now_ms()
    await channel.call("queue.declare", queue="reports", durable=True)
    ended = occurrence(0, now_ms + 600_000, scheduler="a", claim=now_ms, outcome=outcome, job="shop.report")
    channel.publish("reports", b"", headers=ended)
    await page.set_viewport_size({"width": 375, "height": 700})
    await log_in(page)
    await page.get_by_role("link", name=status).click()
    row = page.get_by_role("row").filter(has_text="nightly")
    await expect(row.get_by_text(re.compile(re.escape(status)))).to_be_visible()
    await row.get_by_role("button", name="Resume").click()
    await fill(page, "Resume", "nightly is resumed.")
    await expect(row.get_by_text("On time")).to_be_visible()
    await expect(row.get_by_text("Next run: ")).to_be_visible()
    await expect(row.get_by_text(", skipped: ")).to_be_visible()
    await row.get_by_role("link", name="Find failed runs").click()
    await expect(page).to_have_url(re.compile(r"job.*shop\.report.*failed"))


async def test_schedules_page_shows_an_overdue_job_and_pauses_resumes_and_forgets_it(page: Page, amqp: Amqp) -> None:
    channel, now_ms = await amqp.channel(), amqp.api.log.now_ms()
    await channel.call("queue.declare", queue="reports", durable=True)
    channel.publish("reports", b"", headers=occurrence(now_ms - 900_000, now_ms - 600_000, name=HOSTILE))
    await log_in(page)
    await page.get_by_role("link", name="Schedules").click()
    for shown, action, result in (
        ("Overdue by 10", "Pause", "paused"),
        ("Paused", "Resume", "resumed"),
        ("Overdue", "Forget", "forgotten"),
    ):
        await page.get_by_role("row").filter(has_text=shown).get_by_role("button", name=action).click()
        await fill(page, action, f"{HOSTILE} is {result}.")
    await expect(page.get_by_text("There are no schedules")).to_be_visible()
