"""Senders and workers leave a member that hangs, and wait for one that has announced an alarm."""

import math
import socket
import threading
import time
from contextlib import closing, nullcontext
from typing import Any
from unittest.mock import MagicMock, Mock, patch

import pytest
from celery import group
from celery.exceptions import WorkerShutdown
from dramatiq.errors import ConnectionClosed
from kombu import Connection, Queue
from kombu.asynchronous import Hub
from kombu.exceptions import OperationalError

from sybline.celery import batch
from sybline.celery.application.senders import commands  # noqa: F401 - a first import under short limits would keep them
from sybline.celery.application.workers.resuming import ResumingConsumer
from sybline.client.amqp_workers import failover as job_failover
from sybline.dramatiq import SyblineBroker
from sybline.replication.pressure import Resource, ResourceAlarm
from tests.support.celery_apps import new_app, url_of
from tests.support.senders import KINDS, QUEUE, Scene, run_sender
from tests.support.waiting import HANG_S

slow = pytest.mark.slow
ALARM, SILENCE_S = ResourceAlarm(1, Resource.DISK), 1.0


@pytest.fixture
def _short_limits(monkeypatch) -> None:
    for name in ("SENDER_SILENCE_S", "WORKER_SILENCE_S", "RESPONSE_S"):
        monkeypatch.setattr(job_failover, name, SILENCE_S)
    monkeypatch.setattr(job_failover, "WORKER_TICK_S", job_failover.SENDER_TICK_S)
    monkeypatch.setattr(job_failover, "CONNECT_S", SILENCE_S)
    monkeypatch.setattr("sybline.client.connections.http2.PING_S", 10 * HANG_S)


short_limits = pytest.mark.usefixtures("_short_limits")


@slow
@short_limits
@pytest.mark.parametrize("kind", KINDS)
async def test_call_succeeds_on_another_member_and_new_connections_avoid_the_silent_one(kind) -> None:
    def program(scene: Scene) -> None:
        scene.send(1)
        first = scene.proxies[0]
        first.hung_below, accepted = math.inf, first.accepted
        scene.send(2)
        if kind == "dramatiq":
            del scene.app.connection
            scene.send(3)
        else:
            with batch(scene.app):
                scene.send(3)
        assert (scene.stored, first.accepted) == (3, accepted)

    await run_sender(program, kind, send_timeout=19)


@slow
@short_limits
@pytest.mark.parametrize(("kind", "addresses"), [("amqp", 1), ("amqp", 2), ("dramatiq", 1)])
async def test_first_call_passes_a_member_that_never_greets_also_behind_a_proxy(kind, addresses) -> None:
    def program(scene: Scene) -> None:
        if kind == "amqp":
            scene.app.conf.broker_connection_timeout = SILENCE_S
        scene.proxies[0].hung_below = 1
        scene.send(1)
        assert scene.stored == 1

    await run_sender(program, kind, addresses=addresses)


@slow
@short_limits
@pytest.mark.parametrize("kind", ["amqp", "dramatiq"])
async def test_sender_waits_for_a_member_with_an_alarm_until_that_hangs_too(kind: str) -> None:
    def program(scene: Scene) -> None:
        def hang() -> None:
            moved.append(scene.proxies[1].accepted)
            scene.proxies[0].hung_below, scene.amqp.api.log.short = math.inf, None

        scene.send(1)
        scene.amqp.api.log.short, moved = ALARM, list[int]()
        threading.Timer(1.5 * SILENCE_S, hang).start()
        scene.send(2)
        assert (moved, scene.stored) == ([0], 2)

    await run_sender(program, kind)


@slow
@short_limits
async def test_task_that_fills_the_socket_waits_for_an_alarm_too() -> None:
    def program(scene: Scene) -> None:
        log = scene.amqp.api.log
        with scene.app.connection_for_write(url_of(scene.amqp)) as connection:  # A proxy has more buffers.
            connection.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
            log.short = ALARM
            threading.Timer(1.5 * SILENCE_S, setattr, (log, "short", None)).start()
            scene.task.apply_async(["x" * 3_000_000], connection=connection, retry=False)
        assert scene.stored == 1

    await run_sender(program)


