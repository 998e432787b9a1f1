"""Users, permissions, sessions and extra runs in the console, in Chromium against an in-memory member."""

import re
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
from playwright.async_api import BrowserContext, Locator, Page, Route, expect

import sybline
from sybline import limits
from sybline.console.single_sign_on import SignOnOptions
from sybline.state_machine import commands as c
from sybline.state_machine.permissions.questions import AccessQuery
from sybline.v1 import accounts_pb2, vhosts_pb2
from tests.integration.console.console_browser import IN_ONE_BROWSER, amqp, api, client, context, page, port
from tests.support.amqp import Amqp, serving_amqp
from tests.support.api_server import TOKEN_S, Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.console_scene import administer, fill, log_in, move_to, serve_console
from tests.support.issuer import Issuer
from tests.support.python_client import connect, dead_letter_through_an_exchange
from tests.support.schedules import occurrence
from tests.support.waiting import wait_for

__all__ = ["amqp", "api", "client", "context", "page", "port"]
pytestmark = [pytest.mark.integration, IN_ONE_BROWSER]

PASSWORD = "long enough"
SHOP = 1  # The number of the first virtual host that is added.


def add_shop(api: Api) -> c.Caller:
    api.log.apply(c.PutVhost(api.admin, "shop", c.VhostSettings(), 100))
    return api.admin.in_vhost(SHOP)


def roles_of(api: Api, user: str, vhost: int = 0) -> tuple[str, ...]:
    return api.log.machine.vhost(vhost).user(user).roles


async def open_as_administrator(page: Page, path: str) -> None:
    await log_in(page)
    await move_to(page, path)


def row_of(page: Page, name: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_role("cell", name=re.compile(f"^{name}")))


async def submit(page: Page, action: str, problem: str, **fields: str) -> None:
    """Fill in the open dialog, and expect a problem or a warning."""
    dialog = page.get_by_role("dialog")
    for name, value in fields.items():
        await dialog.locator(f"[name={name}]").fill(value)
    await dialog.get_by_role("button", name=action, exact=True).click()
    await expect(dialog.get_by_role("alert")).to_contain_text(problem)


async def test_new_user_gets_the_role_that_the_command_gives_and_takes_it_along(page: Page, api: Api) -> None:
    add_shop(api)
    await open_as_administrator(page, "users?vhost=shop")
    await page.get_by_role("button", name="New user").click()
    await fill(page, "Create", "eve may log in now.", username="eve", password=PASSWORD, publish="*", consume="*")
    assert (roles_of(api, "eve"), roles_of(api, "eve", SHOP)) == ((), ("user.eve/shop",))
    await row_of(page, "eve").get_by_role("button", name="Delete").click()
    await page.get_by_label("Type eve").fill("eve")
    await fill(page, "Delete", "eve is deleted.")
    assert "user.eve/shop" not in api.log.machine.role_names()


async def test_dialogs_in_the_view_of_all_act_in_the_virtual_host_that_they_name(page: Page, api: Api) -> None:
    await api.add_user("rita")
    api.log.apply(c.AssignRole(add_shop(api), "rita", "ROOT"))
    await open_as_administrator(page, "users")
    await row_of(page, "rita").get_by_role("button", name="Permissions").click()
    await fill(page, "Save", "The permissions of rita in the virtual host shop are saved.", read=".*")
    await row_of(page, "rita").get_by_role("button", name="Roles").click()
    await expect(page.locator("[name=roles]")).to_have_value("ROOT")
    await fill(page, "Save", "rita has no role in the virtual host shop.", roles="")
    assert (roles_of(api, "rita", SHOP), api.log.machine.vhost(0).user("rita").vhosts) == ((), (SHOP,))
    api.log.apply(c.AssignRole(api.admin, "rita", "PRODUCER"))
    await expect(row_of(page, "rita").get_by_role("button", name="Roles")).to_have_count(2)
    await row_of(page, "rita").get_by_role("button", name="Roles").first.click()
    await fill(page, "Save", "rita has the roles CONSUMER in the virtual host /.", roles="CONSUMER")


