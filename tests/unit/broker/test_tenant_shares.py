"""One tenant tries to exhaust each shared resource, while another connects, declares, publishes and consumes."""

import asyncio
import base64
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
import pytest

from sybline import limits
from sybline.delivery.vhost_turns import WINDOW_MESSAGES
from sybline.state_machine import commands as c
from sybline.state_machine.batches import count_published, entry_as_single_publish
from sybline.state_machine.replies import Done, Reason, Rejected
from sybline.util.memory_budget import MemoryBudget
from sybline.v1 import mq_pb2, streams_pb2
from tests.support import raw_http2 as h2
from tests.support.amqp import Amqp, Channel, Method, body_frames, header_frame, serving_amqp
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.replicas import PASSWORD
from tests.support.tenants import add_tenant, add_vhost, call, confirming, drain, publish
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.management.management_site import serving_management
from tests.unit.broker.rest.rest_site import HOST, serving_rest_of

pytestmark = pytest.mark.slow

MOST = 20  # Each maximum is lowered to this.
LARGE = bytes(1_000_000)


class Refused(Exception):
    """The member has closed a stream, a channel or a connection."""


def check(reply: Method) -> None:
    if reply.name.endswith(".close"):
        raise Refused(reply["reply_text"])


class Tenant:
    """A user in a virtual host of the same name, with a queue `q`. Each `add_…` takes one more of a resource."""

    def __init__(self, name: str, channel: Channel, client: Client, raw: h2.RawClient) -> None:
        self.name, self.channel, self.client = name, channel, client
        self.raw = raw

    async def add_queue(self, name: str) -> None:
        check(await self.channel.ask("queue.declare", queue=name, durable=True))

    async def add_exchange(self, name: str) -> None:
        check(await self.channel.ask("exchange.declare", exchange=name))

    async def add_binding(self, name: str) -> None:
        check(await self.channel.ask("queue.bind", queue="q", exchange="amq.topic", routing_key=name))

    async def add_pattern(self, name: str) -> None:
        await self.add_binding(f"{name}.*")

    async def add_consumer(self, name: str) -> None:
        check(await self.channel.ask("basic.consume", queue="q", consumer_tag=name))

    async def add_channel(self, name: str) -> None:
        check(await Channel(self.channel.client, 100 + int(name)).ask("channel.open"))

    async def add_policy(self, name: str) -> None:
        policy = {"name": name, "pattern": "^none$", "definition": '{"max-length": 1}'}
        await call(self.client, self.name, "PutPolicy", policy=policy)

    async def add_claim(self, name: str) -> None:
        await call(self.client, self.name, "SetClaim", name=name, owner={"name": "controller"})

    async def add_idempotency_key(self, name: str) -> None:
        metadata = (*self.client.metadata, ("syb-vhost", self.name), ("syb-idempotency-key", name))
        await self.client.stub.SubmitMessage(mq_pb2.MessageInfo(routingKey="q", data=b"1"), metadata=metadata)

    async def add_reader(self, name: str) -> None:
        check(await self.channel.ask("queue.declare", queue="s", durable=True, arguments={"x-queue-type": "stream"}))
        await call(self.client, self.name, "FetchMessages", queue="s", stream={"reader": name})

    async def add_stream(self, name: str) -> None:
        metadata = (*self.client.metadata, ("syb-vhost", self.name))
        request = h2.message(streams_pb2.ConsumeRequest(queue="q", keepalive=True).SerializeToString())
        raw, stream = self.raw, 2 * int(name) + 1
        raw.send(h2.headers(stream, "/sybline.v1.Streams/Consume", metadata), h2.data(stream, request, ends=False))
        await raw.until(lambda: raw.bodies[stream] or "grpc-status" in raw.fields[stream])
        if not raw.bodies[stream]:
            raise Refused(raw.fields[stream]["grpc-message"])


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp(budget=MemoryBudget(spare_bytes=64 * limits.MIB)) as serving:
        yield serving