@slow
@short_limits
@pytest.mark.parametrize("kind", ["amqp", "dramatiq"])
async def test_upload_over_a_slow_link_outlasts_all_limits(kind: str, monkeypatch) -> None:
    monkeypatch.setattr("sybline.amqp.connection._TICK_S_MAX", SILENCE_S / 5)

    def program(scene: Scene) -> None:
        scene.proxies[0].upload_bytes_per_s = 1_200_000
        scene.send("x" * 4_000_000)
        assert (scene.stored, scene.proxies[1].accepted) == (1, 0)

    await run_sender(program, kind)


@slow
async def test_kernel_waits_for_a_tunnel_that_is_full() -> None:
    def program(scene: Scene) -> None:
        scene.send(1)
        scene.proxies[0].upload_bytes_per_s = 20_000
        threading.Timer(2, setattr, (scene.proxies[0], "upload_bytes_per_s", math.inf)).start()
        scene.task.apply_async(["x" * 4_000_000], retry=False)
        assert scene.stored == 2

    await run_sender(program)


@slow
@pytest.mark.parametrize("kind", [*KINDS, "group"])
async def test_send_timeout_ends_the_wait_for_an_alarm(kind: str) -> None:
    def program(scene: Scene) -> None:
        scene.amqp.api.log.short = ALARM
        with pytest.raises((OperationalError, ConnectionClosed), match=r"send_timeout of 0\.8 seconds.*disk_low_mark"):
            (group(scene.task.s(), scene.task.s()).delay if kind == "group" else scene.send)(1)
        scene.amqp.api.log.short = None

    await run_sender(program, kind.replace("group", "amqp"), send_timeout=0.8)


@slow
@short_limits
async def test_worker_that_fires_timers_without_reading_keeps_its_connection() -> None:
    """So does Celery's prefork pool in a warm shutdown. A dropped connection would repeat the running tasks."""

    def program(scene: Scene) -> None:
        with closing(Hub()) as hub, scene.app.connection_for_read() as connection:
            connection.ensure_connection().register_with_event_loop(hub)
            ends_s = time.monotonic() + 2.5 * SILENCE_S
            while time.monotonic() < ends_s:
                time.sleep(hub.fire_timers(min_delay=0.01, propagate=connection.connection_errors))
            assert connection.connected

    await run_sender(program)


@slow
@short_limits
@pytest.mark.parametrize("kind", ["amqp", "dramatiq"])
async def test_idle_worker_stays_with_a_healthy_member_and_leaves_a_silent_one(kind: str) -> None:
    def run_for(steps: Any, seconds: float) -> None:
        ends_s = time.monotonic() + seconds
        while time.monotonic() < ends_s:
            next(steps)

    def program(scene: Scene) -> None:
        hub = Hub()
        if kind == "dramatiq":
            steps = scene.app.consume(QUEUE, timeout=50)
        else:
            (connection := scene.app.connection_for_read().ensure_connection()).register_with_event_loop(hub)
            hub.propagate_errors, steps = connection.connection_errors, hub.create_loop()
        run_for(steps, 1.5 * SILENCE_S)
        scene.proxies[0].hung_below = math.inf
        with pytest.raises((ConnectionError, ConnectionClosed), match="silent"):
            run_for(steps, HANG_S)
        hub.close()

    await run_sender(program, kind)


@slow
@short_limits
@pytest.mark.parametrize("kind", ["amqp", "dramatiq"])
async def test_stopping_worker_does_not_repeat_a_login_that_has_timed_out(kind: str, monkeypatch) -> None:
    def program(scene: Scene) -> None:
        scene.proxies[0].hung_below = math.inf
        if kind == "dramatiq":
            scene.app.emit_after("consumer_thread_boot", Mock(running=False))
            with pytest.raises(ConnectionClosed):
                scene.app.consume(QUEUE)
        else:
            monkeypatch.setattr("celery.worker.state.should_stop", 0)
            scene.app.conf.broker_connection_timeout, consumer = SILENCE_S, MagicMock()
            consumer._inherited.ensure_connected = lambda each: each.ensure_connection(max_retries=0)
            with pytest.raises(WorkerShutdown):
                ResumingConsumer.ensure_connected(consumer, scene.app.connection_for_read())
        assert scene.proxies[0].accepted == 1

    await run_sender(program, kind, addresses=1)


@slow
async def test_closing_broker_waits_for_a_silent_member_no_longer_than_a_send(monkeypatch, caplog) -> None:
    def program(scene: Scene) -> None:
        scene.send(1)
        monkeypatch.setattr(job_failover, "SENDER_SILENCE_S", 0.5)
        scene.proxies[0].hung_below = math.inf
        scene.app.close()

    await run_sender(program, "dramatiq")
    assert "silent for 0.5 seconds" in caplog.text


