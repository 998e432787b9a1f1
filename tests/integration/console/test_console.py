"""`sybline console` against real members, some of which are killed.

Any script error, content security policy violation or request to another origin fails the test.
"""

import asyncio
import re
import signal
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from subprocess import PIPE

import pytest
from playwright.async_api import Page, expect

from tests.support.browsers import chromium, open_page, watch_for_faults
from tests.support.cluster import SYBLINE, Cluster
from tests.support.console_scene import log_in
from tests.support.ports import free_port
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    with Cluster(tmp_path, members=3) as started:
        await started.start_and_wait()
        yield started


@pytest.fixture
async def console(cluster: Cluster) -> AsyncIterator[str]:
    """Run `sybline console` for the cluster and return its address."""
    address = f"127.0.0.1:{free_port()}"
    servers = [part for member in cluster.addresses for part in ("--server", member)]
    command = [SYBLINE, "console", "--listen", address, *servers]
    with subprocess.Popen(command, stdout=PIPE, text=True) as process:
        assert process.stdout is not None
        assert await asyncio.to_thread(process.stdout.readline) == f"console: http://{address}\n"
        yield f"http://{address}"
        process.send_signal(signal.SIGINT)
        assert process.wait(HANG_S) == 0


@pytest.fixture
async def page(console: str) -> AsyncIterator[Page]:
    """A browser whose user has logged in."""
    async with chromium() as browser:
        opened = await open_page(browser, console)
        wrong = watch_for_faults(opened, console)
        await opened.goto("/")
        await log_in(opened)
        await expect(opened.get_by_role("heading", level=1)).to_have_text("All members are ready.")
        yield opened
    assert [text for text in wrong if not re.search("status of 50[34]", text)] == [], "without a leader"


async def test_console_shows_scrubbing_and_lost_messages(page: Page) -> None:
    await page.get_by_role("link", name="Members").click()
    await expect(page.get_by_text("Scrub age")).to_have_count(3)
    shown = {"has_leader": True, "members": [{"name": "a", "ready": True, "integrity": {"lost_messages": 1}}]}
    script = "async (data) => (await import('/assets/members.js')).verdict(data)"
    assert (await page.evaluate(script, shown))[:2] == ["bad", "Some messages have no good copy left."]
    shown |= {"members": [{"name": "a", "ready": True}], "recovery": {"lost_entries": 1, "kept_messages": 2}}
    tone, headline, explanation = await page.evaluate(script, shown)
    assert (tone, headline) == ("warn", "Messages that a recovery could not place: 2.")
    assert explanation.startswith("A recovery has lost 1 of the log's entries.")


async def test_console_shows_member_failures_and_their_impact(page: Page, cluster: Cluster) -> None:
    heading, meaning = page.get_by_role("heading", level=1), page.locator(".verdict p")
    await page.get_by_role("link", name="Members").click()
    await page.get_by_text("Safe to stop").first.hover()
    card = page.locator("article").filter(has=page.get_by_role("heading", name="member-3"))
    calm = await card.evaluate("(card) => getComputedStyle(card).borderColor")
    cluster[3].kill()
    await expect(page.get_by_role("main")).to_contain_text("member-3 is unreachable.")
    await expect(page.get_by_text("Safe to stop", exact=True)).to_have_count(0)
    await expect(card).to_contain_text("Replication lagunknown")
    await expect(card).not_to_have_css("border-color", calm)
    await page.get_by_role("link", name="Overview").click()
    await expect(heading).to_have_text("member-3 is unreachable.")
    await expect(meaning).to_contain_text("no further failure")
    cluster[2].kill()
    await expect(heading).to_contain_text("no leader")
    await expect(meaning).to_contain_text("Confirmed messages are safe")
    await page.reload()  # the user is still logged in, though no member can say who it is
    await expect(heading).to_contain_text("no leader")
    await page.get_by_role("link", name="Queues").click()
    await expect(page.get_by_role("alert")).to_contain_text("it has no leader, or cannot be reached")
    await page.get_by_role("link", name="Overview").click()
    await cluster.restart()
    await expect(heading).to_have_text("All members are ready.")