@contextlib.asynccontextmanager
async def tenant(amqp: Amqp, name: str, **settings: Any) -> AsyncIterator[Tenant]:
    await add_tenant(amqp.api, name, add_vhost(amqp.api, name, **settings))
    async with Client(amqp.api.address) as client, h2.raw_client(amqp.api.server.port) as raw:
        await client.login(name, name)
        yield Tenant(name, await confirming(amqp, "q", user=name, virtual_host=name), client, raw)


async def work(quiet: Tenant, body: bytes = b"order") -> None:
    await quiet.add_queue("orders")
    assert await publish(quiet.channel, "orders", body) == "basic.ack"
    await quiet.channel.call("basic.consume", queue="orders")
    assert (await quiet.channel.receive()).body == body


# --- counts ---
# The maximum, how to take one more, and how many a new tenant has.
COUNTS: dict[str, tuple[str, Callable[[Tenant, str], Awaitable[None]], int]] = {
    "queues": ("QUEUES_MAX", Tenant.add_queue, 1),
    "exchanges": ("EXCHANGES_MAX", Tenant.add_exchange, 0),
    "bindings": ("BINDINGS_MAX", Tenant.add_binding, 1),
    "wildcard patterns": ("ALL_TOPIC_PATTERNS_MAX", Tenant.add_pattern, 0),
    "policies": ("POLICIES_MAX", Tenant.add_policy, 0),
    "claims": ("CLAIMS_MAX", Tenant.add_claim, 0),
    "idempotency keys": ("IDEMPOTENCY_KEYS_MAX", Tenant.add_idempotency_key, 0),
    "named readers": ("NAMED_READERS_MAX", Tenant.add_reader, 0),
    "consumers": ("AMQP_CONSUMERS_MAX", Tenant.add_consumer, 0),
    "streaming RPCs": ("LONG_CALLS_MAX", Tenant.add_stream, 0),
    "channels": ("AMQP_SHARED_CHANNELS", Tenant.add_channel, 1),
}


@pytest.mark.parametrize(
    ("what", "max_share"), [(what, share) for what in COUNTS for share in (50, None) if share or what != "channels"]
)
async def test_resource_leak_affects_only_its_own_tenant(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch, what: str, max_share: int | None
) -> None:
    maximum, add, used = COUNTS[what]
    monkeypatch.setattr(limits, maximum, MOST)
    allowed = MOST * (max_share or 100) // 100
    async with tenant(amqp, "leaky", max_share=max_share) as leaky:
        for number in range(used, allowed):
            await add(leaky, str(number))
        async with tenant(amqp, "quiet") as quiet:
            await add(quiet, "1")
            await work(quiet)
            named = (
                rf"{what}.* \(max_share\) has reached the limit of {allowed}"
                if max_share
                else f"limit.*{what}|{what}.*limit"
            )
            with pytest.raises((Refused, grpc.aio.AioRpcError), match=named):
                await add(leaky, str(allowed))


