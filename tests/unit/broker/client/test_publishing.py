"""Publishing with the Python client: error isolation, cancellation and deduplication of retries."""

import asyncio
import gc
import random
from array import array
from dataclasses import replace
from typing import Any

import pytest

import sybline
from sybline import limits
from sybline.api.messaging import publish as publish_stream
from sybline.client.publishing import publisher
from sybline.service.context import ApiContext
from sybline.state_machine.commands import AnyCommand, EnqueueFrame
from sybline.state_machine.replies import AnyReply
from tests.support.api_server import Api, build_server, serving_api
from tests.support.cluster import ADMIN
from tests.support.python_client import WAIT_S, connect, total
from tests.support.waiting import wait_for

PUBLISH = "/sybline.v1.Streams/Publish"
DAY_S = 24 * 3_600.0


async def test_concurrent_publishes_each_get_their_own_error(broker: sybline.Broker) -> None:
    outcomes = await asyncio.gather(
        broker.publish("", b"x"), broker.publish("nowhere", b"x"), broker.publish("q", b"x"), return_exceptions=True
    )
    assert [getattr(outcome, "reason", None) for outcome in outcomes] == ["INVALID_ARGUMENT", "KEY_NOT_FOUND", None]


async def test_largest_message_does_not_fail_its_batch(api: Api, broker: sybline.Broker) -> None:
    bodies = [b"x" * 200_000, b"x" * limits.BODY_BYTES_DEFAULT, b"x"]
    await asyncio.gather(*(broker.publish("q", body) for body in [b"first", *bodies]))
    assert total(api) == 4


@pytest.mark.parametrize(
    ("key", "body", "error"),
    [
        ("q", "text", TypeError),
        (b"q", b"x", TypeError),
        ("\ud800", b"x", sybline.PublishError),
        ("k" * 256, b"x", sybline.PublishError),
    ],
)
async def test_invalid_message_does_not_fail_other_publishes(
    broker: sybline.Broker, key: str, body: bytes, error: type[Exception]
) -> None:
    outcomes = await asyncio.gather(broker.publish(key, body), broker.publish("q", b"x"), return_exceptions=True)
    assert isinstance(outcomes[0], error)
    assert outcomes[1] is None


async def test_messages_keep_their_headers(broker: sybline.Broker) -> None:
    sent = [{}, {"type": "order"}, {"type": "order", "raw": b"\xff"}, {"type": "order"}, {"type": b"order"}]
    await asyncio.gather(*(broker.publish("q", b"x", headers) for headers in sent))
    async with broker.consume("q") as consumer:
        assert [(await anext(consumer)).headers for _ in sent] == sent


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_messages_with_varying_keys_sizes_and_headers_arrive_intact_and_in_order(
    broker: sybline.Broker, seed: int
) -> None:
    rng = random.Random(seed)
    sent: dict[str, list[tuple[bytes, Any]]] = {"q": [], "r": []}
    await broker.create_queue("r")
    async with broker.publisher() as messages:
        while sum(map(len, sent.values())) < 6_000:  # several frames
            key, headers = rng.choice(("q", "r")), rng.choice(({}, {}, {"a": "1"}, {"a": "2"}))
            is_uniform = rng.random() < 0.5
            for _ in range(rng.choice((1, 1, 20, 500))):
                body = rng.randbytes(10 if is_uniform else rng.randint(1, 200))
                sent[key].append((body, headers))
                await messages.send(key, body, headers)
    for queue, expected in sent.items():
        async with broker.consume(queue, prefetch=1_000) as consumer:
            for number, each in enumerate(expected):
                async with await anext(consumer) as message:
                    assert (message.body, message.headers) == each, number


@pytest.mark.slow
@pytest.mark.parametrize(
    ("headers", "error"),
    [
        ({"a": 1}, TypeError),
        ({1: "a"}, TypeError),
        (["a"], TypeError),
        ({"": "a"}, sybline.PublishError),
        ({"n" * 256: "a"}, sybline.PublishError),
        ({"a": "\ud800"}, sybline.PublishError),
        ({"a": "x" * 65_536}, sybline.PublishError),
        (dict.fromkeys(map(str, range(101)), ""), sybline.PublishError),
    ],
)
async def test_invalid_or_oversized_headers_fail_only_their_own_message(
    broker: sybline.Broker, headers: Any, error: type[Exception]
) -> None:
    outcomes = await asyncio.gather(
        broker.publish("q", b"x", headers), broker.publish("q", b"x", {"a": "b"}), return_exceptions=True
    )
    assert isinstance(outcomes[0], error)
    assert outcomes[1] is None


async def test_publish_succeeds_after_the_client_was_idle_for_a_day(api: Api, broker: sybline.Broker) -> None:
    await broker.publish("q", b"1")
    api.log.advance(DAY_S + 1)
    await asyncio.gather(broker.publish("q", b"2"), broker.publish("q", b"3"))
    assert total(api) == 3


