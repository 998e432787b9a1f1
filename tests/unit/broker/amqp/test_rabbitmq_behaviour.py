"""What clients and frameworks rely on because RabbitMQ does it, although AMQP does not prescribe it."""

import pytest

from sybline import limits
from sybline.amqp import connection
from sybline.amqp.context import Client
from sybline.state_machine import versions
from sybline.state_machine.commands import DeclareQueue, DeleteQueue
from tests.interop.amqp_suites.differential import frames
from tests.support.amqp import CLOSE_FIELDS, END, Amqp, method_frame, serving_amqp
from tests.support.python_client import connect
from tests.unit.broker.amqp.steps import counts, ending, fill, pass_time, proposed, settle, take, until, with_queue


async def test_frames_after_a_close_are_discarded_until_the_client_hangs_up(member: Amqp) -> None:
    channel = await with_queue(member)
    wire = member.connection_of(channel.client).wire
    await channel.client.control.call("connection.close", **CLOSE_FIELDS)
    wire.has_read = False
    channel.publish("q", b"late")
    await until(lambda: wire.has_read or not wire.is_open)
    assert (wire.is_open, counts(member)) == (True, (0, 0))


async def test_client_that_keeps_its_socket_open_after_connection_close_is_disconnected(
    member: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "_LINGER_S", 0.01)
    client = await member.connect()
    await client.control.call("connection.close", **CLOSE_FIELDS)
    assert (await client.wait_for_end()).name == END


async def test_a_stopping_member_sends_nothing_after_a_close_ok(member: Amqp) -> None:
    client = await member.connect()
    await client.control.call("connection.close", **CLOSE_FIELDS)
    await member.server.drain(1)
    assert (await client.wait_for_end()).name == END


async def test_failed_login_gets_connection_close_only_if_the_client_supports_authentication_failure_close(
    member: Amqp,
) -> None:
    assert ending(await (await member.dial()).log_in(password="wrong")) == ("connection", 403)
    assert (await (await member.dial()).log_in(password="wrong", properties={"capabilities": {}})).name == END


@pytest.mark.parametrize("number", [0, 1, 2])
async def test_an_unknown_frame_type_is_a_frame_error(member: Amqp, number: int) -> None:
    client = (await member.channel()).client
    client.write(frames.frame(7, number, b"hi"))
    assert ending(await client.wait_for_end()) == ("connection", 501)


async def test_connection_update_secret_is_accepted(member: Amqp) -> None:
    channel = await member.channel()
    await channel.client.control.call("connection.updatesecret", new_secret="next", reason="rotation")
    await settle(channel)


async def test_denied_publish_closes_the_channel_before_a_later_basic_qos_is_answered(member: Amqp) -> None:
    await member.api.add_user("worker", "CONSUMER")
    channel = await member.channel("worker")
    channel.publish("q")
    assert ending(await channel.ask("basic.qos")) == ("channel", 403)


async def test_transactional_publish_to_an_internal_exchange_fails_without_tx_commit(member: Amqp) -> None:
    channel = await member.channel()
    await channel.call("exchange.declare", exchange="hidden", internal=True)
    await channel.call("tx.select")
    channel.publish("", exchange="hidden")
    assert ending(await channel.ask("tx.rollback")) == ("channel", 403)


async def test_line_breaks_are_stripped_from_names(member: Amqp) -> None:
    channel = await member.channel()
    assert (await channel.call("queue.declare", queue="\nq\r\n"))["queue"] == "q"
    await channel.call("exchange.declare", exchange="x\n")
    await channel.call("queue.bind", queue="q\n", exchange="x\r", routing_key="k")
    channel.publish("k", b"1", exchange="x")
    assert (await channel.call("queue.delete", queue="q\n"))["message_count"] == 1


