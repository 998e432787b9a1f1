"""The rules of docs/virtual-hosts.md."""

import pytest

from sybline.state_machine.commands import AssignRole, DeleteVhost, Tick
from tests.support.refusals import refused
from tests.support.tenants import add_tenant, add_vhost, call, confirming, drain, publish


async def test_queue_names_are_scoped_to_their_virtual_host(amqp):
    add_vhost(amqp.api, "a/b ü")
    default, other = await confirming(amqp, "q"), await confirming(amqp, "q", virtual_host="a/b ü")
    await publish(default, "q", b"default")
    await publish(other, "q", b"other")
    async with amqp.api.client() as client:
        await call(client, "a/b ü", "PublishMessage", routing_key="q", body=b"by gRPC")
    assert (await drain(default, "q"), await drain(other, "q")) == ([b"default"], [b"other", b"by gRPC"])


async def test_dead_letters_stay_in_their_virtual_host(amqp):
    add_vhost(amqp.api, "shop")
    default, shop = await confirming(amqp, "dead"), await confirming(amqp, "dead", virtual_host="shop")
    target = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-max-length": 1}
    await shop.call("queue.declare", queue="q", arguments=target)
    await publish(shop, "q", b"1", b"2")
    assert (await drain(default, "dead"), await drain(shop, "dead")) == ([], [b"1"])


async def test_idempotency_keys_are_scoped_to_their_virtual_host(amqp):
    add_vhost(amqp.api, "shop")
    channels = [await confirming(amqp, "q", virtual_host=name) for name in ("/", "shop")]
    async with amqp.api.client() as client:
        client.metadata = (*client.metadata, ("syb-idempotency-key", "once"))
        for vhost in ("/", "shop", "shop"):
            await call(client, vhost, "PublishMessage", routing_key="q", body=b"1")
    assert [await drain(each, "q") for each in channels] == [[b"1"], [b"1"]]


@pytest.mark.parametrize("vhost", ["bank", "missing"])
async def test_inaccessible_virtual_host_looks_like_a_missing_one(amqp, vhost):
    add_vhost(amqp.api, "bank")
    await add_tenant(amqp.api, "ann", add_vhost(amqp.api, "shop"))
    reply = await (await amqp.dial()).log_in("ann", virtual_host=vhost)
    assert reply["reply_text"] == f"NOT_ALLOWED - vhost '{vhost}' not found, or user 'ann' has no role in it"
    async with amqp.api.client("ann") as client:
        with refused("NOT_FOUND", f"vhost '{vhost}' not found, or the user has no role in it"):
            await call(client, vhost, "ListQueues")
        assert [each.name for each in (await call(client, "", "ListVhosts")).vhosts] == ["shop"]


async def test_a_role_gives_no_permission_in_another_virtual_host_or_on_the_cluster(amqp):
    await add_tenant(amqp.api, "ann", add_vhost(amqp.api, "shop"))
    assert (await (await amqp.dial()).log_in("ann"))["reply_code"] == 530
    async with amqp.api.client("ann") as client:
        await call(client, "shop", "DeclareQueue", name="q")
        for vhost, method, fields in (
            ("", "DeclareQueue", {"name": "q"}),
            ("shop", "PutVhost", {"name": "shop"}),
            ("shop", "CreateUser", {"username": "bob", "password": "secret"}),
            ("shop", "AssignRole", {"username": "ann", "role": "ADMIN"}),
        ):
            with refused("PERMISSION_DENIED"):
                await call(client, vhost, method, **fields)


async def test_deny_role_in_the_default_vhost_disables_the_user_in_other_vhosts(amqp):
    await add_tenant(amqp.api, "ann", add_vhost(amqp.api, "shop"))
    amqp.api.log.apply(AssignRole(amqp.api.admin, "ann", "DENY"))
    async with amqp.api.client("ann") as client:
        with refused("PERMISSION_DENIED"):
            await call(client, "shop", "DeclareQueue", name="q")


