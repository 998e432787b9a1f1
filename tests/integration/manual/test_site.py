"""The built manual in Chromium: its search and its redirects."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.async_api import expect

from tests.support.browsers import chromium, open_page
from tests.support.repository import ROOT

pytestmark = [pytest.mark.integration, pytest.mark.slow]
BUILD_S = 300
# The pages for contributors have each of these in a title, or use it most.
QUERIES = ("suspect", "orphan", "claim", "job history", "backup", "storage", "testing", "mirrors", "flow control")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("site")
    subprocess.run([sys.executable, "-m", "mkdocs", "build", "-qd", folder], cwd=ROOT, check=True, timeout=BUILD_S)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.timeout(2 * BUILD_S)
async def test_search_lists_a_page_for_users_before_those_for_contributors(site: str) -> None:
    async with chromium() as browser:
        page = await open_page(browser, site)
        for query in QUERIES:
            await page.goto(f"index.html?q={query}")
            results = page.locator(".md-search-result__item > a")
            await expect(results.first).to_be_visible()
            first = str(await results.first.get_attribute("href")).removeprefix(site)
            assert not first.startswith(("adr/", "internals/")), query


@pytest.mark.timeout(2 * BUILD_S)
async def test_former_links_lead_to_their_sections(site: str) -> None:
    async with chromium() as browser:
        page = await open_page(browser, site)
        for former, target in {
            "ttl.html": "queues.html#message-ttl",
            "retries.html#no-such-section": "dead-letters.html#retries-and-backoff",
            "operations/install.html#a-cluster": "kubernetes.html#create-a-cluster",
            "operations/queues.html#a-message-stays-unacked": "on-call.html#a-job-hangs",
            "kubernetes.html#common-tasks": "operations/index.html",
        }.items():
            await page.goto(former, wait_until="commit")
            await expect(page).to_have_url(site + target)
