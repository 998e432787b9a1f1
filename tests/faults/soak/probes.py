"""Clients that wait for the timers which healthy workers never reach. They run beside those workers."""

import asyncio
import contextlib
import ssl
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any, Final

import grpc
import pika
import pytest

import sybline
from sybline.v1 import accounts_pb2, accounts_pb2_grpc, streams_pb2
from tests.faults.soak import programs, timers
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.issuer import Issuer
from tests.support.redis_server import RedisServer

CHOSEN_S: Final = 4  # For the timers that users choose.
LATE_S_MAX: Final = 50.0  # A busy machine needs much, but a timer that was not shortened needs more.
_EARLIEST: Final = 0.85  # Ages have a jitter of a tenth.
_PROBE_S: Final = 400.0


@contextlib.asynccontextmanager
async def lasting(timer: str, seconds: float = 0) -> AsyncIterator[None]:
    """Count a firing. The block starts the timer and waits for its effect, which must be neither early nor late."""
    seconds, began_s = seconds or timers.seconds(timer), time.monotonic()
    async with asyncio.timeout(seconds + LATE_S_MAX):
        yield
    assert (took_s := time.monotonic() - began_s) >= _EARLIEST * seconds, f"{timer} fired after {took_s:.1f} s"
    timers.record(timer)


async def poll(ask: Callable[[], Awaitable[Any]], is_over: Callable[[Any], object] = lambda _: False) -> None:
    """Ask until the response is the awaited one, or an error."""
    while not is_over(await ask()):
        await asyncio.sleep(1)


@contextlib.contextmanager
def ending_with(code: str) -> Iterator[None]:
    try:
        yield
    except grpc.aio.AioRpcError as error:
        if error.code().name != code:
            raise


async def report(probe: Callable[..., Awaitable[None]], *arguments: Any) -> list[str]:
    """Run a probe, and return its failure as a finding."""
    (error,) = await asyncio.gather(asyncio.wait_for(probe(*arguments), _PROBE_S), return_exceptions=True)
    if error is None:
        return []
    traceback.print_exception(error)
    return [f"{probe.__name__}: {error!r}"]


async def repeat(probe: Callable[[str], Awaitable[None]]) -> list[str]:
    """Run a probe as often as a timer must fire. The runs overlap, and each gets a name for its queue."""

    async def run(number: int) -> list[str]:
        await asyncio.sleep(6 * number)
        return await report(probe, f"{probe.__name__}-{number}")

    return [each for found in await asyncio.gather(*map(run, range(timers.FIRINGS_MIN))) for each in found]


async def who_am_i(client: Client) -> Any:
    stub = accounts_pb2_grpc.AccountsStub(client.channel)
    return await stub.WhoAmI(accounts_pb2.WhoAmIRequest(), metadata=client.metadata)


async def consume(client: Client, queue: str) -> Any:
    """Open a consumer that never acks or resumes."""
    call = client.channel.stream_stream("/sybline.v1.Streams/Consume")(metadata=client.metadata)
    await call.write(streams_pb2.ConsumeRequest(queue=queue, credit=1).SerializeToString())
    return call


