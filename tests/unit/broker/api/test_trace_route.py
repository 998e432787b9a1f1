"""docs/routing.md, "Where would a message go?"."""

import random
from collections.abc import AsyncIterator

import pytest

import sybline
from sybline.state_machine.commands import AddBinding, DeclareExchange, DeclareQueue
from sybline.v1 import accounts_pb2
from sybline.v1 import exchanges_pb2 as pb
from sybline.v1.accounts_pb2_grpc import AccountsStub
from sybline.v1.exchanges_pb2_grpc import ExchangesStub
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.python_client import connect, total
from tests.support.refusals import refused
from tests.support.tenants import call


@pytest.fixture
async def broker(api: Api) -> AsyncIterator[sybline.Broker]:
    async with connect(api) as connected:
        yield connected


async def trace(client: Client, exchange: str, key: str) -> pb.TraceRouteResponse:
    request = pb.TraceRouteRequest(exchange=exchange, routing_key=key)
    return await ExchangesStub(client.channel).TraceRoute(request, metadata=client.metadata, timeout=60)


def lines(route: pb.TraceRouteResponse) -> list[str]:
    return [f"{'.' * hop.depth}{hop.via} > {hop.name} {hop.remark}".strip() for hop in route.hops]


async def test_route_trace_follows_dead_letter_routes_and_stops_at_a_cycle(
    broker: sybline.Broker, client: Client
) -> None:
    await broker.create_exchange("events", "topic")
    await broker.create_queue("work", dead_letter_routing_key="wait")
    await broker.create_queue("wait", dead_letter_exchange="events", dead_letter_routing_key="a.b", max_messages=1)
    await broker.bind("work", "a.*", exchange="events")
    await broker.publish("wait", b"fills it")
    route = await trace(client, "events", "a.b")
    assert lines(route) == [
        "published with key 'a.b' > events",
        ".binding 'a.*' > work",
        "..dead letters with key 'wait' >",
        "...binding 'wait' > wait is full, and rejects publishes",
        "....dead letters with key 'a.b' > events",
        ".....binding 'a.*' > work see above",
    ]
    assert (list(route.queues), route.problem, route.partial) == (["work"], "", False)


@pytest.mark.parametrize(
    ("exchange", "problem"),
    [
        ("", "no binding matches"),
        ("amq.default", "no binding matches"),
        ("amq.topic", "no binding matches"),
        ("unknown", "the exchange does not exist"),
        ("internal", "the exchange is internal, and rejects publishes"),
        ("dead-end", "no exchange on the route leads to a queue"),
    ],
)
async def test_a_trace_reports_why_a_message_is_unroutable(
    api: Api, client: Client, exchange: str, problem: str
) -> None:
    api.log.apply(DeclareExchange(api.admin, "internal", "fanout", is_internal=True))
    api.log.apply(DeclareExchange(api.admin, "dead-end", "direct", "unknown"))
    route = await trace(client, exchange, "typo")
    assert (route.problem, list(route.queues)) == (problem, [])


@pytest.mark.parametrize("seed", range(3))
async def test_a_trace_shows_the_queues_that_a_publish_reaches(
    api: Api, broker: sybline.Broker, client: Client, seed: int
) -> None:
    rng = random.Random(seed)
    exchanges, queues = [f"x{number}" for number in range(5)], [f"q{number}" for number in range(6)]
    for name in exchanges:
        alternate = rng.choice([each for each in ("", "unknown", *exchanges) if each != name])
        await broker.create_exchange(name, rng.choice(("direct", "topic", "topic", "fanout")), alternate=alternate)
    for name in queues:
        await broker.create_queue(name)
    for destination in rng.choices([*exchanges, *queues], k=12):
        bind = broker.bind if destination in queues else broker.bind_exchange
        await bind(destination, rng.choice(("a", "a.*", "#.b", "c")), exchange=rng.choice(exchanges))
    for exchange in exchanges:
        for key in ("a", "a.b", "d"):
            route, before = await trace(client, exchange, key), [total(api, name) for name in queues]
            await broker.publish(key, b"", exchange=exchange, mandatory=False)
            reached = [name for name, count in zip(queues, before, strict=True) if total(api, name) > count]
            assert sorted({hop.name for hop in route.hops if hop.is_queue}) == list(route.queues) == reached
            assert bool(route.problem) == (not reached)


async def test_route_trace_is_truncated_at_200_hops(api: Api, client: Client) -> None:
    api.log.apply(DeclareExchange(api.admin, "all", "fanout"))
    for name in map(str, range(250)):
        api.log.apply(DeclareQueue(api.admin, name, name, 10, -1, False))
        api.log.apply(AddBinding(api.admin, "all", "", name))
    route = await trace(client, "all", "")
    assert (len(route.hops), len(route.queues), route.partial) == (200, 250, True)


async def test_route_trace_hides_queues_and_exchanges_the_user_has_no_permission_for(
    api: Api, broker: sybline.Broker, client: Client
) -> None:
    for name in ("shop.x", "bank.x"):
        await broker.create_exchange(name, "fanout")
    await broker.create_queue("bank.q", dead_letter_routing_key="shop.behind")
    for name in ("shop.q", "shop.behind"):
        await broker.create_queue(name)
    for name in ("bank.q", "shop.q"):
        await broker.bind(name, exchange="shop.x")
    role = accounts_pb2.PutRoleRequest(name="shop", rights=[{"action": "CreateQueue", "allow": ["shop.*"]}])
    await AccountsStub(client.channel).PutRole(role, metadata=client.metadata, timeout=60)
    await api.add_user("ann", "shop")
    async with api.client("ann") as ann:
        route = await trace(ann, "shop.x", "")
        assert ([hop.name for hop in route.hops], list(route.queues)) == (["shop.x", "shop.q"], ["shop.q"])
        assert route.partial
        for exchange, key in (("bank.x", ""), ("unknown", ""), ("", "bank.q"), ("amq.default", "unknown")):
            with refused("PERMISSION_DENIED", f"on '{key or exchange}'"):
                await trace(ann, exchange, key)


async def test_route_trace_is_denied_if_the_cc_header_names_a_queue_the_user_may_not_access(
    api: Api, client: Client
) -> None:
    await call(client, "", "PutRole", name="shop", rights=[{"action": "CreateQueue", "allow": ["shop.*"]}])
    await api.add_user("ann", "shop")
    async with api.client("ann") as ann:
        with refused("PERMISSION_DENIED", "on 'bank.q'"):
            await call(ann, "", "TraceRoute", exchange="amq.default", routing_key="shop.q", headers='{"CC":["bank.q"]}')
