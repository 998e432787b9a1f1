"""The console's main pages load in Firefox without script errors."""

import json
from pathlib import Path

import pytest

from tests.integration.console.firefox import open_firefox
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.console_scene import open_shop

pytestmark = pytest.mark.integration

LOG_IN = f"""
document.querySelector("[name=user]").value = {json.dumps(ADMIN)};
document.querySelector("[name=password]").value = {json.dumps(ADMIN_PASSWORD)};
document.querySelector("form button").click();
"""


async def test_firefox_logs_in_and_shows_the_overview_a_queue_and_a_search(tmp_path: Path) -> None:
    async with open_shop(samples=3) as console, open_firefox(tmp_path) as tab:
        await tab.open(console)
        await tab.wait_text("h1", "Log in")
        await tab.run(LOG_IN)
        await tab.wait_text("h1", "All members are ready.")
        await tab.wait_text(".todo", "payments-dlq")
        await tab.run("document.querySelector('.todo a').click()")
        await tab.wait_text("h1", "reports")
        await tab.wait_text("tbody .body", "customer")
        await tab.run("document.querySelector('.finder input').value = 'EXPIRED card'")
        await tab.run("document.querySelector('.finder').requestSubmit()")
        await tab.wait_text(".found", "payments-dlq")
        assert tab.errors == []