@pytest.mark.parametrize(("max_share", "allowed"), [(50, MOST // 2), (None, MOST)])
async def test_one_tenants_users_cannot_exhaust_the_role_limit(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch, max_share: int | None, allowed: int
) -> None:
    monkeypatch.setattr(limits, "ROLES_MAX", MOST)
    leaky, quiet = add_vhost(amqp.api, "leaky", max_share=max_share), add_vhost(amqp.api, "quiet")

    def declare(vhost: c.Caller, name: str) -> object:
        return amqp.api.log.apply(c.ApplyUser(vhost, name, c.Owner("operator", ""), "", (), "{}", (), PASSWORD, "1", 0))

    assert [declare(leaky, f"leaky.{number}") for number in range(allowed)] == [Done()] * allowed
    named = "roles of the virtual host (max_share)" if max_share else "roles"
    assert declare(leaky, "leaky.more") == Rejected(Reason.LIMIT, named, (allowed,))
    assert declare(quiet, "quiet.1") == Done()
    amqp.api.log.machine.check_invariants()


async def test_new_vhosts_can_declare_only_a_few_exchanges_in_total_once_the_cluster_limit_is_reached(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXCHANGES_MAX", 8)
    for name, count in (("first", 8), ("second", 2), ("third", 0)):
        async with tenant(amqp, name) as each:
            for number in range(count):
                await each.add_exchange(str(number))
            with pytest.raises(Refused, match="exchanges has reached the limit of 8"):
                await each.add_exchange("more")


async def test_closed_channels_and_consumers_no_longer_count_toward_the_vhost_quota(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "AMQP_CONSUMERS_MAX", 10)
    monkeypatch.setattr(limits, "AMQP_SHARED_CHANNELS", 10)
    add_vhost(amqp.api, "shop", max_share=10)
    for closes_channel in (True, False, True):
        channel = await confirming(amqp, "q", virtual_host="shop")
        await channel.call("basic.consume", queue="q")
        await (channel if closes_channel else channel.client).close()


async def test_reply_queues_count_toward_the_queue_quota_of_their_own_vhost(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUES_MAX", 4)
    for name in ("leaky", "quiet"):
        await add_tenant(amqp.api, name, add_vhost(amqp.api, name), "PRODUCER")
    await confirming(amqp, "a", "b", virtual_host="leaky")
    leaky, quiet = [await amqp.channel(name, virtual_host=name) for name in ("leaky", "quiet")]
    await quiet.call("basic.consume", queue=limits.DIRECT_REPLY_TO, no_ack=True)
    with pytest.raises(Refused, match="has reached the limit of 2"):
        check(await leaky.ask("basic.consume", queue=limits.DIRECT_REPLY_TO, no_ack=True))


# --- ports ---
async def test_concurrent_grpc_calls_are_limited_by_the_vhost_quota(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE_MAX", MOST)
    async with tenant(amqp, "leaky", max_share=50) as leaky, tenant(amqp, "quiet") as quiet:
        for _ in range(MOST):
            await leaky.add_policy("finished")
        for number in range(MOST // 2):
            await leaky.add_stream(str(number))
        with pytest.raises(grpc.aio.AioRpcError, match=r"concurrent calls .*max_share.* limit of 10"):
            await leaky.add_policy("excess")
        await quiet.add_policy("1")
        await work(quiet)


async def test_grpc_connections_beyond_the_vhost_quota_are_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CLIENT_CONNECTIONS_MAX", MOST)
    async with (
        serving_amqp() as amqp,
        tenant(amqp, "leaky", max_share=25) as leaky,
        contextlib.AsyncExitStack() as leaked,
    ):
        connections = amqp.api.server.engine._shared.connections
        await wait_for(lambda: len(connections) == 2, what="the tenant's own two connections")

        async def leak() -> None:
            channel = grpc.aio.insecure_channel(amqp.api.address, [("grpc.use_local_subchannel_pool", 1)])
            await leaked.enter_async_context(channel)
            metadata = (*leaky.client.metadata, ("syb-vhost", "leaky"))
            await channel.unary_unary("/sybline.v1.Queues/ListQueues")(b"", metadata=metadata, timeout=HANG_S)

        for _ in range(5):
            await leak()
        for _ in range(MOST):
            with pytest.raises(grpc.aio.AioRpcError, match=r"gRPC connections .*max_share.* limit of 5"):
                await leak()
            await wait_for(lambda: len(connections) == 2 + 5, what="the rejected connection closes")
        async with tenant(amqp, "quiet") as quiet:
            await quiet.add_policy("1")
        await leaked.aclose()
        await wait_for(lambda: len(connections) == 2, what="the leaked connections close")
        await leak()


@pytest.mark.parametrize(
    ("serving", "path"),
    [
        (serving_rest_of, "/api/v1/info/queues/q"),
        (serving_management, "/api/queues/{}"),
        (serving_management, "/api/whoami"),
    ],
)
async def test_http_connections_beyond_the_vhost_quota_are_closed(amqp: Amqp, serving: Any, path: str) -> None:
    async with (
        tenant(amqp, "leaky", max_share=25),
        tenant(amqp, "quiet"),
        serving(amqp.api, capacity=MOST) as site,
        contextlib.AsyncExitStack() as leaked,
    ):

        async def leak(vhost: str, login: str = "") -> bytes:
            """Return the status line of a success, or else all that arrives until the member closes."""
            reader, writer = await asyncio.open_connection(HOST, site.port)
            leaked.callback(writer.close)
            basic = base64.b64encode((login or f"{vhost}:{vhost}").encode()).decode()
            headers = f"host: {HOST}\r\nsyb-vhost: {vhost}\r\nauthorization: Basic {basic}\r\n"
            writer.write(f"GET {path.format(vhost)} HTTP/1.1\r\n{headers}\r\n".encode())
            async with asyncio.timeout(HANG_S):
                line = await reader.readline()
                return line if b" 200 " in line else await reader.read()

        for _ in range(5):
            assert b"200 OK" in await leak("leaky")
        for _ in range(MOST):
            assert b"HTTP connections of the virtual host (max_share) has reached the limit of 5" in await leak("leaky")
        assert b"200 OK" in await leak("quiet")
        assert b"200 OK" in await leak("leaky", f"{ADMIN}:{ADMIN_PASSWORD}")


# --- headers ---
@pytest.mark.parametrize(("size", "max_share", "stored"), [(3_000, None, 1), (900, 10, 5), (900, None, 8)])
async def test_headers_count_toward_max_bytes(amqp: Amqp, size: int, max_share: int | None, stored: int) -> None:
    async with tenant(amqp, "shop", max_bytes=5_000, max_share=max_share) as shop:
        for _ in range(2):
            replies = [await publish(shop.channel, "q", headers={"note": "x" * size}) for _ in range(8)]
            assert replies.count("basic.ack") == len(await drain(shop.channel, "q")) == stored


async def test_headers_of_a_dead_letter_count_toward_max_bytes_until_it_is_purged(amqp: Amqp) -> None:
    async with tenant(amqp, "shop", max_bytes=5_000) as shop:
        channel, headers = shop.channel, {"note": "x" * 3_000}
        arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"}
        await channel.call("queue.declare", queue="work", durable=True, arguments=arguments)
        await publish(channel, "work", headers=headers)
        await channel.call("basic.get", queue="work")
        channel.send("basic.reject", delivery_tag=1, requeue=False)
        assert (await channel.call("queue.declare", queue="q", passive=True))["message_count"] == 1
        assert await publish(channel, "work", headers=headers) == "basic.nack"
        await channel.call("queue.purge", queue="q")
        assert await publish(channel, "work", headers=headers) == "basic.ack"


# --- memory ---
async def hang(amqp: Amqp, user: str, vhost: str) -> Channel:
    """Return the channel of a worker that does not read its socket."""
    worker = await amqp.channel(user, virtual_host=vhost)
    worker.client.writer.transport.pause_reading()
    served = amqp.connection_of(worker.client).wire._transport.get_extra_info("socket")
    served.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
    return worker


@pytest.mark.parametrize("max_share", [25, None])
async def test_consumers_that_stop_reading_cannot_exhaust_other_tenants_send_buffers(
    amqp: Amqp, max_share: int | None
) -> None:
    sending = amqp.api.api_context.in_flight.sending
    for name in ("hung", "also-hung"):
        vhost = add_vhost(amqp.api, name, max_share=max_share)
        await publish(await confirming(amqp, "q", virtual_host=name), "q", *[LARGE] * 10)
        for number in range(10):
            await add_tenant(amqp.api, user := f"{name}-{number}", vhost)
            worker = await hang(amqp, user, name)
            worker.send("basic.qos", prefetch_count=1)
            worker.send("basic.consume", queue="q")
        await wait_for(lambda vhost=vhost: vhost.vhost in sending._waiters, what="its memory is used up")
    assert [*sending._held_by_vhost.values()] == [(2 if max_share else 8) * len(LARGE), 2 * len(LARGE)]
    async with tenant(amqp, "quiet") as quiet:
        await work(quiet, LARGE)


async def test_write_buffer_stays_bounded_with_large_headers_for_a_consumer_that_stops_reading(amqp: Amqp) -> None:
    async with tenant(amqp, "shop") as shop:
        await publish(shop.channel, "q", *[b"1"] * 100, headers={"note": "x" * 60_000})
        worker = await hang(amqp, "shop", "shop")
        worker.send("basic.consume", queue="q")
        wire = amqp.connection_of(worker.client).wire
        await wait_for(lambda: not wire.writable.is_set(), what="a full socket")
        assert wire._transport.get_write_buffer_size() < limits.MIB


@pytest.mark.parametrize("max_share", [25, None])
async def test_stalled_uploads_cannot_exhaust_receive_memory(amqp: Amqp, max_share: int | None) -> None:
    vhost = add_vhost(amqp.api, "stalled", max_share=max_share)
    for user in "abcde":
        await add_tenant(amqp.api, user, vhost)
        channel = await amqp.channel(user, virtual_host="stalled")
        channel.send("basic.publish", routing_key="q")
        channel.client.write(header_frame(1, len(LARGE)) + body_frames(1, LARGE[:100_000]))
    await wait_for(lambda: amqp.api.api_context.in_flight.receiving._waiters, what="its memory is used up")
    async with tenant(amqp, "quiet") as quiet:
        await work(quiet, LARGE)


async def test_http_uploads_wait_when_their_vhost_has_used_its_memory_quota(amqp: Amqp) -> None:
    message = {"routing_key": "q", "payload": "x" * len(LARGE), "payload_encoding": "string", "properties": {}}
    receiving = amqp.api.api_context.in_flight.receiving
    async with tenant(amqp, "busy", max_share=25), tenant(amqp, "quiet"), serving_management(amqp.api) as site:

        def upload(name: str) -> "asyncio.Task[object]":
            return asyncio.create_task(site.change("POST", f"/exchanges/{name}/amq.default/publish", message, name))

        amqp.api.log.released.clear()
        uploads = [upload("busy") for _ in range(3)]
        await wait_for(lambda: receiving._waiters, what="its memory is used up")
        uploads.append(upload("quiet"))
        await wait_for(lambda: len(receiving._held_by_vhost) == 2, what="the other tenant's upload is read")
        amqp.api.log.released.set()
        await asyncio.gather(*uploads)
        await wait_for(lambda: not receiving._held, what="all is released")


# --- admission ---
async def test_flooding_tenants_messages_stay_in_order_and_delay_other_tenants_by_a_bounded_amount(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline.delivery.vhost_turns._STALL_S", HANG_S)
    log, each_sends = amqp.api.log, 1_000
    async with tenant(amqp, "noisy") as noisy, tenant(amqp, "quiet") as quiet:
        flooders = [await amqp.channel("noisy", virtual_host="noisy") for _ in range(6)]
        amqp.api.clock.now_s += 1.0
        await publish(quiet.channel, "q")
        log.released.clear()
        log.proposed.clear()
        for sender, channel in enumerate(flooders):
            for number in range(each_sends):
                channel.publish("q", b"%d %d" % (sender, number))
        publishers = [amqp.connection_of(each.client).publisher for each in flooders]
        await wait_for(lambda: all(each._added for each in publishers), what="the flood")
        quiet.channel.publish("q", b"urgent")
        await wait_for(
            lambda: any(
                b"urgent" in bytes(entry_as_single_publish(each).bodies)
                for each in log.proposed
                if entry_as_single_publish(each)
            ),
            what="its turn",
        )
        assert sum(map(count_published, log.proposed)) <= 2 * WINDOW_MESSAGES
        log.released.set()
        await noisy.channel.call("basic.consume", queue="q", no_ack=True)
        bodies = [(await noisy.channel.receive()).body.split() for _ in range(each_sends * len(flooders))]
    for sender in range(len(flooders)):
        assert [int(number) for each, number in bodies if int(each) == sender] == list(range(each_sends))
