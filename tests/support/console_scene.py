"""The web console in front of a small shop's cluster in which nothing is left to chance.

Three members answer from one log in memory, and the clock moves only while `open_shop` makes traffic. So a page shows
the same each time: for pictures, and for tests that look at every page.
"""

import asyncio
import contextlib
import copy
import json
import random
from collections.abc import AsyncIterator
from dataclasses import replace
from importlib.metadata import version

from aiohttp import ClientSession, CookieJar
from msgspec import structs
from playwright.async_api import Page

from sybline.api.server import ApiServer
from sybline.client.access import Access
from sybline.console.history import EVERY_S
from sybline.console.serving import serve
from sybline.membership.configuration import MemberInfo
from sybline.service.context import CertificateInUse
from tests.support.api_server import Api, serving_api
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

SEED = 22
# Queue: messages that come and go between two samples, and the user whose program consumes it.
TRAFFIC = {
    "orders": (84, 52, "billing"),
    "emails": (31, 31, "mailer"),
    "thumbnails": (240, 240, "images"),
    "stock": (12, 12, "warehouse"),
    "reports": (2, 0, ""),
}
# Path of each page, and an element that is there once the page shows what it asked for.
PAGES = {
    "overview": ("/", "text=Client certificate expires in 9 days"),
    "queues": ("/queues", "tbody tr"),
    "queue": ("/queues?name=orders", "main:has(.consumers td) tbody .body"),
    "dead-letters": ("/dead-letters", "td:text('reached max attempts')"),
    "consumers": ("/consumers", "tbody tr"),
    "members": ("/members", "text=Peer certificate expires in 9 days"),
    "users": ("/users", "tbody tr"),
}


async def log_in(page: Page, user: str = ADMIN, password: str = ADMIN_PASSWORD) -> None:
    """Log in, on the page that every address shows first."""
    await page.get_by_label("User").fill(user)
    await page.get_by_label("Password").fill(password)
    await page.get_by_role("button", name="Log in").click()
    await page.get_by_role("link", name="Overview").wait_for()


async def show(page: Page, name: str) -> None:
    """Open one of PAGES, and wait until it shows what it asked for."""
    path, there = PAGES[name]
    await page.goto(path)
    await page.locator(there).first.wait_for()


@contextlib.asynccontextmanager
async def open_shop(*, samples: int) -> AsyncIterator[str]:
    """Serve the console for the time of a block, which gets its address; charts begin `samples` ago."""
    async with serving_api(cluster_id="shop-production") as api:
        members = tuple(MemberInfo(n, f"shop-{n - 1}", f"shop-{n - 1}:2222", voter=True) for n in (1, 2, 3))
        api.log.configuration = structs.replace(api.log.configuration, members=members)
        api.facts = replace(
            api.facts,
            version=version("sybline"),
            log_bytes=734_000_000,
            disk_free_bytes=41_000_000_000,
            certificates=_certificates(days=63),
        )
        followers = [_build_follower(api, member) for member in (2, 3)]
        for each in followers:
            await each.start()
        try:
            async with serve_console(api, *(f"127.0.0.1:{each.port}" for each in followers)) as console:
                await _trade(api, console, samples)
                yield console
        finally:
            for each in followers:
                await each.drain(0.0)


@contextlib.asynccontextmanager
async def serve_console(api: Api, *followers: str, is_secure: bool = False) -> AsyncIterator[str]:
    """Serve the console for the time of a block, which gets its address."""
    said = asyncio.get_running_loop().create_future()
    access = Access((api.address, *followers), "", "")
    console = asyncio.create_task(
        serve(access, "127.0.0.1:0", is_secure=is_secure, say=said.set_result, clock=api.clock)
    )
    try:
        await asyncio.wait({said, console}, return_when=asyncio.FIRST_COMPLETED)
        yield said.result()
    finally:
        console.cancel()
        await asyncio.wait({console})


def _build_follower(api: Api, member: int) -> ApiServer:
    """Return another member with the same log. It is asked for its status only."""
    log = copy.copy(api.log)
    log.is_leader = False
    log.membership = lambda: structs.replace(api.log.membership(), member=member)
    facts = replace(api.facts, certificates=_certificates(days=9 if member == 3 else 63))
    parts = replace(api.parts, log=log, member_health_info=lambda: facts)
    return ApiServer(parts, host="127.0.0.1", port=0, reflection=False)


def _certificates(*, days: int) -> tuple[CertificateInUse, ...]:
    return tuple(CertificateInUse(usage, days * 86_400.0, ends_soon=days < 14) for usage in ("clients", "peers"))


async def _trade(api: Api, console: str, samples: int) -> None:
    """Let programs publish and consume while somebody looks at the console."""
    chance = random.Random(SEED)
    async with contextlib.AsyncExitStack() as stack:
        shop = await stack.enter_async_context(api.client())
        for queue in (*TRAFFIC, "returns"):
            await shop.create_queue(queue, size=100_000, retry_limit=5)
        await shop.create_queue("payments", retry_limit=1, dead_letter=True)
        consumers = {}
        for queue, (_, out, user) in TRAFFIC.items():
            if user:
                await api.add_user(user, "CONSUMER")
                consumers[queue] = (out, await stack.enter_async_context(api.client(user)))
        await api.add_user("shop", "PRODUCER")
        await _fail(shop, "payments", messages=3)
        looking = await stack.enter_async_context(
            ClientSession(console, cookie_jar=CookieJar(unsafe=True), raise_for_status=True)
        )
        async with looking.post("/api/login", json={"user": ADMIN, "password": ADMIN_PASSWORD}):
            pass
        number = 1000
        held: dict[str, list[bytes]] = {queue: [] for queue in consumers}
        for _ in range(samples):
            api.log.advance(EVERY_S)
            batch = []
            for queue, (come, _, _) in TRAFFIC.items():
                for _ in range(round(come * chance.uniform(0.85, 1.15))):
                    number += 1
                    batch.append((queue, json.dumps({"id": number, "customer": chance.randrange(10**5)}).encode()))
            await shop.publish_batch(batch)
            for queue, (out, consumer) in consumers.items():
                if held[queue]:
                    await consumer.batch_ack(queue, held[queue])
                amount = round(out * chance.uniform(0.85, 1.15))
                held[queue] = [message for message, _ in await consumer.fetch(queue, amount)]
            async with looking.get("/api/queues"):
                pass


async def _fail(client: Client, queue: str, *, messages: int) -> None:
    """Publish messages, and give each back until it is a dead letter."""
    await client.publish_batch([(queue, b'{"card": "expired"}')] * messages)
    await client.batch_nack(queue, [message for message, _ in await client.fetch(queue, messages)])