@slow
@pytest.mark.parametrize(("is_of_worker", "why"), [(False, "silent for 2 seconds"), (True, "still silent")])
async def test_only_a_connection_of_the_worker_follows_another_that_has_left(is_of_worker, why, monkeypatch) -> None:
    def program(scene: Scene) -> None:
        with scene.app.connection_for_write() as connection:
            queue = Queue(QUEUE)(connection.default_channel)
            if is_of_worker:
                consumer = MagicMock()
                consumer._inherited.ensure_connected.return_value = connection
                ResumingConsumer.ensure_connected(consumer, connection)
            connection.connection.watch.worker_limit_s = HANG_S if is_of_worker else 2
            scene.proxies[0].hung_below = math.inf
            job_failover.avoid(scene.proxies[0].address, "another connection has left it")
            with pytest.raises(ConnectionError, match=why):
                queue.declare()

    monkeypatch.setattr(job_failover, "WORKER_TICK_S", 0.25)
    await run_sender(program)


@slow
@short_limits
async def test_connection_that_only_writes_results_leaves_a_silent_member() -> None:
    def program(scene: Scene) -> None:
        with scene.app.producer_or_acquire() as producer:
            producer.publish("result")
            scene.proxies[0].hung_below, ends_s = math.inf, time.monotonic() + HANG_S
            while not scene.proxies[1].accepted:
                assert time.monotonic() < ends_s
                producer.publish("result", retry=True)
                time.sleep(0.1)

    await run_sender(program)


@slow
async def test_send_timeout_also_ends_a_revocation() -> None:
    def program(scene: Scene) -> None:
        scene.proxies[0].hung_below = math.inf
        with pytest.raises(OperationalError, match="send_timeout"):
            scene.app.control.revoke("id")

    await run_sender(program, addresses=1, send_timeout=0.5)


@slow
@short_limits
async def test_command_passes_a_silent_member_and_is_stored_once() -> None:
    def program(scene: Scene) -> None:
        with Connection(url_of(scene.amqp)) as worker:
            Queue(QUEUE, scene.app.control.mailbox.exchange)(worker).declare()
        for hung_below in (0, math.inf):
            scene.proxies[0].hung_below = hung_below
            scene.app.control.broadcast("pool_grow")
        assert (scene.stored, scene.proxies[1].accepted > 0) == (2, True)

    await run_sender(program)


@pytest.mark.parametrize(
    ("unread", "may_ping", "quiet_s", "leaves"),
    [(0, True, 60, True), (1 << 16, True, 0, False), (0, False, 0, True), (0, False, 60, False)],
    ids=["pinged", "full socket", "recently heard", "blocked loop"],
)
def test_busy_worker_leaves_only_a_member_that_could_have_been_heard(unread, may_ping, quiet_s, leaves, monkeypatch):
    monkeypatch.setattr(job_failover, "_left_at_s", {})
    watch, traffic = job_failover.SilenceWatch("member", None), job_failover.Traffic(bytes_unread=unread)
    watch.worker_limit_s = math.inf
    watch.check_unread(quiet_s, traffic, may_ping=False)
    watch.worker_limit_s = 5
    for _ in range(2):
        watch.check_unread(2, traffic, may_ping=may_ping)
    with pytest.raises(ConnectionError) if leaves else nullcontext():
        watch.check_unread(5, traffic, may_ping=may_ping)


@pytest.mark.parametrize("may_ping", [True, False])
def test_worker_with_a_full_socket_writes_to_notice_that_its_member_has_closed_it(may_ping: bool) -> None:
    watch = job_failover.SilenceWatch("member", ping := Mock())
    watch.check_unread(1, job_failover.Traffic(bytes_unread=1 << 16), may_ping=may_ping)
    assert ping.called == may_ping


def test_connection_that_only_writes_leaves_ten_seconds_after_its_ping(monkeypatch) -> None:
    monkeypatch.setattr(job_failover, "_left_at_s", {})
    monkeypatch.setattr(job_failover, "monotonic", clock := Mock(return_value=0))
    watch = job_failover.SilenceWatch("member", ping := Mock())
    for clock.return_value, pings in ((4, 0), (3600, 1), (3609, 1)):
        watch.poll()
        assert ping.call_count == pings
    clock.return_value = 3610
    with pytest.raises(ConnectionError, match="silent for 10 seconds"):
        watch.poll()


