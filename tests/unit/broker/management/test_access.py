"""Access control of the management API, and its response to unsupported RabbitMQ endpoints."""

import pytest

from sybline import limits
from sybline.state_machine.commands import CreateRole, DeclareExchange, DeleteUser, Permission
from tests.support.api_server import Api
from tests.support.cluster import ADMIN
from tests.unit.broker.management.management_site import Site, serving_management


@pytest.fixture
async def shop(site: Site) -> None:
    """The user "shop", who may consume from one of two queues."""
    site.declare("shop.orders", "secret")
    site.api.log.apply(DeclareExchange(site.api.admin, "secret-events", "topic", ""))
    site.api.log.apply(CreateRole(site.api.admin, "shop", "{}", (Permission("GetMessages", ("shop.*",), ()),), True))
    await site.api.add_user("shop", "shop")


@pytest.mark.usefixtures("shop")
async def test_a_user_sees_only_what_its_roles_allow(site: Site) -> None:
    assert await site.names("/queues", "shop") == ["shop.orders"]
    assert (await site.get("/queues?page=1", "shop"))["total_count"] == 1
    assert (await site.get("/overview", "shop"))["object_totals"]["queues"] == 1
    assert await site.get("/whoami", "shop") == {"name": "shop", "tags": []}
    for path in ("/exchanges", "/bindings", "/exchanges/%2F/amq.default/bindings/source"):
        assert ("secret" in (await site.ask(path)).text, "secret" in (await site.ask(path, "shop")).text) == (1, 0)
    hidden = ("/queues/%2F/secret", "/queues/%2F/none", "/queues/%2F/secret/bindings", "/exchanges/%2F/secret-events")
    for path in (*hidden, "/nodes", "/users", f"/users/{ADMIN}"):
        response = await site.ask(path, "shop")
        assert (response.status, "does not have permission" in response.data["reason"]) == (401, True), path
    assert (await site.ask("/queues/%2F/shop.none", "shop")).status == 404


@pytest.mark.usefixtures("shop")
async def test_a_user_that_another_member_has_just_deleted_is_rejected(site: Site) -> None:
    await site.get("/queues", "shop")
    site.api.log.commit_elsewhere(DeleteUser(site.api.admin, "shop"))
    assert (await site.ask("/queues", "shop")).status == 401


async def test_wrong_passwords_are_throttled(site: Site) -> None:
    guesses = range(limits.FAILED_LOGINS_PER_MINUTE + 1)
    responses = [await site.ask("/overview", f"{ADMIN}:{guess}") for guess in guesses]
    assert (responses[0].status, responses[0].headers["www-authenticate"]) == (401, 'Basic realm="RabbitMQ Management"')
    assert (responses[-1].status, "retry-after" in responses[-1].headers) == (429, True)


async def test_cross_origin_request_with_basic_auth_is_rejected(site: Site) -> None:
    assert (await site.ask("/overview", origin="https://elsewhere.test")).status == 401


async def test_client_certificate_requirement_and_connection_limit_are_enforced(api: Api) -> None:
    async with serving_management(api, needs_certificate=True) as site:
        assert (await site.ask("/overview")).data["reason"] == "a client certificate is required"
    async with serving_management(api, capacity=0) as site:
        assert (await site.ask("/overview")).status == 503


@pytest.mark.parametrize(
    ("method", "path", "status", "words"),
    [
        ("PUT", "/parameters/shovel/%2F/s", 501, "does not support PUT"),
        ("GET", "/extensions", 501, "does not support GET '/api/extensions'"),
        ("POST", "/overview", 405, "allows only the methods GET, HEAD"),
        ("GET", "/none", 404, "no route"),
        ("GET", "/queues/shop", 404, "no virtual host 'shop'"),
    ],
)
async def test_unsupported_endpoints_return_an_error_with_the_reason(
    site: Site, method: str, path: str, status: int, words: str
) -> None:
    response = await site.ask(path, method=method)
    assert (response.status, words in response.text) == (status, True)