async def test_mistyped_role_tag_or_short_password_changes_nothing(page: Page, api: Api) -> None:
    await api.add_user("ann")
    await open_as_administrator(page, "users")
    for button, action, problem, fields in (
        ("Roles", "Save", "CONSUMRE", {"roles": "CONSUMER\nCONSUMRE"}),
        ("Tags", "Save", "did you mean monitoring?", {"tags": "management\nmonitorng"}),
        ("Password", "Change", "at least 8 characters", {"password": "a"}),
    ):
        await row_of(page, "ann").get_by_role("button", name=button).click()
        await submit(page, action, problem, **fields)
        await page.keyboard.press("Escape")
    ann = api.log.machine.vhost(0).user("ann")
    assert (ann.roles, ann.tags) == ((), ())


async def test_new_user_leaves_an_existing_role_of_its_name_alone(page: Page, api: Api) -> None:
    api.log.apply(c.CreateRole(api.admin, "user.bob", "{}", (c.Permission("PeekQueue", ("*",), ()),)))
    await api.add_user("ann", "user.bob")
    await open_as_administrator(page, "users")
    await page.get_by_role("button", name="New user").click()
    await fill(page, "Create", "bob may log in now.", username="bob", password=PASSWORD, consume="*")
    may = api.log.machine.vhost(0).may
    found = [may(user, AccessQuery(action, "q")) for user in ("ann", "bob") for action in ("PeekQueue", "GetMessages")]
    assert found == [True, False, False, True]


async def test_user_of_another_virtual_host_changes_its_own_password(page: Page, api: Api) -> None:
    await api.add_user("eve")
    api.log.apply(c.AssignRole(add_shop(api), "eve", "CONSUMER"))
    await log_in(page, "eve", "eve")
    await page.get_by_role("button", name="Change password").click()
    await submit(page, "Change", "do not match", old="eve", password=PASSWORD, again="other")
    await submit(page, "Change", "the current password is wrong", old="wrong", again=PASSWORD)
    await fill(page, "Change", "You have a new password.", old="eve")
    await page.get_by_role("button", name="Log out").click()
    await log_in(page, "eve", PASSWORD)


async def test_user_who_keeps_reloading_stays_logged_in(page: Page, api: Api) -> None:
    async with page.expect_response("**/RenewSession"):
        await log_in(page)
    for _ in range(2):
        api.log.advance(TOKEN_S * 0.6)
        async with page.expect_response("**/RenewSession") as renewed:
            await page.reload()
        assert (await renewed.value).ok


