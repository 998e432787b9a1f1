"""Fixtures for tests that use the console in Chromium. A test module imports them, and has the mark `IN_ONE_BROWSER`.

Starting a browser costs more than most tests. So a module has one, and its consoles have one port, which keeps their
files in its cache. Each test has a member, a console and a tab of its own.
"""

import re
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio
from playwright.async_api import BrowserContext, Page

from tests.support.amqp import Amqp, serving_amqp
from tests.support.api_server import Api
from tests.support.browsers import chromium, open_context, watch_for_faults
from tests.support.client import Client
from tests.support.console_scene import serve_console
from tests.support.ports import free_port

__all__ = ["amqp", "api", "client", "context", "page", "port"]
IN_ONE_BROWSER = pytest.mark.asyncio(loop_scope="module")
HOSTILE = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def port() -> int:
    return free_port()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def context(port: int) -> AsyncIterator[BrowserContext]:
    async with chromium() as browser:
        yield await open_context(browser, f"http://127.0.0.1:{port}")


@pytest_asyncio.fixture(loop_scope="module")
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as started:
        yield started


@pytest.fixture
def api(amqp: Amqp) -> Api:
    return amqp.api


@pytest_asyncio.fixture(loop_scope="module")
async def client(api: Api) -> AsyncIterator[Client]:
    async with api.client() as connected:
        yield connected


@pytest_asyncio.fixture(loop_scope="module")
async def page(api: Api, context: BrowserContext, port: int) -> AsyncIterator[Page]:
    """A tab that shows the login."""
    await context.clear_cookies()
    async with serve_console(api, port=port) as console, await context.new_page() as opened:
        wrong = watch_for_faults(opened, console)
        await opened.goto("/")
        yield opened
    # What a member rejects is no fault of a page, nor is a member that takes too long on a slow machine.
    faults = [text for text in wrong if not re.search(r"status of (40[04]|504)", text)]
    assert not faults, faults
