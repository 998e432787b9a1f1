"""The kombu transport against a real gRPC server: cases that the tests with Celery workers do not cover."""

import asyncio
import json
import re
import socket
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from kombu import Connection, Consumer, Exchange, Producer, Queue
from kombu.exceptions import InconsistencyError
from sybline.celery.transport import countdowns, declarations, leases

from sybline import limits
from sybline.client.errors import PublishError, UnavailableError
from sybline.state_machine.commands import PutVhost, VhostSettings
from sybline.v1 import mq_pb2
from tests.support.api_server import Api, serving_api
from tests.support.certificates import Authority, material, server_credentials
from tests.support.manual_clock import ManualClock
from tests.support.repository import ROOT
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.celery.kombu_programs import DAY_S, receive, use

pytestmark = pytest.mark.slow

QUIET_S = 0.1


async def test_body_without_a_kombu_envelope_is_delivered_as_bytes(api: Api) -> None:
    bodies = [
        b"[1, 2]",
        b"\xff",
        b"[" * 100_000,
        b'{"type": "Feature", "properties": {"name": "depot"}}',
        b'{"__type__": "datetime", "__value__": 1}',
        b'{"__type__": "decimal", "__value__": "x"}',
        b'{"body": 1, "properties": {}}',
        b'{"body": "x", "properties": []}',
        b'{"body": "x", "properties": {"delivery_info": 1}}',
        b'{"body": "x", "properties": {"body_encoding": "base64"}}',
        b'{"body": "x", "properties": {"body_encoding": "rot13"}}',
        b'{"body": "x", "properties": {}, "headers": [1]}',
    ]

    def program(connection: Connection) -> list[Any]:
        queue = Queue("mixed")(connection.default_channel)
        queue.declare()
        connection.connection.broker.publish_many("mixed", bodies)
        Producer(connection).publish({"a": 1}, routing_key="mixed")
        return receive(connection, queue, len(bodies) + 1)

    assert await use(api, program) == [*bodies, {"a": 1}]


async def test_bindings_declared_on_one_connection_route_messages_published_on_another(api: Api) -> None:
    events = Exchange("events", "topic", durable=False)
    orders = Exchange("orders", "direct")

    def bind(connection: Connection) -> None:
        channel = connection.default_channel
        for queue in (Queue("all", events, "#"), Queue("new", events, "order.new"), Queue("paid", orders, "paid")):
            queue(channel).declare()

    def publish(connection: Connection) -> list[list[Any]]:
        producer = Producer(connection)
        producer.publish(1, exchange=events, routing_key="order.new", declare=[events])
        producer.publish(2, exchange=events, routing_key="order.paid")
        producer.publish(3, exchange=orders, routing_key="paid")
        with pytest.raises(InconsistencyError, match="no queue is bound to exchange 'orders' with routing key 'lost'"):
            producer.publish(4, exchange=orders, routing_key="lost")
        return [
            receive(connection, Queue(name, no_declare=True), n) for name, n in (("all", 2), ("new", 1), ("paid", 1))
        ]

    await use(api, bind)
    assert await use(api, publish) == [[1, 2], [1], [3]]


async def test_sending_a_task_recreates_its_deleted_queue(api: Api) -> None:
    def program(connection: Connection) -> list[Any]:
        queue = Queue("tasks")
        producer = Producer(connection)
        producer.publish(1, routing_key="tasks", declare=[queue])
        assert queue(connection.default_channel).queue_declare(passive=True).message_count == 1
        connection.connection.broker.delete_queue("tasks")
        producer.publish(2, routing_key="tasks", declare=[queue])
        return receive(connection, queue)

    assert await use(api, program) == [2]


async def test_full_temporary_queue_left_by_a_0_2_0_worker_does_not_block_celery_control_commands(api: Api) -> None:
    commands = Exchange("commands", "fanout", durable=False)

    def abandon(connection: Connection) -> None:
        connection.connection.broker.create_queue("temporary/killed", key="commands/", max_messages=3)

    def program(connection: Connection) -> list[Any]:
        queue = Queue("alive", commands, auto_delete=True, durable=False)
        bodies = []
        with Consumer(connection, [queue], callbacks=[lambda body, _: bodies.append(body)], no_ack=True):
            for number in range(5):
                Producer(connection).publish(number, exchange=commands, declare=[commands])
                connection.drain_events(timeout=HANG_S)
        return bodies

    await use(api, abandon)
    assert await use(api, program) == [0, 1, 2, 3, 4]
    assert api.log.machine.vhost(0).queues_of("commands/") is None  # both queues are deleted


