"""People who leave the console open, in Chromium, beside the workers of the soak test."""

import asyncio
import contextlib
from urllib.parse import parse_qsl, urlsplit

from playwright.async_api import Browser, BrowserContext, Route, expect

import sybline
from tests.faults.soak import timers
from tests.faults.soak.probes import lasting, poll, repeat, report
from tests.support.browsers import chromium, open_context
from tests.support.cluster import ADMIN, ADMIN_PASSWORD


class Visitors:
    def __init__(self, browser: Browser, url: str, broker: "sybline.Broker") -> None:
        self._browser, self._url, self._broker = browser, url, broker

    async def _post(self, context: BrowserContext, route: str, data: object = None) -> None:
        response = await context.request.post(f"/api/{route}", data=data, headers={"sybline-console": f"{self._url}/"})
        assert response.ok, await response.text()

    async def _log_in(self, context: BrowserContext) -> None:
        await self._post(context, "login", {"user": ADMIN, "password": ADMIN_PASSWORD})

    async def active_person(self) -> None:
        """The renewals carry a session far beyond the life of its token."""
        async with await open_context(self._browser, self._url) as context:
            page, statuses = await context.new_page(), []
            await page.goto("/")
            await page.locator("[name=user]").fill(ADMIN)
            await page.locator("[name=password]").fill(ADMIN_PASSWORD)
            await page.keyboard.press("Enter")
            await expect(page.locator("form.login")).to_be_hidden()
            page.on("response", lambda each: "RenewSession" in each.url and statuses.append(each.status))
            await poll(lambda: page.keyboard.press("Shift"), lambda _: len(statuses) > timers.FIRINGS_MIN)
            for status in statuses[1:]:  # The first may have been sent before the login.
                assert status == 200
                timers.record("RENEW_MS")

    async def absent_person(self) -> None:
        async def sign_on(route: Route) -> None:
            state = dict(parse_qsl(urlsplit(route.request.url).query))["state"]
            await route.fulfill(status=302, headers={"location": f"{self._url}/?code=c&state={state}"})

        async with await open_context(self._browser, self._url) as context:
            await context.route(lambda url: "/authorize?" in url, sign_on)
            await (page := await context.new_page()).goto("/")
            for _ in range(timers.FIRINGS_MIN):
                async with lasting("IDLE_MS"):
                    async with page.expect_response(lambda each: "sso-finish" in each.url and each.ok):
                        await page.get_by_role("button", name="Use single sign-on").click()
                    await expect(page.locator("form.login")).to_contain_text("30 minutes")

    async def unfinished_sign_on(self, _: str) -> None:
        async with await open_context(self._browser, self._url) as context, lasting("_LOGIN_S"):
            await self._post(context, "sso-begin")
            await poll(context.cookies, lambda cookies: not cookies)

    async def troubled_queue(self, name: str) -> None:
        async def read() -> str:
            await self._log_in(context)
            return await (await context.request.get(f"/api/queue?name={name}")).text()

        await self._broker.create_queue(name, max_messages=1)
        await self._broker.publish(name, b"x")
        async with await open_context(self._browser, self._url) as context:
            async with lasting("REJECTED_WITHIN_S"):
                with contextlib.suppress(sybline.PublishError):
                    await self._broker.publish(name, b"x")
                await poll(read, lambda text: "rejected publishes" not in text)
            async with lasting("LONG_PAUSE_S"):
                await self._broker.update_queue(name, paused=True)
                await poll(read, lambda text: "has been paused" in text)
            await self._broker.delete_queue(name)  # So the console forgets its history.

    async def page_of_another_origin(self, member_url: str) -> None:
        async with await self._browser.new_context(bypass_csp=True, ignore_https_errors=True) as context:
            await (page := await context.new_page()).goto(f"{self._url}/assets/api.js")
            session, methods = await context.new_cdp_session(page), []
            session.on("Network.requestWillBeSent", lambda event: methods.append(event["request"]["method"]))
            await session.send("Network.enable")
            script = "url => fetch(url, {headers: {'x-probe': '1'}}).then(response => response.status)"
            async with lasting("_CORS_S", timers.FIRINGS_MIN * timers.seconds("_CORS_S")):
                await poll(
                    lambda: page.evaluate(script, f"{member_url}/api/v1/"),
                    lambda _: methods.count("OPTIONS") > timers.FIRINGS_MIN,
                )
            for _ in range(methods.count("OPTIONS") - 2):  # The first followed no expiry, and the last is counted.
                timers.record("_CORS_S")


async def visit(url: str, member_url: str, broker: "sybline.Broker") -> list[str]:
    """Return the findings."""
    async with chromium() as browser:
        visitors = Visitors(browser, url, broker)
        found = await asyncio.gather(
            report(visitors.active_person),
            report(visitors.absent_person),
            report(visitors.page_of_another_origin, member_url),
            repeat(visitors.unfinished_sign_on),
            repeat(visitors.troubled_queue),
        )
    return [each for some in found for each in some]
