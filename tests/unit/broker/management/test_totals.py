"""The `message_stats` of the overview and of virtual hosts: as in RabbitMQ, they never fall, and count once."""

import pytest

import sybline
from sybline.state_machine.commands import CreateRole, Permission, Tick
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.examples import take
from tests.unit.broker.management.management_site import Site


def connect(site: Site, vhost: str = "/") -> sybline.Broker:
    return sybline.connect(site.api.address, username=ADMIN, password=ADMIN_PASSWORD, vhost=vhost)


async def totals(site: Site, path: str = "/overview", user: str = ADMIN) -> list[int]:
    stats = (await site.get(path, user))["message_stats"]
    return [stats[name] for name in ("publish", "deliver_get", "ack")]


async def publish_rate(site: Site, path: str = "/overview") -> float:
    site.api.log.advance(2)
    await site.rates.sample()
    return (await site.get(path))["message_stats"]["publish_details"]["rate"]


async def test_totals_and_rates_keep_the_messages_of_a_deleted_queue(site: Site) -> None:
    await site.rates.sample()
    async with connect(site) as broker:
        await broker.create_queue("q")
        await broker.publish_many("q", [b"-"] * 4)
        await take(broker, "q", 4)
    await site.change("DELETE", "/queues/%2F/q")
    assert await totals(site) == await totals(site, "/vhosts/%2F") == [4, 4, 4]
    assert await publish_rate(site) == 2


async def test_overview_keeps_the_messages_of_a_deleted_vhost(site: Site) -> None:
    await site.change("PUT", "/vhosts/shop")
    async with connect(site, "shop") as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"-")
    await site.rates.sample()
    assert (await totals(site, "/vhosts/shop"), await totals(site, "/vhosts/%2F")) == ([1, 0, 0], [0, 0, 0])
    await site.change("DELETE", "/vhosts/shop")
    assert await totals(site) == [1, 0, 0]
    site.api.log.apply(Tick())
    assert len(site.api.log.machine.vhost_message_totals()) == 2, "only the default one and the cluster are left"
    assert (await totals(site), await publish_rate(site)) == ([1, 0, 0], 0)


@pytest.mark.parametrize("bodies", [[b"-"] * 5, [b"-" * size for size in range(1, 6)]], ids=["equal", "different"])
@pytest.mark.parametrize("options", [{}, {"delay": 60}, {"priority": 1, "ttl": 60}], ids=str)
@pytest.mark.parametrize("small", ["", "a", "b", "c"], ids=lambda name: f"skipping={name}")
async def test_publish_to_three_queues_counts_once(site: Site, bodies: list[bytes], options: dict, small: str) -> None:
    async with connect(site) as broker:
        for name in "abc":
            await broker.create_queue(name, key="k", **{"max_messages": 2, "overflow": "skip"} if name == small else {})
        await broker.publish_many("k", bodies, **options)
    of_queues = [each["message_stats"]["publish"] for each in await site.get("/queues")]
    assert of_queues == [2 if name == small else 5 for name in "abc"]
    assert await totals(site) == await totals(site, "/vhosts/%2F") == [5, 0, 0]


async def test_totals_reveal_nothing_of_queues_that_the_user_may_not_see(site: Site) -> None:
    site.declare("shop.orders", "secret", "gone")
    site.api.log.apply(CreateRole(site.api.admin, "shop", "{}", (Permission("GetMessages", ("shop.*",), ()),), True))
    await site.api.add_user("shop", "shop")
    async with connect(site) as broker:
        for name in ("shop.orders", "secret", "gone"):
            await broker.publish(name, b"-")
    await site.change("DELETE", "/queues/%2F/gone")
    assert (await totals(site), await totals(site, user="shop")) == ([3, 0, 0], [1, 0, 0])


async def test_single_publishes_to_two_queues_count_once(site: Site) -> None:
    """These take the state machine's fast path."""
    async with connect(site) as broker, site.api.client() as client:
        for name in "ab":
            await broker.create_queue(name, key="k")
        for _ in range(3):
            await client.publish("k", b"-")
    assert await totals(site) == [3, 0, 0]


async def test_duplicate_counts_only_if_another_queue_takes_it(site: Site) -> None:
    async with connect(site) as broker:
        await broker.create_queue("unique", key="k", unique_until="ack")
        for _ in range(2):
            await broker.publish("k", b"-", unique_key="same")
        assert await totals(site) == [1, 0, 0]
        await broker.create_queue("plain", key="k")
        for key in ("same", "other"):
            await broker.publish("k", b"-", unique_key=key)
    assert await totals(site) == [3, 0, 0]
