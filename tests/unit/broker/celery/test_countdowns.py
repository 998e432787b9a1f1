"""Where tasks wait for their eta, and when they expire."""

from datetime import UTC, datetime
from typing import Any

import pytest
from kombu import Connection, Consumer, Exchange, Producer, Queue
from sybline.celery.transport import countdowns

from tests.support.api_server import Api
from tests.support.waiting import HANG_S
from tests.unit.broker.celery.kombu_programs import DAY_S, advance, info, receive, until, use

pytestmark = pytest.mark.slow

TASKS = Queue("tasks", Exchange("tasks"), "tasks")


@pytest.fixture(autouse=True)
def _share_the_clock(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(countdowns, "clock", api.clock)


def send(connection: Connection, body: Any, *, countdown: float = 0, ignore_result: bool = False, **more: Any) -> None:
    eta = datetime.fromtimestamp(countdowns.clock.wall_ms() / 1000 + countdown, UTC).isoformat() if countdown else None
    headers = {"task": "shop.work", "eta": eta, "ignore_result": ignore_result}
    Producer(connection).publish(body, routing_key="tasks", headers=headers, declare=[TASKS], **more)


def requeue_one(connection: Connection) -> None:
    """Let a consumer get a task that is not due."""
    with Consumer(connection, [TASKS], callbacks=[lambda *_: pytest.fail("the task is not due")]):
        connection.drain_events(timeout=HANG_S)
    assert info(connection, "tasks").delayed == 1


async def test_short_countdown_is_delivered_immediately_and_long_countdown_uses_delayed_delivery(api: Api) -> None:
    def program(connection: Connection) -> None:
        send(connection, "tomorrow", countdown=DAY_S)
        send(connection, "soon", countdown=60)
        assert receive(connection, TASKS) == ["soon"]
        advance(api, DAY_S - 1)
        assert info(connection, "tasks").scheduled == 1
        advance(api, 1)
        assert receive(connection, TASKS) == ["tomorrow"]

    await use(api, program)


@pytest.mark.parametrize("max_attempts", [0, 2])
async def test_countdown_may_exceed_the_maximum_broker_delay(api: Api, max_attempts: int) -> None:
    def program(connection: Connection) -> None:
        connection.connection.broker.create_queue("tasks", max_attempts=max_attempts)
        send(connection, "renewal", countdown=35 * DAY_S)

    await use(api, program)
    api.log.advance(30 * DAY_S)
    await use(api, requeue_one)
    api.log.advance(5 * DAY_S)
    assert await use(api, lambda connection: receive(connection, TASKS)) == ["renewal"]


async def test_a_worker_with_many_countdowns_still_gets_a_task_that_is_due(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(countdowns, "HELD_MAX", 2)

    def program(connection: Connection) -> list[Any]:
        for number in range(10):
            send(connection, number, countdown=60)
        send(connection, "urgent")
        held: list[Any] = []
        with Consumer(connection, [TASKS], callbacks=[lambda body, _: held.append(body)], prefetch_count=4):
            while "urgent" not in held:
                connection.drain_events(timeout=HANG_S)
            assert len(held) <= 3
            until(lambda: info(connection, "tasks").delayed == 11 - len(held))
        advance(api, 60)
        return receive(connection, TASKS, 11)

    assert set(await use(api, program)) == {*range(10), "urgent"}


@pytest.mark.parametrize("exchange", ["", "tasks"])
@pytest.mark.parametrize("options", [{"max_attempts": 1}, {"message_ttl_ms": 5_000}])
async def test_countdowns_always_use_delayed_delivery_if_a_nack_would_lose_the_task(
    api: Api, options: dict[str, int], exchange: str
) -> None:
    def program(connection: Connection) -> list[Any]:
        connection.connection.broker.create_queue("tasks", **options)
        send(connection, "soon", countdown=60, exchange=exchange)
        assert info(connection, "tasks").scheduled == 1
        advance(api, 60)
        return receive(connection, TASKS)

    assert await use(api, program) == ["soon"]


@pytest.mark.parametrize(
    ("options", "task", "expires_after_s"),
    [
        ({}, {"ignore_result": True}, 10),
        ({}, {}, 10 + DAY_S),  # until then, a worker can store its result as revoked
        ({"expiry_grace": 0}, {}, 10),
        ({}, {"ignore_result": True, "countdown": 3_600, "expiration": 3_610}, 10),
    ],
)
async def test_expired_task_is_removed_after_its_grace_period(
    api: Api, options: dict[str, Any], task: dict[str, Any], expires_after_s: float
) -> None:
    await use(api, lambda connection: send(connection, 1, **{"expiration": 10} | task), transport_options=options)
    api.log.advance(task.get("countdown", 0))
    api.log.advance(expires_after_s - 1)
    assert api.log.machine.ready_messages("tasks") == 1
    api.log.advance(2)
    assert api.log.machine.ready_messages("tasks") == 0


async def test_countdown_waits_in_a_queue_with_a_short_consumer_timeout(api: Api) -> None:
    def program(connection: Connection) -> None:
        queue = Queue("short", queue_arguments={"x-consumer-timeout": 60_000})
        eta = datetime.fromtimestamp(countdowns.clock.wall_ms() / 1000 + 120, UTC).isoformat()
        Producer(connection).publish(1, routing_key="short", headers={"task": "t", "eta": eta}, declare=[queue])
        assert info(connection, "short").scheduled == 1

    await use(api, program)