async def test_prefetch_limits_unacked_messages_and_can_be_raised(api: Api) -> None:
    def program(connection: Connection) -> list[int]:
        queue, held, counts = Queue("many"), [], []
        with Consumer(
            connection, [queue], callbacks=[lambda _, message: held.append(message)], prefetch_count=2
        ) as consumer:
            for number in range(5):
                Producer(connection).publish(number, routing_key="many")
            for most in (2, 4):
                consumer.qos(prefetch_count=most)
                while len(held) < most:
                    connection.drain_events(timeout=HANG_S)
                with pytest.raises(socket.timeout):
                    connection.drain_events(timeout=QUIET_S)
                counts.append(len(held))
            held[0].requeue()
        return counts

    assert await use(api, program) == [2, 4]
    stats = api.log.machine.queue("many")
    assert stats is not None
    assert (stats.ready, stats.leased) == (5, 0)


async def test_task_with_eta_tomorrow_is_delayed_in_the_broker_until_due(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(countdowns, "clock", api.clock)
    tomorrow = datetime.fromtimestamp(api.clock.now_s + DAY_S, UTC).isoformat()

    def program(connection: Connection) -> list[Any]:
        queue = Queue("later")
        Producer(connection).publish(1, routing_key="later", headers={"eta": tomorrow}, declare=[queue])
        return receive(connection, queue)

    def delayed() -> int:
        stats = api.log.machine.queue("later")
        return 0 if stats is None else stats.delayed

    using = asyncio.create_task(use(api, program))
    await wait_for(delayed, what="the task waits")
    api.log.advance(DAY_S)
    assert await using == [1]


async def test_connections_of_a_process_share_one_login(api: Api) -> None:
    def program(connection: Connection) -> None:
        with connection.clone() as other:
            for each in (connection, other):
                Producer(each).publish(1, routing_key="shared", declare=[Queue("shared")])
        Producer(connection).publish(2, routing_key="shared")

    for times in (1, 2):
        await use(api, program)
        assert api.metrics.started["/MQ.MQEndpoints/Login"] == times


async def test_unreachable_member_is_reported_immediately() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # and does not listen
        address = f"127.0.0.1:{unused.getsockname()[1]}"
        with pytest.raises(ConnectionError, match="no member can be reached"):
            await asyncio.to_thread(Connection(f"sybline://shop@{address}").transport.establish_connection)


async def test_cancelling_a_consumer_requeues_prefetched_messages_but_not_those_being_processed(api: Api) -> None:
    def program(connection: Connection) -> list[Any]:
        queue, held = Queue("shared"), []
        consumer = Consumer(connection, [queue], callbacks=[lambda _, message: held.append(message)], prefetch_count=4)
        consumer.consume()
        for number in range(4):
            Producer(connection).publish(number, routing_key="shared")
        connection.drain_events(timeout=HANG_S)
        consumer.cancel()
        with connection.clone() as other:
            others = receive(other, queue, 3)
        held[0].ack()
        return others

    assert sorted(await use(api, program)) == [1, 2, 3]
    stats = api.log.machine.queue("shared")
    assert stats is not None
    assert stats.ready + stats.leased == 0


async def test_close_requeues_tasks_even_if_a_temporary_queue_cannot_be_deleted(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another connection has the same client, so the consumers would live on with their tasks."""

    def fail(_: str) -> None:
        raise UnavailableError("no member leads", "UNAVAILABLE")

    def program(connection: Connection) -> list[Any]:
        replies, tasks = Queue("replies", auto_delete=True, durable=False), Queue("tasks")
        Producer(connection).publish(1, routing_key="tasks", declare=[tasks])
        held: list[Any] = []
        connection.connection.broker.create_queue("temporary/replies", key="replies")  # by release 0.2.0
        with connection.clone() as lost:
            Consumer(lost, [replies, tasks], callbacks=[lambda _, message: held.append(message)]).consume()
            lost.drain_events(timeout=HANG_S)
            monkeypatch.setattr(lost.connection.broker, "delete_queue", fail)
        assert len(held) == 1
        return receive(connection, tasks)

    assert await use(api, program) == [1]


async def test_worker_presents_its_client_certificate(tmp_path: Path) -> None:
    ca = Authority()
    member, worker = ca.issue(), ca.issue(identity="")
    for name, content in material(worker, ca).items():
        (tmp_path / name).write_bytes(content)
    credentials = server_credentials(member, ca, is_mutual=True)
    files = {name: str(tmp_path / file) for name, file in (("ca_certs", "ca-cert.pem"), ("certfile", "cert.pem"))}
    async with serving_api(credentials=credentials) as api:

        def program(connection: Connection) -> list[Any]:
            queue = Queue("secret")
            Producer(connection).publish(1, routing_key="secret", declare=[queue])
            return receive(connection, queue)

        assert await use(api, program, ssl={**files, "keyfile": str(tmp_path / "key.pem")}) == [1]
        with pytest.raises(ValueError, match="broker_use_ssl must name the CAs"):
            await use(api, program, ssl=True)


async def test_worker_trusts_the_ca_in_the_syb_ca_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    ca = Authority()
    member = ca.issue()
    monkeypatch.setenv("SYB_CA", ca.pem.decode())
    async with serving_api(credentials=server_credentials(member, ca)) as api:
        await use(api, lambda connection: Producer(connection).publish(1, routing_key="a", declare=[Queue("a")]))
        assert api.log.machine.ready_messages("a") == 1


async def test_documented_role_is_sufficient_for_a_worker(api: Api) -> None:
    page = (ROOT / "docs/celery.md").read_text(encoding="utf-8")
    allowed = re.findall(r"--allow '?(\w+)(:\*)?", page)
    role = {"role": "celery", "actions": {action: f"allow{names}" for action, names in allowed}}
    async with api.client() as admin:
        await admin.call("CreateRole", mq_pb2.CreateRoleRequest(role=json.dumps(role)))
    await api.add_user("shop", "celery")

    def program(connection: Connection) -> Any:
        events, commands = Exchange("events", "topic"), Exchange("commands", "fanout")
        producer = Producer(connection)
        producer.publish(0, exchange=events, routing_key="task.sent", declare=[events], delivery_mode="transient")
        tasks = Queue("tasks", events, "order.*", max_priority=5)
        control = Queue("control", commands, auto_delete=True, durable=False)
        producer.publish(1, exchange=events, routing_key="order.paid", priority=3, declare=[tasks])
        with Consumer(connection, [control], callbacks=[lambda _, message: message.ack()]):
            producer.publish(2, exchange=commands, declare=[commands])
            connection.drain_events(timeout=HANG_S)
        assert receive(connection, tasks) == [1]
        producer.publish(3, routing_key="tasks")
        bound = tasks(connection.default_channel)
        return bound.queue_declare(passive=True).message_count, bound.purge(), bound.get()

    assert await use(api, program, user="shop:shop") == (1, 1, None)


async def test_role_with_a_release_0_2_0_style_routing_key_permission_can_still_publish(api: Api) -> None:
    role = {"role": "sender", "actions": {"SubmitBatchedMessages": "allow:orders/paid"}}
    async with api.client() as admin:
        await admin.call("CreateRole", mq_pb2.CreateRoleRequest(role=json.dumps(role)))
    await api.add_user("shop", "sender")
    await use(api, lambda connection: Queue("paid", Exchange("orders"), "paid")(connection.default_channel).declare())
    await use(api, lambda each: Producer(each).publish(1, exchange="orders", routing_key="paid"), user="shop:shop")
    assert api.log.machine.ready_messages("paid") == 1


async def test_a_topic_exchange_routes_by_prefix_even_if_the_publisher_has_not_declared_it(api: Api) -> None:
    events = Exchange("events", "topic")

    def bind(connection: Connection) -> None:
        for queue in (Queue("all", events, "#"), Queue("workers", events, "worker.#")):
            queue(connection.default_channel).declare()

    def publish(connection: Connection) -> list[list[Any]]:
        keys = ("task.sent", "worker.online", "workers.x", "worker.elect.ack", "worker")
        for key in keys:
            Producer(connection).publish(key, exchange="events", routing_key=key)
        return [receive(connection, Queue(name, no_declare=True), n) for name, n in (("all", 5), ("workers", 3))]

    await use(api, bind)
    everything, workers = await use(api, publish)
    assert len(set(everything)) == 5
    assert workers == ["worker.online", "worker.elect.ack", "worker"]


@pytest.mark.parametrize("kind", ["fanout", "topic"])
async def test_full_temporary_queue_of_a_slow_consumer_is_not_deleted(
    api: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, kind: str
) -> None:
    monkeypatch.setattr(declarations, "TEMPORARY_QUEUE_SIZE", 2)
    exchange = Exchange("all", kind, durable=False, delivery_mode="transient")

    def program(connection: Connection) -> list[Any]:
        queue, held = Queue("slow", exchange, "#", auto_delete=True, durable=False), []
        producer = Producer(connection, exchange, routing_key="key")
        with Consumer(connection, [queue], callbacks=[lambda body, _: held.append(body)]):
            producer.publish(0)
            producer.publish(1)
            connection.drain_events(timeout=HANG_S)
            if kind == "fanout":
                with pytest.raises(PublishError, match="queue is full"):
                    producer.publish(2)
            else:
                producer.publish(2)
                assert "Dropping the event" in caplog.text
            connection.drain_events(timeout=HANG_S)
            assert connection.connection.broker.queue_info("temporary/slow").leased == 2
        return held

    assert await use(api, program) == [0, 1]


async def test_basic_get_returns_a_message_prefetched_by_an_idle_consumer_in_the_same_process(api: Api) -> None:
    """This happens when `ready()` follows `get()` with the rpc:// backend."""

    def program(connection: Connection) -> Any:
        results = Queue("results", auto_delete=True)
        with Consumer(connection, [results], no_ack=True), connection.clone() as polling:
            Producer(connection).publish("done", routing_key="results")
            bound = results(polling.default_channel)
            bound.declare()
            ends_s = time.monotonic() + HANG_S
            while (message := bound.get()) is None and time.monotonic() < ends_s:
                time.sleep(0.01)
            message.ack()
            return message.payload

    assert await use(api, program) == "done"


async def test_basic_get_opens_one_consume_rpc_for_a_backlog_and_none_for_an_empty_queue(api: Api) -> None:
    def program(connection: Connection) -> list[Any]:
        queue = Queue("results")(connection.default_channel)
        queue.declare()
        assert queue.get() is None
        for number in range(20):
            Producer(connection).publish(number, routing_key="results")
        messages = [queue.get() for _ in range(19)]
        for message in messages:
            message.ack()
        return [message.payload for message in messages]

    assert await use(api, program) == list(range(19))
    assert api.metrics.started["/sybline.v1.Streams/Consume"] == 1
    stats = api.log.machine.queue("results")
    assert stats is not None
    assert (stats.ready, stats.leased) == (1, 0)


def lease_of(message: Any) -> leases.Lease:
    return message.channel.unacked[message.delivery_tag]


def hold_one(connection: Connection, queue: str, prefetch: int) -> list[Any]:
    """Publish a message and receive it. Return the list that further messages are added to."""
    held: list[Any] = []
    Consumer(connection, [Queue(queue)], on_message=held.append, prefetch_count=prefetch).consume()
    Producer(connection).publish(1, routing_key=queue)
    connection.drain_events(timeout=HANG_S)
    return held


async def test_message_redelivered_to_the_worker_still_processing_it_is_not_dispatched_twice(api: Api) -> None:
    loop = asyncio.get_running_loop()

    def program(connection: Connection) -> list[Any]:
        held = hold_one(connection, "tasks", prefetch=2)
        loop.call_soon_threadsafe(api.log.advance, 60.0)  # the lease expires
        ends_s = time.monotonic() + HANG_S
        while not lease_of(held[0]).expired:
            assert time.monotonic() < ends_s
            time.sleep(0.01)
        held[0].ack()
        Producer(connection).publish(2, routing_key="tasks")
        Producer(connection).publish(3, routing_key="tasks")
        while len(held) < 3:  # no credit was lost
            connection.drain_events(timeout=HANG_S)
        return [message.payload for message in held]

    assert await use(api, program) == [1, 2, 3]
    stats = api.log.machine.queue("tasks")
    assert stats is not None
    assert stats.ready + stats.leased == 2


async def test_acks_late_task_prefetched_for_too_long_is_requeued_before_it_starts(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    worker_clock = ManualClock()
    monkeypatch.setattr(leases, "clock", worker_clock)

    def program(connection: Connection) -> None:
        held = hold_one(connection, "tasks", prefetch=1)
        assert lease_of(held[0]).check_before_start(may_requeue=True)
        worker_clock.now_s += leases.WAIT_S_MAX + 1
        assert lease_of(held[0]).check_before_start(may_requeue=False)
        assert not lease_of(held[0]).check_before_start(may_requeue=True)
        connection.drain_events(timeout=HANG_S)
        assert lease_of(held[1]).check_before_start(may_requeue=True)

    await use(api, program)


async def test_a_task_may_be_as_large_as_the_cluster_allows() -> None:
    def program(connection: Connection) -> list[Any]:
        queue = Queue("files")
        with pytest.raises(PublishError, match="exceeds"):
            Producer(connection).publish("x" * 7 * limits.MIB, routing_key="files", declare=[queue])
        Producer(connection).publish("x" * 5 * limits.MIB, routing_key="files")
        return receive(connection, queue)

    async with serving_api(body_bytes_max=8 * limits.MIB) as api:
        assert len((await use(api, program))[0]) == 5 * limits.MIB


@pytest.mark.parametrize(
    "options", [{"timeout": 0}, {"patience_s": "3"}, {"queue_size": 1.5}, {"timeout": True}, {"expiry_grace": -1}]
)
async def test_an_invalid_transport_option_is_reported(api: Api, options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=f"{next(iter(options))} must be a positive"):
        await use(api, Connection.connect, transport_options=options)


async def test_an_ack_with_multiple_covers_the_earlier_messages(api: Api) -> None:
    def program(connection: Connection) -> None:
        queue = Queue("tasks")(connection.default_channel)
        for number in range(3):
            Producer(connection).publish(number, routing_key="tasks", declare=[queue])
        [queue.get() for _ in range(3)][1].ack(multiple=True)

    await use(api, program)
    stats = api.log.machine.queue("tasks")
    assert stats is not None
    assert (stats.ready, stats.leased) == (1, 0)


@pytest.mark.parametrize(("durable", "kept"), [(True, 1), (False, 0)])
async def test_redeclaring_a_fanout_queue_purges_it_only_if_it_is_not_durable(
    api: Api, durable: bool, kept: int
) -> None:
    def program(connection: Connection) -> int:
        queue = Queue("all", Exchange("all", "fanout"), auto_delete=True, durable=durable)(connection.default_channel)
        queue.declare()
        Producer(connection).publish(1, exchange="all")
        queue.declare()
        return queue.queue_declare(passive=True).message_count

    assert await use(api, program) == kept


async def test_connections_to_two_virtual_hosts_do_not_share_a_client(api: Api) -> None:
    api.log.apply(PutVhost(api.admin, "shop", VhostSettings()))

    def program(default: Connection) -> list[Any]:
        with Connection(f"{default.as_uri(include_password=True)}/shop") as tenant:
            for connection, body in ((default, "default"), (tenant, "tenant")):
                Producer(connection).publish(body, routing_key="q", declare=[Queue("q")])
            return receive(tenant, Queue("q")) + receive(default, Queue("q"))

    assert await use(api, program) == ["tenant", "default"]


@pytest.mark.parametrize(
    ("options", "group"),
    [({"paused": True}, ""), ({"max_unacked": 1}, ""), ({"rate_limit": "1/h", "rate_burst": 1}, ""), ({}, "g")],
)
async def test_basic_get_does_not_wait_for_a_message_that_is_held_back(
    api: Api, options: dict[str, Any], group: str
) -> None:
    def program(connection: Connection) -> None:
        broker, channel = connection.connection.broker, connection.default_channel
        broker.create_queue("q", **options)
        broker.publish_many("q", [b"{}", b"{}"], group=group or None)
        assert (channel.basic_get("q") is None) == ("paused" in options)
        assert channel.basic_get("q") is None

    await asyncio.wait_for(use(api, program, transport_options={"timeout": 2 * HANG_S}), HANG_S)


async def test_event_names_its_worker_in_a_header_that_amqp_workers_can_read(api: Api) -> None:
    def program(connection: Connection) -> Any:
        events = Exchange("celeryev", "topic")
        Queue("gossip", events, "worker.*")(connection.default_channel).declare()
        Producer(connection).publish({}, exchange=events, routing_key="worker.online", headers={"hostname": "w@host"})
        with connection.connection.broker.consume("gossip") as consumer:
            return dict(next(consumer).headers)

    assert await use(api, program) == {"hostname": "w@host"}
