"""The web console in front of a small shop's cluster in which nothing is left to chance.

Three members answer from one log in memory, and the clock moves only while `open_shop` makes traffic. So a page shows
the same each time: for pictures, and for tests that look at every page.
"""

import asyncio
import contextlib
import copy
import json
import random
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from importlib.metadata import version
from typing import Any

from aiohttp import ClientSession, CookieJar
from msgspec import structs
from playwright.async_api import Page, expect

from sybline.api.server import ApiServer
from sybline.cli.main import build_parser
from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection
from sybline.console.history import EVERY_S
from sybline.console.serving import serve
from sybline.console.single_sign_on import SignOnOptions
from sybline.membership.configuration import MemberInfo
from sybline.service.context import CertificateInUse
from sybline.v1 import admin_pb2, vhosts_pb2
from tests.support.amqp import Amqp, serving_amqp
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.schedules import occurrence
from tests.unit.broker.amqp.steps import pass_time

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
    "stream": ("/queues?name=ledger", "main:has(.readers td) tbody .body"),
    "exchanges": ("/exchanges", "tbody tr"),
    "exchange": ("/exchanges?name=events", "tbody tr"),
    "policies": ("/policies", "tbody tr"),
    "schedules": ("/schedules", "tbody tr"),
    "dead-letters": ("/dead-letters", "td a:text('reached max attempts')"),
    "sessions": ("/sessions", "tbody tr"),
    "connections": ("/connections", "tbody tr"),
    "members": ("/members", "text=Peer certificate expires in 9 days"),
    "users": ("/users", "tbody tr"),
    "vhosts": ("/vhosts", "tbody tr"),
}


async def log_in(page: Page, user: str = ADMIN, password: str = ADMIN_PASSWORD) -> None:
    """Log in, on the page that every address shows first."""
    await page.get_by_label("User").fill(user)
    await page.get_by_label("Password").fill(password)
    await page.get_by_role("button", name="Log in").click()
    await page.get_by_role("link", name="Overview").wait_for()


async def fill(page: Page, action: str, said: str, *, has_command: bool = True, **fields: str) -> None:
    """Fill in the open dialog, do what it offers, and check what it says then.

    The commands that it shows are some that `sybline` knows.
    """
    dialog = page.get_by_role("dialog")
    for name, value in fields.items():
        await dialog.locator(f"[name={name}]").fill(value)
    shown = dialog.locator(".command code")
    await expect(shown).to_be_visible(visible=has_command)
    for command in (await shown.inner_text()).split(" && ") if has_command else ():
        build_parser().parse_args(shlex.split(command)[1:])
    await dialog.get_by_role("button", name=action, exact=True).click()
    await expect(dialog.get_by_role("status")).to_have_text(said)
    await dialog.get_by_role("button", name="Close").click()


async def move_to(page: Page, path: str) -> None:
    """Open an address as a link does, which is much quicker than loading it. No element of the last page remains."""
    script = """(path) => {
      document.querySelector("main").replaceChildren();
      history.pushState(null, "", path);
      dispatchEvent(new Event("popstate"));
    }"""
    await page.evaluate(script, path)


async def show(page: Page, name: str) -> None:
    """Open one of PAGES, and wait until it shows what it asked for."""
    path, there = PAGES[name]
    await move_to(page, path)
    await page.locator(there).first.wait_for()
    if name == "connections":
        await page.get_by_role("button", name="3 channels").click()


@contextlib.asynccontextmanager
async def administer(api: Api) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
    """Yield `Connection.call` with a session of the administrator."""
    connection = Connection(Access((api.address,), ADMIN, ADMIN_PASSWORD))
    try:
        yield connection.call
    finally:
        await connection.close()


async def report_activity(api: Api, *, after_s: float) -> None:
    """Let time pass, and have the member report the rates since its last report."""
    api.log.advance(after_s)
    api.server.services.activity.sample()
    await api.server.services.activity.report()


