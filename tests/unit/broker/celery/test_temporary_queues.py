"""Auto-delete queues, queues that expire, and those of `rpc://`."""

import os
import uuid
from typing import Any

import pytest
from kombu import Connection, Consumer, Exchange, Producer, Queue
from sybline.celery.transport import declarations, results

from sybline.client.errors import PublishError
from sybline.delivery import consumers
from tests.support.api_server import Api
from tests.support.waiting import HANG_S, wait_for
from tests.unit.broker.celery.kombu_programs import DAY_S, advance, info, receive, until, use

pytestmark = pytest.mark.slow

OID = str(uuid.uuid3(uuid.NAMESPACE_OID, "a thread"))
RESULTS = Queue(OID, routing_key=OID, durable=True, auto_delete=True, expires=DAY_S)  # as rpc:// declares it


@pytest.fixture(autouse=True)
def _own_no_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(results, "_owned", {})


async def test_auto_delete_queue_is_deleted_with_its_last_consumer(api: Api) -> None:
    def program(connection: Connection) -> None:
        queue, held = Queue("shared", auto_delete=True), []
        with Consumer(connection, [queue], callbacks=[lambda body, _: held.append(body)], no_ack=True):
            Producer(connection).publish(1, routing_key="shared")
            connection.drain_events(timeout=HANG_S)
            with connection.clone() as other, Consumer(other, [queue]):
                until(lambda: api.log.machine.queue("temporary/shared").consumers == 2)
            Producer(connection).publish(2, routing_key="shared", delivery_mode="transient")
            connection.drain_events(timeout=HANG_S)
        assert held == [1, 2]
        assert api.log.machine.vhost(0).queue_names() == []

    await use(api, program)


async def test_an_auto_delete_queue_can_be_declared_again_at_once(api: Api) -> None:
    def program(connection: Connection) -> list[Any]:
        queue, received = Queue("replies", Exchange("replies"), "me", auto_delete=True, durable=False), []
        for number in range(10):
            Producer(connection).publish(number, exchange="replies", routing_key="me", declare=[queue])
            received += receive(connection, queue)
        return received

    assert await use(api, program) == list(range(10))


async def test_lost_auto_delete_queue_is_recreated_with_its_bindings_and_fails_no_other_consumer(
    api: Api, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consumers, "RENEW_S", 0.05)
    commands = Exchange("commands", "fanout")

    def program(connection: Connection) -> list[Any]:
        held, queues = [], [Queue("tasks"), Queue("control", commands, auto_delete=True, durable=False)]
        with Consumer(connection, queues, on_message=held.append):
            Producer(connection).publish("task", routing_key="tasks")
            connection.drain_events(timeout=HANG_S)
            connection.connection.broker.delete_queue("temporary/control")
            until(lambda: "has been recreated" in caplog.text)
            Producer(connection).publish("command", exchange=commands)
            connection.drain_events(timeout=HANG_S)
            assert info(connection, "tasks").leased == 1
        return [each.payload for each in held]

    assert await use(api, program) == ["task", "command"]


async def test_basic_get_does_not_delete_an_auto_delete_queue(api: Api) -> None:
    queue = Queue("polled", auto_delete=True)

    def fill(connection: Connection) -> None:
        for number in range(4):
            Producer(connection).publish(number, routing_key="polled", declare=[queue])
        bound = queue(connection.default_channel)
        bound.get().ack()
        bound.get().reject()
        bound.get().requeue()
        assert bound.get().payload == 2  # the end of the channel requeues it

    await use(api, fill)
    assert await use(api, lambda connection: receive(connection, queue, 2)) == [2, 3]


async def test_an_idle_queue_expires_unless_it_is_polled(api: Api) -> None:
    def program(connection: Connection) -> None:
        queue = Queue("idle", expires=10)(connection.default_channel)
        queue.declare()
        for _ in range(3):
            advance(api, 6)
            assert queue.get() is None
        advance(api, 20)
        assert api.log.machine.vhost(0).queue_names() == []
        with pytest.raises(ConnectionError, match="was deleted after its declaration"):
            queue.consume("tag", lambda _: None)

    await use(api, program)


