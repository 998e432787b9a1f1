"""The routes of channels. The names of their fields are those of RabbitMQ's `/api/channels`."""

from urllib.parse import quote

import pytest

from tests.support.amqp import serving_amqp
from tests.unit.broker.management.management_site import serving_management


async def test_channels_are_visible_to_users_who_can_see_their_connection() -> None:
    async with serving_amqp() as amqp, serving_management(amqp.api) as site:
        await amqp.api.add_user("ann", "CONSUMER")
        await amqp.channel("ann")
        channel = await (await amqp.connect()).channel(3)
        await channel.call("confirm.select")
        await channel.call("basic.qos", prefetch_count=20)

        first, second = (await site.ask("/channels?sort=number")).data
        assert (first["user"], first["confirm"], first["prefetch_count"]) == ("ann", False, 0)
        assert (second["number"], second["confirm"], second["prefetch_count"]) == (3, True, 20)
        connection = second["connection_details"]["name"]
        assert second["name"] == f"{connection} (3)"
        assert (await site.ask(f"/connections/{quote(connection)}/channels")).data == [second]
        assert (await site.ask(f"/channels/{quote(second['name'])}")).data == second
        for path in (f"/channels/{connection} (4)", "/channels/none", "/connections/none/channels"):
            assert (await site.ask(quote(path))).status == 404, path

        assert (await site.ask("/vhosts/%2F/channels", user="ann")).data == [first]
        assert (await site.ask(f"/channels/{quote(second['name'])}", user="ann")).status == 404


@pytest.mark.parametrize(
    ("reason", "text"),
    [
        ("moving to the new database", "moving to the new database"),
        ("x" * 1_000, "x" * 235),
        ("", "the session was ended by an administrator"),
    ],
    ids=["given", "long", "empty"],
)
@pytest.mark.parametrize("by_user", [False, True])
async def test_closed_connection_gets_the_reason(reason: str, text: str, by_user: bool) -> None:
    async with serving_amqp() as amqp, serving_management(amqp.api) as site:
        await amqp.api.add_user("ann", "CONSUMER")
        channel = await amqp.channel("ann")
        (name,) = await site.names("/connections")
        path = "/connections/username/ann" if by_user else f"/connections/{quote(name)}"
        assert (await site.ask(path, method="DELETE", **{"x-reason": reason})).status == 204
        channel.send("queue.declare", queue="q")
        close = await channel.receive()
    assert (close["reply_code"], close["reply_text"]) == (320, f"CONNECTION_FORCED - {text}")
