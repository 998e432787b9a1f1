"""The routes of channels. The names of their fields are those of RabbitMQ's `/api/channels`."""

from urllib.parse import quote

from tests.broker.management.management_site import serving_management
from tests.support.amqp import serving_amqp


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
