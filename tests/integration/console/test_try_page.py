"""The page of the REST API in a real browser, in front of a real member."""

from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.support.browsers import chromium, open_page
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster

pytestmark = pytest.mark.integration


async def test_user_logs_in_and_calls_the_rest_api_from_a_browser(tmp_path: Path) -> None:
    with Cluster(tmp_path, members=1) as cluster:
        await cluster.start_and_wait()
        async with chromium() as browser:
            page = await open_page(browser, f"http://127.0.0.1:{cluster[1].http_port}")
            wrong: list[str] = []
            page.on("pageerror", lambda error: wrong.append(str(error)))
            page.on("console", lambda line: wrong.append(line.text) if line.type == "error" else None)
            await page.goto("/api/v1/try")
            await page.get_by_label("User").fill(ADMIN)
            await page.get_by_label("Password").fill(ADMIN_PASSWORD)
            await page.get_by_role("button", name="Log in").click()
            await expect(page.get_by_text(f"{ADMIN} is logged in.")).to_be_visible()

            await page.get_by_label("Method").select_option("Queues.CreateQueue")
            await expect(page.get_by_label("Request")).to_have_value('{\n  "name": "orders"\n}')
            await expect(page.get_by_label("curl command")).to_contain_text("/api/v1/Queues/CreateQueue --json")
            await page.get_by_role("button", name="Send").click()
            await expect(page.locator("#status")).to_have_text("200")
            await expect(page.get_by_label("Response")).to_contain_text('"name": "orders"')
            assert wrong == []

            await page.get_by_label("Request").fill('{"name": 7}')
            await page.get_by_role("button", name="Send").click()
            await expect(page.locator("#status")).to_have_text("400")

            await page.get_by_label("Request").fill('{"name": "orders"}')
            await page.get_by_label("Virtual host").fill("no/where")
            await expect(page.get_by_label("curl command")).to_contain_text("-H 'syb-vhost: no%2Fwhere'")
            await page.get_by_role("button", name="Send").click()
            await expect(page.get_by_label("Response")).to_contain_text("VHOST_NOT_FOUND")

            own = f"http://127.0.0.1:{cluster[1].http_port}/api/v1/"
            foreign = await open_page(browser, own.replace("127.0.0.1", "localhost"))
            await foreign.goto("openapi.json")
            script = "url => fetch(url).then((response) => response.status, () => 'blocked')"
            assert [await foreign.evaluate(script, url) for url in (foreign.url, own)] == [200, "blocked"]
