"""The header `syb-vhost` selects the virtual host on every kind of route."""

from tests.unit.broker.rest.rest_site import Site

SHOP = {"syb-vhost": "shop%2Feu"}


async def test_vhost_header_applies_to_every_kind_of_route(site: Site) -> None:
    await site.create_queue("q")
    assert (await site.ask("POST", "/Vhosts/PutVhost", {"name": "shop/eu"})).status == 200
    assert (await site.ask("GET", "/info/queues/q", **SHOP)).status == 404
    assert (await site.ask("POST", "/Queues/CreateQueue", {"name": "q"}, **SHOP)).status == 200
    assert (await site.ask("POST", "/broker/submit", {"routingKey": "q", "data": "a"}, **SHOP)).status == 202
    assert await site.counts("q") == (0, 0)
    assert [each["data"] for each in (await site.ask("GET", "/queue/fetch?queue=q", **SHOP)).data] == ["YQ=="]
    assert (await site.ask("DELETE", "/queue/q", **SHOP)).status == 200
    assert (await site.ask("GET", "/info/queues", **SHOP)).data == []
    assert (await site.ask("GET", "/info/queues")).data == [{"name": "q"}]


async def test_an_unknown_virtual_host_is_not_found(site: Site) -> None:
    response = await site.ask("GET", "/info/queues", **SHOP)
    assert (response.status, response.data["reason"]) == (404, "VHOST_NOT_FOUND")


async def test_openapi_document_has_the_vhost_header_on_authenticated_routes(site: Site) -> None:
    description = (await site.ask("GET", "/openapi.json")).data
    assert description["components"]["parameters"]["vhost"]["name"] == "syb-vhost"
    without = {
        path.removeprefix("/api/v1")
        for path, operations in description["paths"].items()
        for each in operations.values()
        if {"$ref": "#/components/parameters/vhost"} not in each.get("parameters", ())
    }
    assert without == {"/login", "/info/isLeader", "/Messages/Login", "/Messages/IsLeaderNode"}
