"""`sybline move` between two clusters. `make test SUITE=amqp ONLY=migration` runs it with RabbitMQ."""

import asyncio
import contextlib
import signal
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import replace
from decimal import Decimal
from unittest.mock import Mock
from urllib.parse import urlsplit

import pika
import pytest
from pika.exceptions import ChannelClosedByBroker, NackError

import sybline
from sybline.cli.main import main
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.management import ManagementApi, RunningQueue
from sybline.migration.connection import AmqpEndpoint, BrokerConnection
from sybline.migration.queue_move import QueueMove
from sybline.migration.retry_permissions import RetryPermissions
from sybline.migration.vhost_move import VhostMove
from sybline.v1.accounts_pb2 import CreateUserRequest
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster
from tests.support.moves import Side, move, moving, numbered
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.integration
TARGET_BYTES_MAX = 100_000


@pytest.fixture(scope="module")
def clusters(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, Cluster]]:
    def build(**settings: str) -> Cluster:
        directory = tmp_path_factory.mktemp("move")
        return Cluster(directory, members=1, amqp=True, management=True, settings={**STEADY, **settings})

    with build() as source, build(SYBLINE_LIMITS__BODY_BYTES_MAX=str(TARGET_BYTES_MAX)) as target:
        for each in (source, target):
            asyncio.run(each.start_and_wait())
        yield source, target


@pytest.fixture
def source(clusters: tuple[Cluster, Cluster]) -> Side:
    return Side(clusters[0].amqp_url(1), clusters[0][1].management_port)


@pytest.fixture
def target(clusters: tuple[Cluster, Cluster]) -> Side:
    return Side(clusters[1].amqp_url(1), clusters[1][1].management_port)


async def test_moved_message_keeps_its_routing_key_and_properties_and_reaches_only_the_target_queue(
    source: Side, target: Side
) -> None:
    source.fill("retry")
    target.fill("retry", dead_letter_exchange="amq.topic")
    target.fill("work")
    target.fill("copies")
    headers = {"CC": ["work"], "x-death": [{"count": 3}], "price": Decimal("1.50"), "raw": b"\xff"}
    rich = pika.BasicProperties(headers=headers, user_id=ADMIN, expiration="900000", priority=3, timestamp=7)
    sent = [rich, pika.BasicProperties(), pika.BasicProperties(headers={})] * 7
    with source.channel() as channel:
        for properties in sent:
            channel.basic_publish("amq.direct", "key.retry", b"", properties)
    with target.channel() as channel:
        for exchange in ("amq.direct", "amq.topic"):
            channel.queue_bind("work", exchange, "key.retry")
        channel.queue_bind("copies", "amq.topic", "work")
        assert move(source, target, "retry")["retry"]["moved"] == len(sent)
        assert (source.depth("retry"), target.depth("work")) == (0, 0)
        for properties in sent:
            delivery, received, _ = channel.basic_get("retry")
            assert (delivery.exchange, delivery.routing_key, received) == ("amq.direct", "key.retry", properties)
            channel.basic_reject(delivery.delivery_tag, requeue=False)
    await wait_for(lambda: target.depth("work") == len(sent), what="the dead letters follow their routing key")
    assert target.depth("copies") == sent.count(rich)


def test_unmovable_messages_stay_at_the_source_and_are_reported(source: Side, target: Side) -> None:
    bodies, large = numbered(20), bytes(TARGET_BYTES_MAX + 1)
    source.fill("large", [*bodies[:7], large, *bodies[7:]], delivery_limit=0)
    for name in ("short", "small", "missing", "busy"):
        source.fill(name, bodies)
    for name, arguments in (("large", {}), ("short", {"max_length": 5}), ("small", {"max_length_bytes": 55})):
        target.fill(name, **arguments)
    target.fill("busy")
    source.fill("events", bodies, queue_type="stream")
    expected = {
        "large": (20, 1, "limits.body_bytes_max"),
        "short": (5, 15, "full"),
        "small": (5, 15, "full"),
        "missing": (0, 20, "no such queue"),
        "busy": (0, 19, "no consumer at the target"),
        "events": (0, 20, "delete it at the source once its readers have reached its end"),
    }
    with source.channel() as channel:
        channel.basic_qos(prefetch_count=1)
        next(channel.consume("busy"))
        reports = move(source, target, *expected)
    for name, (moved, left, reason) in expected.items():
        assert (reports[name]["moved"], reports[name]["left"]) == (moved, left), reports[name]
        assert reason in reports[name]["reasons"][0]
    assert (source.bodies("large"), target.bodies("large")) == ([large], bodies)
    for name in ("short", "small"):
        assert target.bodies(name) + source.bodies(name) == bodies