async def test_full_temporary_queue_raises_publish_error_but_other_queues_get_the_message(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(declarations, "TEMPORARY_QUEUE_SIZE", 1)
    commands = Exchange("commands", "fanout")

    def program(connection: Connection) -> list[Any]:
        stuck, other = Queue("stuck", commands, auto_delete=True), Queue("other", commands)
        Producer(connection).publish(1, exchange=commands, declare=[stuck, other])
        with pytest.raises(PublishError, match="'temporary/stuck' did not receive the message"):
            Producer(connection).publish(2, exchange=commands)
        return receive(connection, other, 2)

    assert await use(api, program) == [1, 2]


async def test_full_result_queue_raises_publish_error_and_keeps_its_results(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(declarations, "TEMPORARY_QUEUE_SIZE", 1)

    def program(connection: Connection) -> list[Any]:
        producer = Producer(connection)
        for number in range(3):
            producer.publish(number, routing_key=OID, declare=[RESULTS], delivery_mode="transient")
        with pytest.raises(PublishError, match="queue is full"):
            producer.publish(3, routing_key=OID, delivery_mode="transient")
        return receive(connection, RESULTS, 3)

    assert await use(api, program, transport_options={"queue_size": 3}) == [0, 1, 2]


async def test_result_queue_expires_after_a_grace_period_when_its_consumer_fails(api: Api) -> None:
    """The consumer's process may be dead, or only disconnected."""

    def program(connection: Connection) -> None:
        consumer = Consumer(connection, [RESULTS])
        consumer.consume()
        until(lambda: api.log.machine.queue(f"temporary/{OID}").consumers)
        [subscription] = consumer.channel._by_tag.values()
        subscription.has_failed = True
        consumer.cancel()
        RESULTS(connection.default_channel).declare()  # as for the next task
        assert info(connection, f"temporary/{OID}").options.expires_ms == results.ABANDONED_MS

    await use(api, program)
    await wait_for(lambda: not api.log.machine.queue(f"temporary/{OID}").consumers, what="the consumer has ended")
    api.log.advance(results.ABANDONED_MS / 1000 - 1)
    assert api.log.machine.vhost(0).queue_names() == [f"temporary/{OID}"]
    api.log.advance(2)
    assert api.log.machine.vhost(0).queue_names() == []


async def test_result_queue_is_declared_again_only_without_a_consumer(api: Api) -> None:
    def program(connection: Connection) -> None:
        with Consumer(connection, [RESULTS]):
            until(lambda: api.log.machine.queue(f"temporary/{OID}").consumers)
            before = api.log.status().applied_index
            RESULTS(connection.default_channel).declare()
            assert api.log.status().applied_index == before
        assert api.log.machine.vhost(0).queue_names() == []
        RESULTS(connection.default_channel).declare()
        assert api.log.machine.vhost(0).queue_names() == [f"temporary/{OID}"]

    await use(api, program)


@pytest.mark.parametrize("is_forked", [False, True])
async def test_process_exit_deletes_own_result_queues_but_not_those_of_the_parent(api: Api, is_forked: bool) -> None:
    def program(connection: Connection) -> None:
        if is_forked:
            results._owned[f"temporary/{OID}"] = os.getppid(), connection.connection.broker
        RESULTS(connection.default_channel).declare()
        results.delete_own_result_queues()

    await use(api, program)
    assert api.log.machine.vhost(0).queue_names() == [f"temporary/{OID}"] * is_forked


async def test_a_process_that_still_consumes_results_exits_without_a_warning(
    api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    def program(connection: Connection) -> None:
        Consumer(connection, [RESULTS], callbacks=[lambda *_: None]).consume()
        Producer(connection).publish(1, routing_key=OID)
        connection.drain_events(timeout=HANG_S)
        results.delete_own_result_queues()

    await use(api, program)
    assert api.log.machine.vhost(0).queue_names() == []
    assert [record.message for record in caplog.records if record.levelname == "WARNING"] == []


async def test_publishing_a_persistent_task_result_does_not_create_a_missing_result_queue(api: Api) -> None:
    await use(api, lambda connection: Producer(connection).publish(1, routing_key=OID, delivery_mode="persistent"))
    assert api.log.machine.vhost(0).queue_names() == []
