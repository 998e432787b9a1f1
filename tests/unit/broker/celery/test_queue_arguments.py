"""Priorities, TTLs and topic patterns, also with existing queues and on a cluster that is not upgraded yet."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime
from typing import Any

import pytest
from kombu import Connection, Consumer, Exchange, Producer, Queue, binding
from kombu.exceptions import ChannelError, InconsistencyError
from sybline.celery.transport import countdowns

from sybline.errors import MembersTooOld
from sybline.state_machine import versions
from tests.support.api_server import Api, serving_api
from tests.support.tenants import put_policy
from tests.support.waiting import HANG_S
from tests.unit.broker.celery.kombu_programs import advance, info, receive, use

pytestmark = pytest.mark.slow

ANIMALS = Exchange("animals", "topic")


@pytest.fixture
async def old_api(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Api]:
    """A member of a cluster whose state is still at the version of release 0.2.0."""
    async with serving_api(version=2) as api:
        propose = api.log.propose

        async def propose_if_known(command: Any, *, deadline_s: float) -> Any:
            if versions.required_state_version(command) > 2:
                raise MembersTooOld("member 2 knows version 2")
            return await propose(command, deadline_s=deadline_s)

        monkeypatch.setattr(api.log, "propose", propose_if_known)
        yield api


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    records = (record for record in caplog.records if record.name.startswith("sybline.celery"))
    return [record.getMessage() for record in records if record.levelname == "WARNING"]


def send_priorities(connection: Connection, *priorities: Any) -> list[Any]:
    queue = Queue("tasks", max_priority=10)
    for priority in priorities:
        Producer(connection).publish([priority], routing_key="tasks", priority=priority, declare=[queue])
    return [body[0] for body in receive(connection, queue, len(priorities))]


async def test_higher_priorities_are_delivered_first(api: Api) -> None:
    received = await use(api, lambda connection: send_priorities(connection, -1, None, 3, 10, 1_000, "5"))
    assert received == [10, 1_000, "5", 3, -1, None]


async def test_messages_expire_by_their_own_ttl_and_by_that_of_their_queue(api: Api) -> None:
    def program(connection: Connection) -> list[int]:
        queue = Queue("quotes", message_ttl=20)
        for expiration in (None, 10, 0):
            Producer(connection).publish(1, routing_key="quotes", expiration=expiration, declare=[queue])
        return [advance(api, seconds) or info(connection, "quotes").ready for seconds in (1, 10, 10)]

    assert await use(api, program) == [2, 1, 0]


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [({"max_priority": 10}, "`sybline queues delete tasks`"), ({"message_ttl": 5}, "`sybline queues update tasks`")],
)
async def test_existing_queue_with_other_arguments_is_used_unchanged_with_one_warning(
    api: Api, caplog: pytest.LogCaptureFixture, arguments: dict[str, int], advice: str
) -> None:
    def program(connection: Connection) -> list[Any]:
        connection.connection.broker.create_queue("tasks", max_messages=1_000_000)
        queue = Queue("tasks", **arguments)
        Producer(connection).publish(1, routing_key="tasks", priority=5, declare=[queue])
        return receive(connection, queue)

    assert await use(api, program) == [1]
    [warning] = warnings(caplog)
    assert advice in warning


async def test_unsupported_or_invalid_queue_arguments_warn_or_raise(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    def program(connection: Connection) -> None:
        channel = connection.default_channel
        Queue("tasks", max_priority=300, max_length=5, queue_arguments={"x-queue-type": "quorum"})(channel).declare()
        assert info(connection, "tasks").options.max_priority == 255
        with pytest.raises(ChannelError, match=r"x-message-ttl must be a whole number .* not 'soon'"):
            Queue("other", queue_arguments={"x-message-ttl": "soon"})(channel).declare()

    await use(api, program)
    unsupported, capped = sorted(warnings(caplog))
    assert "x-max-length is not supported" in unsupported
    assert "x-max-priority is 300, but counts as its maximum, 255" in capped


async def test_a_deleted_queue_is_recreated_with_its_arguments(api: Api) -> None:
    def program(connection: Connection) -> Any:
        Queue("tasks", max_priority=5)(connection.default_channel).declare()
        connection.connection.broker.delete_queue("tasks")
        Producer(connection).publish(1, routing_key="tasks")
        return info(connection, "tasks")

    found = await use(api, program)
    assert (found.ready, found.options.max_priority) == (1, 5)


async def test_queue_gets_one_copy_when_several_topic_bindings_match(api: Api) -> None:
    orange = Queue("orange", ANIMALS, "*.orange.*")
    slow = Queue("slow", [binding(ANIMALS, "*.*.rabbit"), binding(ANIMALS, "lazy.#")])
    everything = Queue("everything", ANIMALS, "#")
    keys = ["lazy.pink.rabbit", "quick.orange.rabbit", "quick.orange.male.rabbit", "lazy", ""]

    def bind(connection: Connection) -> None:
        for queue in (orange, slow, everything):
            queue(connection.default_channel).declare()

    def publish(connection: Connection) -> None:
        for key in keys:
            Producer(connection).publish([key], exchange="animals", routing_key=key)  # without declaring it
        assert [info(connection, name).ready for name in ("orange", "slow", "everything")] == [1, 3, 5]
        assert receive(connection, orange) == [[keys[1]]]
        assert receive(connection, slow, 3) == [[keys[0]], [keys[1]], [keys[3]]]
        orange(connection.default_channel).queue_unbind()
        everything(connection.default_channel).queue_unbind()
        with pytest.raises(InconsistencyError):
            Producer(connection).publish(1, exchange="animals", routing_key="quick.orange.fox")

    await use(api, bind)
    await use(api, publish)


@pytest.mark.parametrize(("name", "key"), [("a/b", "key"), ("*", "key"), ("animals", " key")])
async def test_topic_routing_accepts_unusual_exchange_names_and_keys_as_release_0_2_0_did(
    api: Api, name: str, key: str
) -> None:
    def program(connection: Connection) -> list[Any]:
        queue = Queue("all", Exchange(name, "topic"), key)
        Producer(connection).publish(1, exchange=queue.exchange, routing_key=key, declare=[queue])
        return receive(connection, queue)

    assert await use(api, program) == [1]


async def test_cluster_of_release_0_2_0_ignores_priorities_with_a_warning(
    old_api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    assert await use(old_api, lambda connection: send_priorities(connection, 1, 2, 3)) == [1, 2, 3]
    for_queue, for_messages = warnings(caplog)
    assert "without max_priority=10" in for_queue
    assert "no priority" in for_messages


async def test_old_cluster_supports_countdowns_events_and_temporary_queues_but_rejects_star_patterns(
    old_api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    def program(connection: Connection) -> None:
        events = Queue("gossip", ANIMALS, "worker.#", durable=False, auto_delete=True, expires=60, message_ttl=5)
        Producer(connection).publish(1, exchange=ANIMALS, routing_key="worker.online", declare=[events])
        assert receive(connection, events) == [1]
        headers = {"task": "shop.work", "eta": "2100-01-01T00:00:00+00:00"}
        Producer(connection).publish(1, routing_key="tasks", headers=headers)
        with Consumer(connection, [Queue("tasks")], callbacks=[lambda *_: pytest.fail("the task is not due")]):
            connection.drain_events(timeout=HANG_S)
        assert info(connection, "tasks").delayed == 1
        with pytest.raises(ChannelError, match=r"'\*.orange': until all members run release 0.3.0"):
            Queue("tasks", ANIMALS, "*.orange")(connection.default_channel).declare()

    await use(old_api, program)
    assert old_api.log.machine.vhost(0).queue_names() == ["tasks"]
    assert warnings(caplog) == []


async def test_x_group_max_unacked_applies_to_messages_with_the_group_header(api: Api) -> None:
    def program(connection: Connection) -> int:
        queue = Queue("tasks", queue_arguments={"x-group-max-unacked": 2})
        for _ in range(3):
            Producer(connection).publish(1, routing_key="tasks", headers={"x-sybline-group": 7}, declare=[queue])
        return info(connection, "tasks").blocked

    assert await use(api, program) == 1


@pytest.mark.parametrize(
    ("arguments", "hook", "scheduled"), [({}, {}, 0), ({"x-rate-limit": 1}, {}, 1), ({}, {"x-delay": 1}, 1)]
)
async def test_short_countdown_uses_delayed_delivery_under_flow_control_or_with_an_x_delay_header(
    api: Api, arguments: dict, hook: dict, scheduled: int
) -> None:
    def program(connection: Connection) -> int:
        eta = datetime.fromtimestamp(countdowns.clock.wall_ms() / 1000 + 300, UTC).isoformat()
        queue, headers = Queue("tasks", queue_arguments=arguments), {"task": "t", "eta": eta, **hook}
        Producer(connection).publish(1, routing_key="tasks", headers=headers, declare=[queue])
        return info(connection, "tasks").scheduled

    assert await use(api, program) == scheduled


async def test_running_producer_switches_to_delayed_delivery_after_a_max_unacked_policy_is_set(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    def program(connection: Connection) -> int:
        headers = {"task": "t", "eta": datetime.fromtimestamp(api.clock.wall_ms() / 1000 + 300, UTC).isoformat()}
        Producer(connection).publish(1, routing_key="tasks", headers=headers, declare=[Queue("tasks")])
        put_policy(api, {"max-unacked": 1})
        advance(api, 30)
        Producer(connection).publish(1, routing_key="tasks", headers=headers)
        return info(connection, "tasks").scheduled

    monkeypatch.setattr(countdowns, "clock", api.clock)
    assert await use(api, program) == 1


async def test_consumer_timeout_that_the_cluster_lacks_costs_a_queue_no_other_option(
    api: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    propose = api.log.propose

    async def at_version_6(command: Any, **options: Any) -> Any:
        if versions.needs_upgrade(command, 6):
            raise MembersTooOld("member 2 knows version 6")
        return await propose(command, **options)

    monkeypatch.setattr(api.log, "propose", at_version_6)
    queue = Queue("q", max_priority=3, queue_arguments={"x-consumer-timeout": 60_000})
    await use(api, lambda connection: queue(connection.default_channel).declare())
    options = api.log.machine.queue_options("q")
    assert (options.max_priority, options.consumer_timeout_ms) == (3, 0)
    assert "without its consumer timeout" in caplog.text


async def test_deduplication_may_be_a_text_and_a_doubtful_unit_is_logged(
    api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    queue = Queue("q", queue_arguments={"x-message-deduplication": "true", "x-unique-for": 50})
    await use(api, lambda connection: queue(connection.default_channel).declare())
    options = api.log.machine.queue_options("q")
    assert (options.unique_until, options.unique_for_ms) == ("ack", 50)
    assert "x-unique-for: 50 has no unit" in caplog.text


def send_unique(connection: Connection, rule: dict[str, Any], **options: Any) -> None:
    headers = {"x-deduplication-header": "k", **rule}
    Producer(connection).publish(1, routing_key="q", headers=headers, declare=[Queue("q")], **options)


async def test_rule_of_uniqueness_may_be_given_as_texts(api: Api) -> None:
    def program(connection: Connection) -> int:
        for rule in ({"x-unique-for": "60000"}, {"x-unique-for": 60_000}, {"x-unique-retry": "true"}):
            send_unique(connection, rule)
        return info(connection, "q").ready

    assert await use(api, program) == 2


async def test_rule_of_uniqueness_is_rejected_during_an_upgrade_and_later_tasks_keep_their_options(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def program(connection: Connection) -> tuple[int, int]:
        with pytest.raises(Exception, match=r"release 0\.8\.0"):
            send_unique(connection, {"x-unique-retry": True}, delivery_mode=1)
        Producer(connection).publish(2, routing_key="q", expiration=1)
        before = info(connection, "q").ready
        advance(api, 2)
        return before, info(connection, "q").ready

    async with serving_api(version=7) as api:
        propose = api.log.propose

        async def propose_if_known(command: Any, *, deadline_s: float) -> Any:
            if versions.required_state_version(command) > 7:
                raise MembersTooOld("member 2 knows version 7")
            return await propose(command, deadline_s=deadline_s)

        monkeypatch.setattr(api.log, "propose", propose_if_known)
        assert await use(api, program) == (1, 0)