async def test_resource_locked_and_reserved_name_errors_take_precedence_over_invalid_arguments(member: Amqp) -> None:
    channel, invalid = await with_queue(member), {"x-max-length": -1, "alternate-exchange": 1}
    assert ending(await channel.ask("queue.declare", queue="q", exclusive=True, arguments=invalid)) == ("channel", 405)
    channel = await member.channel()
    assert ending(await channel.ask("exchange.declare", exchange="amq.mine", arguments=invalid)) == ("channel", 403)


async def test_simultaneous_close_gets_a_close_ok(member: Amqp) -> None:
    client = await member.connect()
    client.write(method_frame(9, "tx.select") + method_frame(0, "connection.close", **CLOSE_FIELDS))
    assert ending(await client.wait_for_end()) == ("connection", 504)
    client.ended = None
    assert (await client.control.receive()).name == "connection.closeok"


async def test_py_amqp_prefetch_applies_per_consumer(member: Amqp) -> None:
    channel = await member.channel(properties={"product": "py-amqp"})
    await channel.call("basic.qos", prefetch_count=2)
    for queue in ("requests", "replies"):
        await fill(channel, queue, b"1", b"2", b"3")
        await channel.call("basic.consume", queue=queue)
        await take(channel, 2)
    await settle(channel)
    assert counts(member, "requests") == counts(member, "replies") == (1, 2)


async def test_properties_nearly_as_large_as_a_frame_round_trip(member: Amqp) -> None:
    channel, headers = await with_queue(member), {"trace": "x" * (limits.AMQP_FRAME_BYTES_MAX - 100)}
    channel.publish("q", b"1", headers=headers)
    assert (await channel.call("basic.get", queue="q")).properties["headers"] == headers


async def test_x_delay_is_negated_on_delivery_so_republishing_does_not_delay_again(member: Amqp) -> None:
    channel = await with_queue(member)
    channel.publish("q", b"1", headers={"x-delay": 4_000, "own": "kept"})
    await settle(channel)
    assert counts(member) == (0, 0)
    await pass_time(member, 5)
    headers = (await channel.call("basic.get", queue="q", no_ack=True)).properties["headers"]
    assert headers == {"x-delay": -4_000, "own": "kept"}
    channel.publish("q", b"1", headers=headers)
    assert (await channel.call("basic.get", queue="q")).properties["headers"] == headers


async def test_x_delay_of_a_celery_task_is_a_float_which_every_py_amqp_can_send_again(member: Amqp) -> None:
    channel = await with_queue(member)
    channel.publish("q", b"1", headers={"x-delay": 4_000, "task": "mail", "retries": 0})
    await settle(channel)
    await pass_time(member, 5)
    delay = (await channel.call("basic.get", queue="q")).properties["headers"]["x-delay"]
    assert (delay, type(delay)) == (-4_000, float)


async def test_a_delay_that_is_not_a_number_is_an_ordinary_header(member: Amqp) -> None:
    channel = await with_queue(member)
    channel.publish("q", b"1", headers={"x-delay": "PT5S"}, expiration="+60000")
    assert (await channel.call("basic.get", queue="q")).properties["headers"] == {"x-delay": "PT5S"}


async def test_queue_redeclare_ignores_consumer_arguments_and_the_durable_flag_of_an_exclusive_queue(
    member: Amqp,
) -> None:
    channel = await with_queue(member, arguments={"x-consumer-timeout": 60_000})
    for arguments in ({"x-consumer-timeout": 120_000}, {}, {"x-priority": 5}):
        await channel.call("queue.declare", queue="q", arguments=arguments)
    for durable in (True, False):
        await channel.call("queue.declare", queue="own", exclusive=True, durable=durable)
    assert ending(await channel.ask("queue.declare", queue="q", durable=True)) == ("channel", 406)


