"""sybline.v1.Exchanges, and permissions by name as the API shows them."""

from typing import Any

import pytest
from structlog.testing import capture_logs

from sybline.state_machine.commands import AddBinding, DeclareExchange, DeclareQueue
from sybline.v1 import accounts_pb2, queues_pb2
from sybline.v1 import exchanges_pb2 as pb
from sybline.v1.accounts_pb2_grpc import AccountsStub
from sybline.v1.exchanges_pb2_grpc import ExchangesStub
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.refusals import refused

TOPIC = pb.EXCHANGE_KIND_TOPIC
SERVICES: tuple[tuple[Any, Any], ...] = ((pb, ExchangesStub), (queues_pb2, QueuesStub), (accounts_pb2, AccountsStub))


async def call(client: Client, method: str, **fields: Any) -> Any:
    module, stub = next(each for each in SERVICES if hasattr(each[0], f"{method}Request"))
    request = getattr(module, f"{method}Request")(**fields)
    return await getattr(stub(client.channel), method)(request, metadata=client.metadata, timeout=60)


def rows(page: pb.ListBindingsResponse) -> list[str]:
    return [f"{each.exchange} {each.routing_key} {each.queue}>{each.destination_exchange}" for each in page.bindings]


@pytest.fixture
def topology(api: Api) -> None:
    """Two teams with a queue and an exchange each, and an exchange that they share."""
    for name in ("events", "shop.x", "bank.x"):
        api.log.apply(DeclareExchange(api.admin, name, "topic"))
    for team in ("shop", "bank"):
        api.log.apply(DeclareQueue(api.admin, f"{team}.q", f"{team}.q", 10, -1, False))
        api.log.apply(AddBinding(api.admin, "events", f"{team}.#", f"{team}.q"))
        api.log.apply(AddBinding(api.admin, "events", "", f"{team}.x", True))
        api.log.apply(AddBinding(api.admin, f"{team}.x", "*", f"{team}.q"))


async def test_an_exchange_is_created_changed_and_deleted_and_each_change_is_audited(client: Client) -> None:
    await client.create_queue("q")
    with capture_logs() as lines:
        await call(client, "CreateExchange", name="x", kind=TOPIC)
        await call(client, "UpdateExchange", name="x", alternate="rest")
        await call(client, "Bind", exchange="x", routing_key="*", queue="q")
        shown = (await call(client, "GetExchange", name="x")).exchange
        await call(client, "Unbind", exchange="x", routing_key="*", queue="q")
        await call(client, "DeleteExchange", name="x")
    assert shown == pb.Exchange(name="x", kind=TOPIC, alternate="rest", bindings=1, effective_alternate="rest")
    with refused("NOT_FOUND", "exchange does not exist: 'x'"):
        await call(client, "GetExchange", name="x")
    audited = [line for line in lines if line["event"] == "administered"]
    actions = ["DeclareExchange", "ConfigureExchange", "AddBinding", "RemoveBinding", "DeleteExchange"]
    assert [line["action"] for line in audited] == actions
    assert (audited[2]["exchange"], audited[2]["routing_key"], audited[2]["destination"]) == ("x", "*", "q")


@pytest.mark.usefixtures("topology")
async def test_invalid_request_errors_state_the_cause(client: Client) -> None:
    cases: list[tuple[str, dict[str, Any], str]] = [
        ("CreateExchange", {"kind": TOPIC}, "exchange name cannot be empty"),
        ("CreateExchange", {"name": "a/b", "kind": TOPIC}, "must not contain '/'"),
        ("CreateExchange", {"name": "x" * 256, "kind": TOPIC}, "exceeds the limit of 255 bytes"),
        ("CreateExchange", {"name": "x"}, "kind must be one of"),
        ("CreateExchange", {"name": "x", "kind": 9}, "kind must be one of"),
        ("CreateExchange", {"name": "x", "kind": TOPIC, "alternate": "x"}, "its own alternate"),
        ("UpdateExchange", {"name": "events"}, "alternate is required"),
        ("Bind", {"exchange": "events"}, "exactly one of"),
        ("Bind", {"exchange": "events", "queue": "q", "destination_exchange": "x"}, "exactly one of"),
        ("Bind", {"exchange": "events", "queue": "q", "routing_key": "a\tb"}, "must not contain control"),
        ("Bind", {"exchange": "events", "queue": "shop.q", "routing_key": "#.#.#"}, "more than 2 '#' wildcards"),
        ("ListBindings", {"page_token": "junk"}, "page_token must be"),
        ("ListBindings", {"page_size": 1_001}, "exceeds the limit of 1000"),
    ]
    for method, fields, text in cases:
        with refused("INVALID_ARGUMENT", text):
            await call(client, method, **fields)