@slow
async def test_command_keeps_kombus_retries_whatever_the_policy_for_tasks() -> None:
    def program(scene: Scene) -> None:
        with Connection(url_of(scene.amqp)) as worker:
            Queue(QUEUE, scene.app.control.mailbox.exchange)(worker).declare()
        scene.app.control.broadcast("pool_grow")
        scene.app.conf.task_publish_retry_policy = {"max_retries": 0}
        breaks = iter([True])
        scene.proxies[0].breaks_at = lambda _: next(breaks, False)
        scene.app.control.broadcast("pool_grow")
        assert scene.stored == 2

    await run_sender(program, addresses=1)


@slow
async def test_command_returns_if_a_full_queue_rejects_it_or_a_test_has_mocked_the_publish(caplog) -> None:
    def program(scene: Scene) -> None:
        arguments = {"x-max-length": 1, "x-overflow": "reject-publish"}
        with Connection(url_of(scene.amqp)) as worker:
            Queue(QUEUE, scene.app.control.mailbox.exchange, queue_arguments=arguments)(worker).declare()
        with patch("kombu.Producer.publish") as publish:
            scene.app.control.broadcast("pool_grow")
        assert (publish.call_count, scene.stored) == (1, 0)
        for _ in range(2):
            scene.app.control.broadcast("pool_grow")
        assert scene.stored == 1

    await run_sender(program)
    assert "The command pool_grow was rejected by a full queue" in caplog.text


@slow
async def test_command_only_warns_during_an_alarm(caplog) -> None:
    def program(scene: Scene) -> None:
        scene.amqp.api.log.short = ALARM
        for _ in range(2):
            scene.app.control.broadcast("shutdown")
        scene.amqp.api.log.short = None

    await run_sender(program)
    warnings = [each for each in caplog.messages if each.startswith("The command shutdown is not confirmed")]
    assert ["disk is almost full" in each and "seconds" not in each for each in warnings] == [True, True]


@slow
@pytest.mark.parametrize(
    ("call", "replies"),
    [
        (lambda control: control.ping(timeout=0.1), []),
        (lambda control: control.inspect(timeout=0.1).active(), None),
        (lambda control: control.inspect(timeout=0.1).hello("a starting worker"), None),
        (lambda control: control.broadcast("pool_grow", None, None, None, True, 0.1), []),
    ],
    ids=["ping", "inspect", "mingle", "positional"],
)
async def test_call_that_asks_for_replies_gets_none_during_an_alarm(call: Any, replies: Any, monkeypatch) -> None:
    monkeypatch.setattr("sybline.celery.application.senders.commands._CONFIRM_S", 1.5)

    def program(scene: Scene) -> None:
        scene.amqp.api.log.short = ALARM
        try:
            assert call(scene.app.control) == replies
        finally:
            scene.amqp.api.log.short = None

    await run_sender(program)


def seconds_until_left(
    watch: job_failover.SilenceWatch, send: job_failover.Send | None, *, has_pongs: bool = False
) -> float:
    for tick in range(1, 400):
        try:
            watch.check(0.25, send)
        except ConnectionError:
            return tick / 4
        if has_pongs:
            watch.on_frame()
    return 0


def test_limits_are_those_of_the_manual(monkeypatch) -> None:
    monkeypatch.setattr(job_failover, "_left_at_s", {})
    without_pings = job_failover.SilenceWatch("a", None)
    first, pooled, worker, cut_off = (job_failover.SilenceWatch(name, lambda: None) for name in "aaab")
    assert [seconds_until_left(each, job_failover.Send()) for each in (first, pooled, without_pings)] == [6, 1, 10]
    assert seconds_until_left(cut_off, job_failover.Send(), has_pongs=True) == 10
    worker.check(3600.0, None)  # Its own process was stopped.
    assert seconds_until_left(worker, None) == 14
    assert not seconds_until_left(job_failover.SilenceWatch("without pings", None), None)


@pytest.mark.parametrize("value", [0, -1, True, "soon", math.nan])
def test_wrong_send_timeout_is_named(value: Any) -> None:
    with pytest.raises(ValueError, match="send_timeout must be"):
        SyblineBroker(send_timeout=value)
    with pytest.raises(ValueError, match="send_timeout must be"):
        new_app(broker_transport_options={"send_timeout": value}).send_task("job")