async def test_monitoring_tag_allows_listing_queues_in_any_vhost_but_not_reading_messages(amqp):
    add_vhost(amqp.api, "shop")
    await confirming(amqp, "q", virtual_host="shop")
    await amqp.api.add_user("exporter")
    async with amqp.api.client() as admin, amqp.api.client("exporter") as client:
        await call(admin, "", "SetUserTags", username="exporter", tags=["monitoring"])
        assert [each.name for each in (await call(client, "shop", "ListQueues")).queues] == ["q"]
        with refused("PERMISSION_DENIED"):
            await call(client, "shop", "PeekMessages", name="q")


async def test_max_connections_rejects_a_further_connection_until_one_closes(amqp):
    add_vhost(amqp.api, "shop", max_connections=1)
    first = await amqp.connect(virtual_host="shop")
    reply = await (await amqp.dial()).log_in(virtual_host="shop")
    assert reply["reply_text"] == "NOT_ALLOWED - access to vhost 'shop' refused: connection limit (1) is reached"
    await first.close()
    await amqp.connect(virtual_host="shop")


async def test_max_queues_rejects_a_new_queue_but_allows_redeclaration(amqp):
    add_vhost(amqp.api, "shop", max_queues=1)
    channel = await confirming(amqp, "q", "q", virtual_host="shop")
    assert (await channel.ask("queue.declare", queue="r"))["reply_code"] == 406


async def test_vhost_max_bytes_nacks_publishes_until_space_is_freed(amqp):
    add_vhost(amqp.api, "shop", max_bytes=4)
    channel = await confirming(amqp, "q", "r", virtual_host="shop")
    assert [await publish(channel, queue, b"12") for queue in "qrq"] == ["basic.ack", "basic.ack", "basic.nack"]
    async with amqp.api.client() as client:
        with refused("RESOURCE_EXHAUSTED", "virtual host is full: its queues hold 4 of 4 bytes, asked for 1 more"):
            await call(client, "shop", "SubmitMessage", routingKey="q", data=b"1")
    await channel.call("queue.purge", queue="r")
    assert await publish(channel, "q", b"12") == "basic.ack"


async def test_deleting_a_vhost_closes_its_connections_and_a_recreated_one_starts_empty(amqp):
    await add_tenant(amqp.api, "ann", add_vhost(amqp.api, "shop"))
    channel = await confirming(amqp, "q", user="ann", virtual_host="shop")
    await publish(channel, "q")
    amqp.api.log.apply(DeleteVhost(amqp.api.admin, "shop"))
    add_vhost(amqp.api, "shop")
    reply = await channel.ask("basic.get", queue="q")
    assert (reply["reply_code"], reply["reply_text"]) == (320, "CONNECTION_FORCED - vhost 'shop' was deleted")
    assert (await (await amqp.dial()).log_in("ann", virtual_host="shop"))["reply_code"] == 530
    assert (await (await amqp.channel(virtual_host="shop")).ask("basic.get", queue="q"))["reply_code"] == 404
    amqp.api.log.apply(Tick())
    assert amqp.api.log.machine.queue_count() == 0


async def test_the_default_virtual_host_cannot_be_deleted(amqp):
    async with amqp.api.client() as client:
        with refused("FAILED_PRECONDITION", "the default virtual host cannot be deleted"):
            await call(client, "", "DeleteVhost", name="/")


async def test_the_default_queue_type_applies_to_a_declaration_without_one(amqp):
    add_vhost(amqp.api, "shop", default_queue_type="quorum")
    channel = await confirming(amqp, "q", virtual_host="shop")
    await channel.call("queue.declare", queue="q", durable=True, arguments={"x-queue-type": "quorum"})


@pytest.mark.parametrize("fields", [{"owner": {"data": "of nobody"}}, {"expected_owner": "x" * 2_000}])
async def test_setting_a_resource_owner_rejects_an_unnamed_owner_or_an_oversized_expected_owner(amqp, fields):
    async with amqp.api.client() as client:
        with refused("INVALID_ARGUMENT"):
            await call(client, "", "SetClaim", name="exchange/x", **fields)