def test_final_count_of_remaining_messages_includes_unacked_and_newly_published_ones(
    source: Side, target: Side, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    source.fill("polled", numbered(3))
    target.fill("polled")
    run = VhostMove.run

    def run_and_publish(worker: VhostMove, stop: threading.Event) -> None:
        run(worker, stop)
        source.fill("polled", numbered(4))

    monkeypatch.setattr(VhostMove, "run", run_and_publish)
    with source.channel() as channel:
        channel.basic_get("polled")
        assert main(["move", source.api, target.api, "--queue=polled"]) == 1
    assert "2 moved, 5 left" in capsys.readouterr().out


@contextlib.contextmanager
def stepping(source: Side, target: Side, listed: RunningQueue) -> Iterator[QueueMove]:
    """Yield the move of one queue, which the test advances step by step."""
    ends = (
        AmqpEndpoint("", "127.0.0.1", urlsplit(each.amqp_url).port, ADMIN, ADMIN_PASSWORD, HANG_S)
        for each in (source, target)
    )
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(BrokerConnection(each, "/"))) for each in ends]
        retries = RetryPermissions(ManagementApi(target.api, password="", ca=None, timeout_s=HANG_S), "/")
        queue = QueueMove(listed, *connections, moves_idle=listed.type == "classic", retries=retries)
        queue.at_target = RunningQueue("/", listed.name)
        yield queue


def test_move_pauses_while_the_target_has_a_backlog_and_the_source_still_has_consumers(
    source: Side, target: Side
) -> None:
    source.fill("shared", numbered(50))
    target.fill("shared", [b"slow"])
    with (
        source.channel() as old,
        target.channel() as new,
        stepping(source, target, RunningQueue("/", "shared")) as queue,
    ):
        for channel in (old, new):
            channel.basic_qos(prefetch_count=1)
            next(channel.consume("shared"))
        assert ([queue.step(), queue.step()], target.depth("shared")) == ([True, False], 1)