@pytest.mark.slow
async def test_publisher_continues_after_its_deduplication_state_is_evicted(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PRODUCERS_MAX", 1)
    monkeypatch.setattr("sybline.state_machine.dedup.producers.RESEND_MS", 0)
    async with broker.publisher() as other:
        for _ in range(3):
            await broker.publish("q", b"x")
            await other.publish("q", b"x")
    assert total(api) == 6


async def test_reordering_a_publishers_first_two_frames_stores_no_duplicate(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new leader rejects the first frame before it is ready, and accepts the second. The first is then retried."""
    monkeypatch.setattr(publisher, "FRAME_BYTES", 1)
    propose, is_second_answered = api.log.propose, asyncio.Event()

    async def propose_first_one_later(command: AnyCommand, *, deadline_s: float) -> AnyReply:
        if isinstance(command, EnqueueFrame) and not command.after:
            await is_second_answered.wait()
        reply = await propose(command, deadline_s=deadline_s)
        if isinstance(command, EnqueueFrame) and command.after:
            is_second_answered.set()
        return reply

    monkeypatch.setattr(api.log, "propose", propose_first_one_later)
    await asyncio.gather(*(broker.publish("q", b"%d" % number) for number in range(5)))
    assert total(api) == 5


async def test_cancelling_one_publish_does_not_affect_the_confirms_of_concurrent_publishes(
    api: Api, broker: sybline.Broker
) -> None:
    api.log.released.clear()
    tasks = [asyncio.create_task(broker.publish("q", b"x")) for _ in range(3)]
    await wait_for(lambda: api.metrics.started[PUBLISH], what="they are sent", deadline_s=WAIT_S)
    tasks[1].cancel()
    api.log.released.set()
    outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [type(None), asyncio.CancelledError, type(None)]
    assert total(api) == 3


async def test_closing_the_client_raises_closed_error_in_publishing_tasks(api: Api, broker: sybline.Broker) -> None:
    async def publish_forever() -> None:
        while True:
            await broker.publish("q", b"x")

    tasks = [asyncio.create_task(publish_forever()) for _ in range(4)]
    await wait_for(lambda: total(api) > 10, what="messages are stored", deadline_s=WAIT_S)
    await broker.close()
    outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    assert all(isinstance(outcome, sybline.ClosedError) for outcome in outcomes)
    with pytest.raises(sybline.ClosedError):
        await broker.create_queue("another")


async def test_callers_get_an_error_when_the_sender_task_dies(api: Api, broker: sybline.Broker) -> None:
    api.log.released.clear()
    publishing = asyncio.create_task(broker.publish("q", b"x"))
    await wait_for(lambda: broker._publisher._sent, what="it is sent", deadline_s=WAIT_S)
    assert broker._publisher._task is not None
    broker._publisher._task.cancel()
    with pytest.raises(sybline.ClosedError, match="whether the message is stored is unknown"):
        await publishing
    api.log.released.set()
    await broker.publish("q", b"x")


async def test_publish_with_unknown_outcome_is_not_retryable(api: Api) -> None:
    """Its session ends before the confirm, and then the login fails."""
    other = build_server(api.api_context)
    await other.start()
    async with asyncio.timeout(2 * WAIT_S), connect(api, f"127.0.0.1:{other.port}") as broker:
        await broker.create_queue("q")
        broker._connection.members.current = 1
        api.log.released.clear()
        publishing = asyncio.create_task(broker.publish("q", b"x"))
        await wait_for(lambda: api.metrics.started[PUBLISH], what="it is sent", deadline_s=WAIT_S)
        broker._connection.login.metadata = None
        broker._connection.login.access = replace(broker._access, password="wrong", untrimmed_password="")
        await other.drain(0.0)
        with pytest.raises(sybline.UnavailableError, match="whether the message is stored is unknown") as error:
            await publishing
        assert not error.value.retryable
        with pytest.raises(sybline.AccessError):
            await broker.publish("q", b"y")


async def test_use_from_another_event_loop_raises_instead_of_hanging(broker: sybline.Broker) -> None:
    await broker.publish("q", b"x")
    for use in (lambda: broker.publish("q", b"x"), lambda: broker.create_queue("q"), broker.consume("q").__anext__):
        with pytest.raises(RuntimeError, match="another event loop"):
            await asyncio.to_thread(lambda use=use: asyncio.run(use()))


async def test_client_with_a_wrong_password_attempts_one_login_per_publish(api: Api) -> None:
    broker = sybline.connect(api.address, username=ADMIN, password="wrong", timeout=WAIT_S)
    for _ in range(2):
        with pytest.raises(sybline.AccessError):
            await broker.publish("q", b"x")
        assert not broker._publisher._may_send.is_set()  # otherwise it logs in again at once
    await broker.close()
    assert api.metrics.failed_logins == 2


async def test_concurrent_publishes_succeed_up_to_the_queue_limit_and_the_rest_get_queue_full(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.create_queue("small", max_messages=10)
    outcomes = await asyncio.gather(*(broker.publish("small", b"%d" % n) for n in range(25)), return_exceptions=True)
    assert [getattr(outcome, "reason", None) for outcome in outcomes] == [None] * 10 + ["QUEUE_FULL"] * 15
    assert total(api, "small") == 10


async def test_queue_count_limit_error_is_raised_without_retrying(
    broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUES_MAX", 1)
    with pytest.raises(sybline.BrokerError, match="number of queues has reached the limit of 1") as told:
        await asyncio.wait_for(broker.create_queue("one more"), WAIT_S / 2)
    assert (told.value.reason, told.value.retryable) == ("LIMIT", False)


async def test_publish_many_confirms_all_or_reports_the_failed_messages(api: Api, broker: sybline.Broker) -> None:
    await broker.publish_many("q", (b"%d" % number for number in range(3_000)))
    assert total(api) == 3_000
    await broker.create_queue("small", max_messages=2)
    with pytest.raises(
        sybline.BatchPublishError, match="2 of 4 messages were not confirmed, the first at index 1"
    ) as told:
        await broker.publish_many("small", [b"a", bytes(limits.BODY_BYTES_MAX + 1), b"c", b"d"])
    assert {place: error.reason for place, error in told.value.errors.items()} == {
        1: "INVALID_ARGUMENT",
        3: "QUEUE_FULL",
    }
    with pytest.raises(TypeError):
        await broker.publish_many("q", [b"x", "text"])  # type: ignore[list-item]  # the mistake to refuse
    assert (total(api), total(api, "small")) == (3_000, 2)


async def test_cancelled_publish_many_leaves_no_unretrieved_exception(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "BUFFERED_BYTES_MAX", 1)
    monkeypatch.setattr(publisher, "FRAME_BYTES", 1)  # the open frame does not count
    reported: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))
    api.log.released.clear()
    bodies = [bytes(limits.BODY_BYTES_MAX + 1), b"x", b"y"]  # rejected, sent, without room
    publishing = asyncio.create_task(broker.publish_many("q", bodies))
    await wait_for(lambda: api.metrics.started[PUBLISH], what="it is sent", deadline_s=WAIT_S)
    publishing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await publishing
    api.log.released.set()
    await broker.publish("q", b"z")
    assert total(api) == 2
    del publishing
    gc.collect()
    assert not reported


async def test_a_buffer_is_copied_when_it_is_published(broker: sybline.Broker) -> None:
    buffer = bytearray(b"ab")
    await broker.publish_many("q", [buffer, memoryview(array("H", [0x0101])), memoryview(b"abc")[::2]])
    async with broker.publisher() as messages:
        await messages.send("q", buffer)
        buffer[0] = 0
    async with broker.consume("q") as consumer:
        assert [(await anext(consumer)).body for _ in range(4)] == [b"ab", b"\1\1", b"ac", b"ab"]


async def test_a_message_with_an_idempotency_key_is_stored_once(api: Api, broker: sybline.Broker) -> None:
    await broker.create_queue("small", max_messages=1)
    async with connect(api) as restarted:
        for each in (broker, restarted):
            await each.publish("small", bytearray(b"x"), idempotency_key="order-7")
    assert total(api, "small") == 1
    for key, idempotency_key, retryable in (
        ("small", "order-8", True),
        ("nowhere", "a", False),
        ("q", "order-7", False),
    ):
        with pytest.raises(sybline.PublishError) as raised:
            await broker.publish(key, b"x", idempotency_key=idempotency_key)
        assert raised.value.retryable == retryable
    for idempotency_key in ("", "a b", "ä"):
        with pytest.raises(ValueError, match="idempotency_key"):
            await broker.publish("q", b"x", idempotency_key=idempotency_key)
    assert total(api) == 0


@pytest.mark.slow
@pytest.mark.parametrize("end_of_stream", ["none", "by an old member", "by gRPC"])
async def test_message_above_the_cluster_body_limit_fails_without_failing_its_batch(
    end_of_stream: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    most = 5 * limits.MIB
    if end_of_stream == "by an old member":
        monkeypatch.setattr(publish_stream, "_is_single_message", lambda _, size: size < most + limits.KIB)
    elif end_of_stream == "by gRPC":
        monkeypatch.setattr(ApiContext, "read_bytes_max", most + limits.KIB)
    async with serving_api(body_bytes_max=most) as api, connect(api) as broker:
        await broker.create_queue("q")
        with pytest.raises(sybline.BatchPublishError) as raised:
            await broker.publish_many("q", [b"1", bytes(most - 100), bytes(most + 2 * limits.KIB), b"2"], {"a": "b"})
        assert {place: type(error) for place, error in raised.value.errors.items()} == {2: sybline.PublishError}
        with pytest.raises(sybline.PublishError):
            await broker.publish("q", bytes(most + 2 * limits.KIB), idempotency_key="a")
        async with broker.consume("q") as consumer:
            assert [len((await anext(consumer)).body) for _ in range(3)] == [1, most - 100, 1]
        assert total(api) == 3