class Probes:
    """Each public method is a probe."""

    def __init__(self, cluster: Cluster, broker: "sybline.Broker", issuer: Issuer, url: str, ca: Path) -> None:
        self._cluster, self._broker, self._issuer, self._url, self._ca = cluster, broker, issuer, url, ca
        self._backup = asyncio.Lock()

    def __iter__(self) -> Iterator[Callable[[str], Awaitable[None]]]:
        return (getattr(self, name) for name in vars(Probes) if not name.startswith("_"))

    @contextlib.asynccontextmanager
    async def _log_in(self, *login: str) -> AsyncIterator[Client]:
        async with Client(self._cluster[1].address, trust=self._cluster.trust) as client:
            await client.login(*login)
            yield client

    async def _fill(self, queue: str, **options: Any) -> None:
        await self._broker.create_queue(queue, **options)
        await self._broker.publish(queue, b"x")

    async def _wait_for(self, queue: str, is_over: Callable[[Any], object]) -> None:
        await poll(lambda: self._broker.queue_info(queue), is_over)

    async def _wait_for_deletion(self, queue: str) -> None:
        with pytest.raises(sybline.BrokerError, match="does not exist"):
            await poll(lambda: self._broker.queue_info(queue))

    # --- logins ---
    async def idle_session(self, _: str) -> None:
        token_s, listing = timers.seconds("sessions.token_duration_s"), accounts_pb2.ListSessionsRequest(page_size=1000)
        async with lasting("RESUME_WINDOW_MS", token_s + timers.seconds("RESUME_WINDOW_MS")):
            async with lasting("sessions.token_duration_s"), self._log_in() as client:
                session = (await who_am_i(client)).session
                with ending_with("UNAUTHENTICATED"):
                    await poll(lambda: who_am_i(client))
            await poll(
                lambda: self._broker._connection.call("Accounts.ListSessions", listing),
                lambda found: all(each.id != session for each in found.sessions),
            )

    async def replaced_token(self, _: str) -> None:
        async with self._log_in() as client:
            await asyncio.sleep(CHOSEN_S)
            async with lasting("OLD_TOKEN_GRACE_MS"):
                old = client.metadata
                await client.login(resume=True)
                client.metadata = old
                with ending_with("UNAUTHENTICATED"):
                    await poll(lambda: who_am_i(client))

    async def expiring_jwt(self, _: str) -> None:
        async with lasting("JWT", timers.CREDENTIAL_S), self._log_in() as client:
            token = self._issuer.token(timers.CREDENTIAL_S)
            with ending_with("UNAUTHENTICATED"):
                while True:
                    await client.login("ann", token)
                    with ending_with("UNAUTHENTICATED"):
                        await poll(lambda: who_am_i(client))

    async def rotated_password(self, name: str) -> None:
        async def apply(version: str, expected_owner: str) -> None:
            request = accounts_pb2.ApplyUserRequest(
                username=name,
                owner={"name": "soak"},
                expected_owner=expected_owner,
                password=ADMIN_PASSWORD + version,
                password_version=version,
                grace_ms=CHOSEN_S * 1000,
            )
            await self._broker._connection.call("Accounts.ApplyUser", request)

        await apply("1", "")
        async with self._log_in(name, ADMIN_PASSWORD + "1") as client, lasting("password grace", CHOSEN_S):
            await apply("2", "soak")
            with ending_with("UNAUTHENTICATED"):
                await poll(lambda: client.login(name, ADMIN_PASSWORD + "1", resume=True))

    # --- leases ---
    async def fetched_message(self, name: str) -> None:
        await self._fill(name)
        async with self._log_in() as client:
            async with lasting("queues.lease_s"):
                ((message_id, _),) = await client.fetch(name, 1)
                await self._wait_for(name, lambda queue: queue.ready)
            await client.login(resume=True)
            await client.ack(name, message_id)
            for _ in range(8):  # The session outlives the memory of its ack.
                await asyncio.sleep(timers.seconds("RETRY_WINDOW_MS") / 4)
                await client.login(resume=True)

    async def hung_job(self, name: str) -> None:
        await self._fill(name)
        async with lasting("LEASE_RENEWAL_MS_MAX"), self._broker.consume(name, prefetch=1) as consumer:
            await anext(consumer)
            consumer.set_prefetch(0)
            await self._wait_for(name, lambda queue: queue.ready)

    async def hung_amqp_job(self, name: str) -> None:
        def hang() -> None:
            parameters = pika.URLParameters(self._cluster.amqp_url(2))
            parameters.ssl_options = pika.SSLOptions(ssl.create_default_context(cafile=self._ca), "127.0.0.1")  # noqa: TID251 - as in an application
            with pika.BlockingConnection(parameters) as connection:
                (channel := connection.channel()).basic_consume(name, lambda *_: None)
                with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="timed out"):
                    channel.start_consuming()

        await self._fill(name)
        async with lasting("amqp.consumer_timeout_s"):
            await asyncio.to_thread(hang)
            await self._wait_for(name, lambda queue: queue.ready)

    async def failing_job(self, name: str) -> None:
        def handle(message: "sybline.Message") -> None:
            if message.failures < 5:
                raise ValueError("a failing job")
            consumer.stop()

        await self._fill(name)
        first_s, longest_s = timers.VALUES["RETRY_DELAY_S"]
        async with lasting("RETRY_DELAY_S", first_s + 3 * longest_s):
            await (consumer := self._broker.consume(name)).run(handle, on_error=lambda *_: None)

    # --- connections ---
    async def aging_rpc(self, name: str) -> None:
        await self._broker.create_queue(name)
        async with self._log_in() as client, lasting("STREAM_AGE_S_MAX"):
            await poll(
                (await consume(client, name)).read, lambda raw: streams_pb2.ConsumeResponse.FromString(raw).ending
            )

    async def hung_rpc(self, name: str) -> None:
        await self._fill(name)
        parts = "grpc.connection_age_s", "STREAM_AGE_S_MAX", "LEASE_RENEWAL_MS_MAX", "CONNECTION_GRACE_S"
        async with lasting("CONNECTION_GRACE_S", sum(map(timers.seconds, parts))), self._log_in() as client:
            with ending_with("UNAVAILABLE"):
                await poll((await consume(client, name)).read)

    async def idle_http_connection(self, _: str) -> None:
        context, port = self._cluster.trust.http_context, self._cluster[3].http_port
        async with lasting("PROXY_KEEP_ALIVE_S"):
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
            with contextlib.closing(writer):
                writer.write(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")
                assert (await reader.read()).startswith(b"HTTP/1.1 ")

    async def abandoned_backup(self, _: str) -> None:
        async with self._backup, self._log_in() as client, lasting("BACKUP_IDLE_S_MAX"):
            call = client.channel.stream_stream("/sybline.v1.Backups/ReadSnapshot")(metadata=client.metadata)
            await call.read()
            assert "no request" in await call.details()

    # --- queues and streams ---
    async def repeated_publish(self, name: str) -> None:
        async def publish() -> Any:
            await self._broker.publish(name, b"x", idempotency_key=name)
            return await self._broker.queue_info(name)

        await self._broker.create_queue(name)
        async with lasting("IDEMPOTENCY_WINDOW_MS"):
            await poll(publish, lambda queue: queue.ready > 1)

    async def idle_producer(self, name: str) -> None:
        await self._broker.create_queue(name)
        async with sybline.connect(self._url, ca=self._ca) as broker:
            await broker.publish(name, b"before")
            await asyncio.sleep(timers.seconds("PRODUCER_IDLE_MS") + CHOSEN_S)
            await broker.publish(name, b"after")
            assert (await broker.queue_info(name)).ready == 2

    async def waiting_message(self, name: str) -> None:
        await self._broker.create_queue(name)
        async with lasting("TTL", 2 * CHOSEN_S):
            async with lasting("delay", CHOSEN_S):
                await self._broker.publish(name, b"x", delay=CHOSEN_S, ttl=CHOSEN_S)
                await self._wait_for(name, lambda queue: not queue.scheduled)
            await self._wait_for(name, lambda queue: not queue.ready)

    async def unused_queue(self, name: str) -> None:
        await self._fill(name)
        await poll(lambda: self._cluster.http_get(3, "/metrics"), lambda page: name in page[1])
        async with lasting("_DELETED_SHOWN_MS", CHOSEN_S + timers.seconds("_DELETED_SHOWN_MS")):
            async with lasting("queue expiry", CHOSEN_S):
                await self._broker.update_queue(name, expires_ms=CHOSEN_S * 1000)
                await self._wait_for_deletion(name)
            await poll(lambda: self._cluster.http_get(3, "/metrics"), lambda page: page[0] and name not in page[1])

    async def lowered_retention(self, name: str) -> None:
        await self._fill(name, queue_type="stream", retention_ms=3_600_000)
        async with lasting("queues.retention_grace_s"):
            await self._broker.update_queue(name, retention_ms=2_000)
            await self._wait_for(name, lambda stream: not stream.offsets)
        async with lasting("retention", 2):
            await self._broker.publish(name, b"x")
            await self._wait_for(name, lambda stream: not stream.offsets)

    # --- Celery ---
    async def task_without_worker(self, name: str) -> None:
        with programs.build_celery([self._cluster.amqp_url(1)], str(self._ca)) as app:
            async with lasting("_GRACE_S", 1 + timers.seconds("_GRACE_S")):
                await asyncio.to_thread(app.send_task, "work", queue=name, expires=1)
                await self._wait_for(name, lambda queue: not queue.ready)


async def outages(lone: Cluster, redis: RedisServer) -> None:
    """Reach the timers that need a crash, on a member of their own, which keeps its sessions in Redis."""

    async def outlast_redis(client: Client) -> None:
        async with lasting("sessions.outage_s"):
            await client.login()
            if await logged_in.wait() == 0:
                redis.stop()
            with ending_with("UNAVAILABLE"):
                await poll(lambda: who_am_i(client))

    async def give_up() -> None:
        async with lasting("_KEYED_PUBLISH_S_MAX"):
            with contextlib.suppress(sybline.UnavailableError):
                await broker.publish("q", b"x", idempotency_key="key")

    async with contextlib.AsyncExitStack() as stack:
        address, logged_in, consumers = lone[1].address, asyncio.Barrier(timers.FIRINGS_MIN), []
        connecting = sybline.connect(address, username=ADMIN, password=ADMIN_PASSWORD, timeout=_PROBE_S)
        broker = await stack.enter_async_context(connecting)
        await broker.create_queue("q")
        clients = [await stack.enter_async_context(Client(address)) for _ in range(timers.FIRINGS_MIN)]
        for client in clients:
            await client.login()
            await client.logout()
            await client.login()
            await broker.publish("q", b"x")
            consumers.append(await consume(client, "q"))
            await asyncio.sleep(2)
        await asyncio.gather(*map(outlast_redis, clients))
        lone[1].kill()
        await asyncio.gather(*(give_up() for _ in clients))
        redis.start()
        await lone.restart()
        await asyncio.sleep(timers.seconds("STREAM_SESSION_MS") + timers.seconds("RESUME_WINDOW_MS"))