async def test_read_only_user_is_offered_no_change_in_any_virtual_host(page: Page, api: Api) -> None:
    add_shop(api)
    await api.add_user("ann")
    api.log.apply(c.SetUserTags(api.admin, "ann", ("monitoring",)))
    async with (
        administer(api) as call,
        sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD, vhost="shop") as broker,
    ):
        policy = vhosts_pb2.Policy(name="ttl", pattern="^x", definition='{"message-ttl": 1000}')
        await call("Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=policy), vhost="shop")
        await broker.create_queue("orders")
        await broker.publish("orders", b"job", headers=occurrence(api.log.now_ms()))
        await dead_letter_through_an_exchange(broker, payments=1)
    await log_in(page, "ann", "ann")
    for path, name in (("policies", "ttl"), ("schedules", "nightly"), ("dead-letters", "failures")):
        await move_to(page, path)
        await expect(row := row_of(page, name)).to_be_visible()
        assert await row.get_by_role("button").count() == 0, path
    await expect(row.locator(".reasons")).to_be_empty()


async def test_user_of_the_operator_is_marked_and_each_change_warns(page: Page, api: Api) -> None:
    owner = accounts_pb2.Owner(name="SyblineUser shop/app")
    async with administer(api) as call:
        await call("Accounts.ApplyUser", accounts_pb2.ApplyUserRequest(username="app", owner=owner, password="app"))
    await open_as_administrator(page, "users")
    await expect(row_of(page, "app")).to_contain_text("managed by SyblineUser shop/app")
    for button, fields in (("Roles", {"roles": "CONSUMER"}), ("Tags", {"tags": "management"})):
        await row_of(page, "app").get_by_role("button", name=button).click()
        await submit(page, "Save", "managed by SyblineUser shop/app: the operator will undo this change", **fields)
        await page.keyboard.press("Escape")
    await page.get_by_role("button", name="Log out").click()
    await log_in(page, "app", "app")
    await expect(page.get_by_role("button", name="Change password")).to_have_count(0)


async def test_sessions_marks_ones_own_and_fits_a_phone(page: Page, amqp: Amqp) -> None:
    await amqp.connect()
    await open_as_administrator(page, "sessions")
    await page.set_viewport_size({"width": 360, "height": 740})
    await expect(page.get_by_role("cell", name="AMQP")).to_be_visible()
    await expect(page.get_by_role("columnheader", name="Last write")).to_be_visible()
    assert await page.locator("td").evaluate_all("(all) => all.every((td) => td.scrollWidth <= td.clientWidth)")
    lines = "(text) => { const all = new Range(); all.selectNodeContents(text); return all.getClientRects().length; }"
    assert await page.get_by_text("AMQP, 127.0.0.1").evaluate(lines) <= 2  # It may wrap at its space.
    await page.get_by_role("row", name="your session").get_by_role("button", name="End").click()
    await expect(page.get_by_role("dialog")).to_contain_text("This is your own session")


async def test_run_now_reports_a_run_that_was_sent_and_one_that_has_expired(page: Page, api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"job", headers=occurrence(api.log.now_ms()))
        table, dialog = api.log.machine.vhost(0).schedules()["q"], page.get_by_role("dialog")
        await open_as_administrator(page, "schedules")
        for is_sent, said in ((True, "a scheduler has sent the extra run"), (False, "and none will")):
            await page.get_by_role("button", name="Run now").click()
            await dialog.get_by_role("button", name="Run now").click()
            await wait_for(lambda: table.requested, what="the request")
            if is_sent:
                await broker.publish("q", b"job", headers=occurrence(table["nightly"].requested_ms, extra=1))
            else:
                api.log.advance(limits.EXTRA_RUN_WAIT_MS / 1000 + 1)
            await expect(dialog).to_contain_text(said)
            await dialog.get_by_role("button", name="Close").click()


async def test_single_sign_on_returns_to_its_page_and_outlasts_the_token(
    context: BrowserContext, port: int, tmp_path: Path
) -> None:
    async def log_in_at_the_provider(route: Route) -> None:
        asked = dict(parse_qsl(urlsplit(route.request.url).query))
        await route.fulfill(status=302, headers={"location": f"{asked['redirect_uri']}?code=c&state={asked['state']}"})

    await context.clear_cookies()
    with Issuer(tmp_path) as provider:
        provider.discovery |= {f"{each}_endpoint": f"{provider.url}/{each}" for each in ("authorization", "token")}
        options = SignOnOptions(provider.url, "console", ca_file=provider.ca_file)
        async with (
            serving_amqp(logins={"oidc": provider.as_provider()}) as member,
            serve_console(member.api, port=port, sign_on=options),
            await context.new_page() as tab,
        ):
            provider.now_s = member.api.clock.monotonic_s
            provider.token_response = {"access_token": provider.token(60), "refresh_token": "r"}
            await tab.route(f"{provider.url}/authorization*", log_in_at_the_provider)
            await tab.goto("/queues")
            await tab.get_by_role("button", name="Use single sign-on").click()
            await expect(tab.get_by_role("heading", level=1)).to_have_text("Queues")
            await expect(tab.get_by_role("button", name="Change password")).to_have_count(0)
            provider.token_response["access_token"] = provider.token(3_600)
            member.api.log.advance(300)
            await tab.reload()
            await expect(tab.get_by_role("button", name="Log out oidc:ann")).to_be_visible()
            assert any("grant_type=refresh_token" in each for each in provider.requests)