@contextlib.asynccontextmanager
async def open_shop(*, samples: int) -> AsyncIterator[str]:
    """Serve the console for the time of a block, which gets its address; charts begin `samples` ago."""
    async with serving_amqp(cluster_id="shop-production") as amqp:
        api = amqp.api
        members = tuple(MemberInfo(n, f"shop-{n - 1}", f"shop-{n - 1}:2222", voter=True) for n in (1, 2, 3))
        api.log.configuration = structs.replace(api.log.configuration, members=members)
        api.health_info = replace(
            api.health_info,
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
                await _trade(amqp, console, samples)
                await _trade_by_amqp(amqp)
                yield console
        finally:
            for each in followers:
                await each.drain(0.0)


@contextlib.asynccontextmanager
async def serve_console(
    api: Api, *followers: str, port: int = 0, is_secure: bool = False, sign_on: SignOnOptions | None = None
) -> AsyncIterator[str]:
    """Serve the console for the time of a block, which gets its address."""
    said = asyncio.get_running_loop().create_future()
    access = Access((api.address, *followers), "", "")
    console = asyncio.create_task(
        serve(access, f"127.0.0.1:{port}", is_secure=is_secure, sign_on=sign_on, say=said.set_result, clock=api.clock)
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
    health_info = replace(api.health_info, certificates=_certificates(days=9 if member == 3 else 63))
    api_context = replace(api.api_context, log=log, member_health_info=lambda: health_info)
    return ApiServer(api_context, host="127.0.0.1", port=0, reflection=False)


def _certificates(*, days: int) -> tuple[CertificateInUse, ...]:
    return tuple(CertificateInUse(usage, days * 86_400.0, ends_soon=days < 14) for usage in ("clients", "peers"))


async def _trade(amqp: Amqp, console: str, samples: int) -> None:
    """Let programs publish and consume while somebody looks at the console."""
    api, chance = amqp.api, random.Random(SEED)
    ledger = await (await amqp.connect(properties={"connection_name": "accounting"})).channel()
    await ledger.call("queue.declare", queue="ledger", durable=True, arguments={"x-queue-type": "stream"})
    await ledger.call("basic.qos", prefetch_count=1_000)
    await ledger.call("basic.consume", queue="ledger", arguments={"x-stream-reader": "accounting"})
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
            await pass_time(amqp, EVERY_S)
            batch = []
            for queue, (come, _, _) in TRAFFIC.items():
                for _ in range(round(come * chance.uniform(0.85, 1.15))):
                    number += 1
                    batch.append((queue, json.dumps({"id": number, "customer": chance.randrange(10**5)}).encode()))
            await shop.publish_batch([*batch, *(("ledger", body) for _, body in batch[:6])])
            *_, last = [await ledger.receive() for _ in range(6)]
            ledger.send("basic.ack", delivery_tag=last["delivery_tag"], multiple=True)
            for queue, (out, consumer) in consumers.items():
                if held[queue]:
                    await consumer.batch_ack(queue, held[queue])
                amount = round(out * chance.uniform(0.85, 1.15))
                held[queue] = [message for message, _ in await consumer.fetch(queue, amount)]
            async with looking.get("/api/queues"):
                pass


async def _trade_by_amqp(amqp: Amqp) -> None:
    """Add an AMQP program, another tenant, policies and a backup. Too little time passes for a further sample."""
    async with administer(amqp.api) as call:
        limits = vhosts_pb2.VhostLimits(max_connections=50, max_queues=200, max_bytes=5_000_000_000)
        await call("Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name="partners", description="B2B", limits=limits))
        for policy in (
            vhosts_pb2.Policy(name="orders", pattern="^orders", definition='{"message-ttl": 86400000}'),
            vhosts_pb2.Policy(name="cap", pattern="^orders$", definition='{"max-length": 50000}', operator=True),
        ):
            await call("Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=policy))
        await call("RecordBackup", admin_pb2.RecordBackupRequest(id="20270101T020000Z-48213"))
    connection = await amqp.connect(properties={"connection_name": "audit-worker"})
    publisher, consumer, idle = [await connection.channel() for _ in range(3)]
    await publisher.call("confirm.select")
    await idle.call("tx.select")
    await consumer.call("basic.qos", prefetch_count=50)
    await consumer.call("queue.declare", queue="audit", durable=True)
    for exchange, kind, key, arguments in (
        ("events", "topic", "order.#", {}),
        ("regions", "headers", "", {"x-match": "any", "region": "eu"}),
    ):
        await consumer.call("exchange.declare", exchange=exchange, exchange_type=kind, durable=True)
        await consumer.call("queue.bind", queue="audit", exchange=exchange, routing_key=key, arguments=arguments)
    await consumer.call("exchange.bind", destination="regions", source="events", routing_key="customer.*")
    await consumer.call("basic.consume", queue="audit")
    await report_activity(amqp.api, after_s=0.5)
    for key in ["order.paid"] * 12 + ["ordre.paid"]:
        publisher.publish(key, b"{}", exchange="events")
    for _ in range(12):
        await consumer.receive()
    publisher.publish("audit", b"", headers=occurrence(0, 4_102_444_800_000))
    await publisher.call("basic.qos")  # It waits for the publishes.
    await report_activity(amqp.api, after_s=0.5)


async def _fail(client: Client, queue: str, *, messages: int) -> None:
    """Publish messages, and give each back until it is a dead letter."""
    await client.publish_batch([(queue, b'{"card": "expired"}')] * messages)
    await client.batch_nack(queue, [message for message, _ in await client.fetch(queue, messages)])
