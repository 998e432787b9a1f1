"""The rules of docs/dead-letters.md."""

from sybline import Broker
from tests.support.examples import drain, receive, reject_next, take


async def test_a_message_becomes_a_dead_letter_at_max_attempts(broker: Broker) -> None:
    await broker.create_queue("q", max_attempts=2, dead_letters=True)
    await broker.publish("q", b"1")
    async with broker.consume("q") as consumer:
        for _ in range(2):
            await (await receive(consumer)).nack()
    [message] = await take(broker, "q-dlq")
    assert message.dead_letter is not None
    assert (message.dead_letter.reason, message.dead_letter.failures) == ("delivery_limit", 2)


async def test_python_client_defaults_to_one_attempt_when_dead_letters_are_enabled(broker: Broker) -> None:
    await broker.create_queue("q", dead_letters=True)
    assert (await broker.queue_info("q")).max_attempts == 1


async def test_a_rejected_message_is_deleted_without_a_dead_letter_target(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"1", b"2"])
    await reject_next(broker, "q")
    assert await drain(broker, "q") == [b"2"]


async def test_dead_letter_keeps_its_original_routing_key_and_records_source_queue_reason_and_count(
    broker: Broker,
) -> None:
    await broker.create_queue("failures")
    await broker.create_queue("q", dead_letter_routing_key="failures")
    await broker.publish("q", b"1")
    await reject_next(broker, "q")
    [message] = await take(broker, "failures")
    assert message.routing_key == "q"
    assert message.dead_letter is not None
    assert [(each.queue, each.reason, each.count) for each in message.dead_letter.deaths] == [("q", "discarded", 1)]


async def test_unroutable_dead_letter_is_kept_until_its_target_queue_exists(broker: Broker) -> None:
    await broker.create_queue("q", dead_letter_routing_key="failures")
    await broker.publish("q", b"1")
    await reject_next(broker, "q")
    await broker.create_queue("failures")
    assert [each.body for each in await take(broker, "failures")] == [b"1"]


async def test_drop_unroutable_dead_letters_option_deletes_dead_letters_without_a_target(broker: Broker) -> None:
    await broker.create_queue("q", dead_letter_routing_key="failures", drop_unroutable_dead_letters=True)
    await broker.publish_many("q", [b"dropped", b"routed"])
    await reject_next(broker, "q")
    await broker.create_queue("failures")
    await reject_next(broker, "q")
    assert [each.body for each in await take(broker, "failures")] == [b"routed"]