async def test_queue_deleted_during_redeclaration_is_recreated_with_only_the_declared_arguments(
    member: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    api, arguments, propose = member.api, {"x-expires": 60_000, "x-max-length": 100}, Client.propose
    channel = await with_queue(member, arguments=arguments)
    async with connect(api) as administrator:
        await administrator.update_queue("q", max_messages=8, message_ttl_ms=150)

    async def delete_first(client: Client, command: DeclareQueue) -> object:
        api.log.apply(DeleteQueue(api.admin, "q"))
        return await propose(client, command)

    monkeypatch.setattr(Client, "propose", delete_first)
    await channel.call("queue.declare", queue="q", arguments=arguments)
    queue = api.log.machine.queue("q")
    assert queue is not None
    assert (queue.size, queue.options.message_ttl_ms, queue.options.expires_ms) == (100, 0, 60_000)


async def test_redeclaring_an_expiring_queue_writes_to_the_log_only_while_it_has_no_consumer(member: Amqp) -> None:
    channel = await with_queue(member, arguments={"x-expires": 60_000})
    tag = (await channel.call("basic.consume", queue="q"))["consumer_tag"]
    await channel.call("queue.declare", queue="q", arguments={"x-expires": 60_000})
    assert len(proposed(member, DeclareQueue)) == 1
    await channel.call("basic.cancel", consumer_tag=tag)
    await channel.call("queue.declare", queue="q", arguments={"x-expires": 60_000})
    assert len(proposed(member, DeclareQueue)) == 2


async def test_an_unbind_removes_only_the_binding_with_its_arguments(member: Amqp) -> None:
    channel, binding = await with_queue(member), {"queue": "q", "exchange": "amq.direct", "routing_key": "k"}
    made = [{}, {"module": "audit"}, {"module": "billing", "since": 3}]
    for arguments in made:
        await channel.call("queue.bind", **binding, arguments=arguments)
    for arguments in ({"module": "other"}, *made):
        channel.publish("k", b"1", exchange="amq.direct")
        await channel.call("queue.unbind", **binding, arguments=arguments)
    channel.publish("k", b"unroutable", exchange="amq.direct")
    await settle(channel)
    assert counts(member) == (4, 0)


async def test_a_user_who_may_not_bind_can_redeclare_a_binding_with_any_arguments(member: Amqp) -> None:
    binding = {"queue": "q", "exchange": "amq.direct", "routing_key": "k"}
    await (await with_queue(member)).call("queue.bind", **binding)
    await member.api.add_user("worker", "CONSUMER")
    channel = await member.channel("worker")
    await channel.call("queue.bind", **binding, arguments={"module": "audit"})
    assert ending(await channel.ask("queue.bind", **binding | {"routing_key": "new"})) == ("channel", 403)


async def test_empty_dead_letter_routing_key_replaces_the_original_routing_key(member: Amqp) -> None:
    arguments = {"x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": ""}
    channel = await with_queue(member, b"1", arguments=arguments)
    await fill(channel, "dead")
    await channel.call("queue.bind", queue="dead", exchange="amq.direct", routing_key="")
    channel.send(
        "basic.reject", delivery_tag=(await channel.call("basic.get", queue="q"))["delivery_tag"], requeue=False
    )
    letter = await channel.call("basic.get", queue="dead")
    assert (letter.name, letter["exchange"], letter["routing_key"]) == ("basic.getok", "amq.direct", "")


async def test_per_consumer_prefetch_clears_the_channel_prefetch(member: Amqp) -> None:
    channel = await with_queue(member, b"1", b"2")
    await channel.call("basic.qos", prefetch_count=1, global_=True)
    await channel.call("basic.consume", queue="q")
    await channel.call("basic.qos", prefetch_count=1)
    assert [each.body for each in await take(channel, 2)] == [b"1", b"2"]


async def test_greeting_lists_all_capabilities_while_the_state_is_still_replaying() -> None:
    async with serving_amqp(version=versions.DELIVERY_FEATURES) as amqp:
        client = await amqp.dial()
        client.write(b"AMQP\x00\x00\x09\x01")
        capabilities = (await client.control.receive())["server_properties"]["capabilities"]
    assert all(capabilities.values())
    assert capabilities.keys() >= {"sybline.jobs", "sybline.job-history", "sybline.key-expiry", "x-sybline-sequence"}