def test_move_batch_is_cut_off_at_the_byte_limit(source: Side, target: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sybline.migration.source.BATCH_BYTES", 500)
    source.fill("heavy", numbered(200))
    target.fill("heavy")
    with stepping(source, target, RunningQueue("/", "heavy")) as queue:
        queue.step()
    assert 50 <= target.depth("heavy") <= 50 + 32


def test_move_keeps_an_expiring_source_quorum_queue_alive_without_holding_its_messages(
    source: Side, target: Side, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(BrokerConnection, "is_rabbitmq", True)
    source.fill("waiting", numbered(3))
    target.fill("waiting")
    with stepping(
        source, target, RunningQueue("/", "waiting", type="quorum", arguments={"x-expires": 60_000})
    ) as queue:
        queue.step()
        assert (queue.report().left, source.bodies("waiting")) == (3, numbered(3))


async def test_move_with_the_follow_flag_retries_an_initially_refused_connection(source: Side, target: Side) -> None:
    source.fill("refused", numbered(3))
    target.fill("refused")
    source.put("vhost-limits/%2F/max-connections", {"value": 0})
    with moving(source, target, "--queue=refused", "--follow", "--idle", stderr=subprocess.PIPE) as process:
        said = process.stderr.readline()
        source.put("vhost-limits/%2F/max-connections", {"value": -1})
        assert "queue refused: it waits for a connection" in said
        await wait_for(lambda: target.depth("refused") == 3, what="the queue moves")


async def test_move_transfers_messages_and_dead_letters_published_by_the_python_client(
    clusters: tuple[Cluster, Cluster], source: Side, target: Side
) -> None:
    urls = [f"sybline://{ADMIN}:{ADMIN_PASSWORD}@{each[1].address}" for each in clusters]
    async with sybline.connect(urls[0]) as old, sybline.connect(urls[1]) as new:
        for broker in (old, new):
            await broker.create_queue("native", dead_letters=True)
        await old.publish("native", b"dead")
        async with old.consume("native") as consumer:
            (await consumer.receive()).reject()
        await old.publish("native", b"ready", headers={"text": "a", "data": b"\xff"})
        await old.publish("native", b"later", delay=3600)
        reports = await asyncio.to_thread(move, source, target, "native", "native-dlq")
        assert [(each["moved"], each["left"]) for each in reports.values()] == [(1, 1), (1, 0)], reports
        async with new.consume("native") as consumer:
            assert dict((await consumer.receive()).headers) == {"text": "a", "data": b"\xff"}
    assert target.bodies("native-dlq") == [b"dead"]


@pytest.mark.parametrize(("number", "duplicates_max"), [(signal.SIGTERM, 0), (signal.SIGKILL, 256)])
async def test_queue_move_resumes_without_message_loss_after_sigterm_or_sigkill(
    source: Side, target: Side, number: signal.Signals, duplicates_max: int
) -> None:
    name, bodies = number.name, numbered(3_000)
    source.fill(name, bodies)
    target.fill(name)
    with moving(source, target, "--queue", name, "--follow", "--idle") as process:
        await wait_for(lambda: target.depth(name), what="the move begins")
        process.send_signal(number)
        process.wait(HANG_S)
    await wait_for(lambda: not move(source, target, name)[name]["reasons"], what="the rest moves")
    arrived = target.bodies(name)
    assert sorted({*arrived}) == bodies
    assert len(arrived) <= len(bodies) + duplicates_max
    assert duplicates_max or arrived == bodies


async def test_follow_mode_moves_only_queues_with_consumers_on_the_target_and_survives_restarts(
    clusters: tuple[Cluster, Cluster], source: Side, target: Side
) -> None:
    for name in ("abandoned", "consumed"):
        source.fill(name)
        target.fill(name, max_length=4)
    source.fill("abandoned", [b"waits"])
    with moving(source, target, "--queue=abandoned", "--queue=consumed", "--follow"):
        for turn, restarted in enumerate((None, *clusters)):
            if restarted is not None:
                restarted[1].kill()
                await restarted.restart()
            due = {b"%d %d" % (turn, number) for number in range(12)}
            source.fill("consumed", [*due])
            with target.channel() as channel:
                deliveries = channel.consume("consumed", auto_ack=True, inactivity_timeout=HANG_S)
                while due:
                    *_, body = next(deliveries)
                    assert body, due
                    due.discard(body)
    assert source.bodies("abandoned") == [b"waits"]


async def test_x_sybline_origin_header_is_validated_and_needs_the_impersonator_tag_and_respects_max_length(
    clusters: tuple[Cluster, Cluster], target: Side
) -> None:
    def publish(side: Side, origin: object, exchange: str = "") -> None:
        with side.channel() as channel:
            channel.confirm_delivery()
            channel.basic_publish(exchange, "full", b"", pika.BasicProperties(headers={"x-sybline-origin": origin}))

    target.fill("full", [b"first"], max_length=1)
    await ask(
        clusters[1][1].address,
        "Accounts.CreateUser",
        CreateUserRequest(username="app", password="a password", roles=["PRODUCER"]),
    )
    producer = replace(target, amqp_url=clusters[1].amqp_url(1, user="app", password="a password"))
    with pytest.raises(ChannelClosedByBroker, match="needs the tag impersonator"):
        publish(producer, ["events", "key", False])
    with pytest.raises(ChannelClosedByBroker, match="must be an array"):
        publish(target, ["events", "k" * 256, False])
    with pytest.raises(ChannelClosedByBroker, match="only when publishing to the default exchange"):
        publish(target, ["events", "key", False], "amq.direct")
    with pytest.raises(NackError):
        publish(target, ["events", "key", False])
    assert target.bodies("full") == [b"first"]


@pytest.mark.parametrize(
    ("more", "status", "text"),
    [
        ("", 1, "the source and the target are the same"),
        ("--queue typo", 2, "no queue typo"),
        ("--vhost typo", 2, "no queue in vhost typo"),
        ("--vhost / --target-vhost typo", 1, "typo"),
        ("--target-vhost shop", 2, "needs exactly one --vhost"),
        ("--target-amqp 127.0.0.1", 2, "must be amqp://HOST:PORT"),
    ],
)
def test_usage_errors_are_reported(
    source: Side, more: str, status: int, text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    source.fill("any")
    assert main(["move", source.api, source.api, *more.split()]) == status
    assert text in "".join(capsys.readouterr())


async def test_a_moved_message_keeps_its_group(clusters: tuple[Cluster, Cluster], source: Side, target: Side) -> None:
    source.fill("tenants")
    target.fill("tenants")
    old, new = (sybline.connect(*each.addresses, username=ADMIN, password=ADMIN_PASSWORD) for each in clusters)
    async with old, new:
        await old.publish("tenants", b"1", group="ann")
        with source.channel() as channel:
            channel.basic_publish("", "tenants", b"2", pika.BasicProperties(headers={"x-sybline-group": "ann"}))
        assert (await asyncio.to_thread(move, source, target, "tenants"))["tenants"]["moved"] == 2
        assert (await new.queue_info("tenants")).blocked == 1
    assert [each.headers for _, each, _ in target.drain("tenants")] == [{"x-sybline-group": "ann"}] * 2


def test_celery_tasks_are_not_moved_until_workers_have_write_permission_on_the_exchange_used_for_the_move(
    source: Side, target: Side, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sybline.migration.publisher.ORIGIN_HEADER", "a capability that the target lacks")
    for each in (source, target):
        each.fill("tasks", queue_type="quorum", delivery_limit=1)
    with source.channel() as channel:
        channel.confirm_delivery()
        channel.basic_publish("amq.direct", "key.tasks", b"1", pika.BasicProperties(headers={"task": "add"}))
    target.put("users/celery", {"password": "a long password", "tags": ""})
    with monkeypatch.context() as patch:
        patch.setattr(ManagementApi, "fetch_permissions", Mock(side_effect=InvalidDefinitions("status 503")))
        assert main(["move", source.api, target.api, "--queue=tasks"]) == 1
    assert "cannot be checked; status 503" in capsys.readouterr().out
    for write, left in (("^amq", 1), ("^[[:lower:]]+.direct$", 1), ("^(amq|moved)", 0)):
        target.put("permissions/%2F/celery", {"configure": "", "write": write, "read": "^tasks$"})
        assert main(["move", source.api, target.api, "--queue=tasks"]) == left
        assert (source.depth("tasks"), target.depth("tasks")) == (left, 1 - left)
    assert "let celery write to the exchange moved.tasks" in capsys.readouterr().out


def test_move_gives_no_all_clear_while_a_delayed_exchange_holds_messages(source: Side, target: Side) -> None:
    for side in (source, target):
        side.fill("reminders")
    with source.channel() as channel:
        channel.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
        channel.confirm_delivery()
        channel.basic_publish("later", "", b"", pika.BasicProperties(headers={"x-delay": 3_600_000}))
        try:
            with moving(source, target, "--queue", "reminders") as command:
                assert "exchange later: 1 delayed" in command.communicate(timeout=HANG_S)[0]
                assert command.returncode == 1
        finally:
            channel.exchange_delete("later")