@pytest.mark.usefixtures("topology")
async def test_list_bindings_supports_pagination_and_filters(client: Client) -> None:
    everything = rows(await call(client, "ListBindings"))
    assert everything[:3] == ["bank.x * bank.q>", "events  >bank.x", "events  >shop.x"]
    for only in ({}, {"exchange": "events"}, {"queue": "shop.q"}, {"exchange": "events", "queue": "shop.q"}):
        pages = [await call(client, "ListBindings", page_size=1, **only)]
        while pages[-1].next_page_token:
            pages.append(await call(client, "ListBindings", page_size=1, page_token=pages[-1].next_page_token, **only))
        expected = [row for row in everything if all(name in row for name in only.values())]
        assert [rows(page) for page in pages] == [[row] for row in expected]


@pytest.mark.usefixtures("topology")
async def test_name_scoped_role_sees_and_changes_only_matching_queues_and_exchanges(api: Api, client: Client) -> None:
    rights = [
        {"action": "CreateQueue", "allow": ["shop.*"]},
        {"action": "AddRoutingKey", "allow": ["shop.*", "events/shop.*"]},
    ]
    await call(client, "PutRole", name="shop", rights=rights)
    await api.add_user("ann", "shop")
    async with api.client("ann") as ann:
        assert [each.name for each in (await call(ann, "ListQueues")).queues] == ["shop.q"]
        assert [each.name for each in (await call(ann, "ListExchanges")).exchanges] == ["events", "shop.x"]
        assert rows(await call(ann, "ListBindings")) == ["events  >shop.x", "events shop.# shop.q>", "shop.x * shop.q>"]
        for method, name in (("GetQueue", "bank.q"), ("GetExchange", "bank.x"), ("GetExchange", "unknown")):
            with refused("PERMISSION_DENIED", f"on '{name}'"):
                await call(ann, method, name=name)
        await call(ann, "Bind", exchange="events", routing_key="shop.*.eu", queue="shop.q")
        with refused("PERMISSION_DENIED", "AddRoutingKey on 'events/#'"):
            await call(ann, "Bind", exchange="events", routing_key="#", queue="shop.q")
        with refused("PERMISSION_DENIED", "AddRoutingKey on 'bank.q'"):
            await call(ann, "CreateQueue", name="shop.spy", routing_keys=["shop.spy", "bank.q"])
        with refused("PERMISSION_DENIED", "CreateQueue on 'bank.q'"):
            await call(ann, "ConfigureQueue", name="bank.q", options={"max_messages": 1})
    assert api.log.machine.queue("shop.spy") is None


async def test_every_exchange_or_binding_change_needs_its_permission(api: Api) -> None:
    await api.add_user("ann", "PRODUCER", "CONSUMER")
    cases: list[tuple[str, dict[str, Any], str]] = [
        ("CreateExchange", {"name": "x", "kind": TOPIC}, "CreateQueue"),
        ("UpdateExchange", {"name": "x", "alternate": ""}, "CreateQueue"),
        ("DeleteExchange", {"name": "x"}, "DeleteQueue"),
        ("Bind", {"exchange": "x", "queue": "q"}, "AddRoutingKey"),
        ("Unbind", {"exchange": "x", "queue": "q"}, "DeleteRoutingKey"),
    ]
    async with api.client("ann") as ann:
        proposed = len(api.log.proposed)
        for method, fields, action in cases:
            with refused("PERMISSION_DENIED", f"perform action {action}"):
                await call(ann, method, **fields)
        assert len(api.log.proposed) == proposed


@pytest.mark.usefixtures("topology")
async def test_check_access_on_an_exchange_applies_the_access_lists_of_bound_queues(api: Api, client: Client) -> None:
    await api.add_user("ann", "PRODUCER")
    await call(client, "SetQueueAccess", name="bank.q", access={"producers": ["role:ROOT"]})
    allowed, denied = [
        await call(client, "CheckAccess", username="ann", action="SubmitMessage", entity=f"events/{team}.paid")
        for team in ("shop", "bank")
    ]
    assert (allowed.allowed, denied.allowed) == (True, False)
    assert "access list of queue 'bank.q'" in denied.text


@pytest.mark.parametrize("name", ["Type, Assembly", "*", " padded "])
async def test_names_with_commas_asterisks_or_spaces_work_in_bindings_and_pagination(client: Client, name: str) -> None:
    await client.create_queue(name)
    await call(client, "CreateExchange", name=name, kind=TOPIC)
    for key in (name, "z"):
        await call(client, "Bind", exchange=name, routing_key=key, queue=name)
    first = await call(client, "ListBindings", exchange=name, page_size=1)
    second = await call(client, "ListBindings", exchange=name, page_size=1, page_token=first.next_page_token)
    assert rows(first) + rows(second) == [f"{name} {name} {name}>", f"{name} z {name}>"]
