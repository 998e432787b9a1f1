"""The order in which resources are applied: a new user's Secret comes late, and a slow resource last."""

import threading
from typing import Any

import pytest

from sybline_operator.topology.brokers import Broker, unreachable
from tests.support.waiting import HANG_S
from tests.unit.operator.topology_world import World


def time_out(monkeypatch: pytest.MonkeyPatch, *methods: str) -> set[str]:
    """Let some methods fail until they are removed from the result."""
    slow, call = {*methods}, Broker.call

    def fail(broker: Broker, method: str, *more: Any, **named: Any) -> Any:
        if method in slow:
            raise unreachable(broker.names, "no response")
        return call(broker, method, *more, **named)

    monkeypatch.setattr(Broker, "call", fail)
    return slow


async def test_credentials_secret_waits_for_pending_bindings_but_not_for_rejected_bindings(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow = time_out(monkeypatch, "Exchanges.Bind")
    user, queue = world.user("app"), world.queue("orders", producers=["shop.app"])
    world.exchange("events")
    world.binding("all")
    await world.settle()
    assert (world.reason(queue), world.reason(user)) == ("Applied", "Waiting")
    assert world.secret_path("app") not in world.kube.objects
    slow.clear()
    typo = world.binding("typo", source="shop.evnets")
    await world.settle()
    assert (world.reason(typo), world.reason(user), bool(world.secret("app"))) == ("Rejected", "Applied", True)


async def test_user_and_a_queue_listing_it_as_a_producer_can_be_created_together(world: World) -> None:
    paths = world.user("app"), world.queue("orders", producers=["shop.app"])
    await world.settle()
    assert ({*map(world.reason, paths)}, world.events()) == ({"Applied"}, [])


async def test_resource_that_times_out_does_not_block_reconciling_other_resources(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    time_out(monkeypatch, "Exchanges.CreateExchange")
    exchange, stream = world.exchange("events"), world.queue("ledger", type="stream")
    await world.settle()
    assert (world.reason(exchange), world.reason(stream)) == ("ClusterUnreachable", "Applied")
    world.publish("shop.ledger")
    del world.status(stream)["countsChangedAt"]
    await world.settle()
    assert world.status(stream)["retained"] == 1


async def test_new_queues_and_bindings_are_in_flight_together_and_each_reports_its_own_outcome(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    call, together = Broker.call, threading.Barrier(3, timeout=HANG_S)

    def meet(broker: Broker, method: str, request: Any, **named: Any) -> Any:
        if method in ("Queues.DefineQueue", "Exchanges.Bind") and "shop.a" not in str(request):
            together.wait()
        return call(broker, method, request, **named)

    monkeypatch.setattr(Broker, "call", meet)
    world.exchange("events")
    queues = [world.queue(name) for name in "abcd"]
    bindings = [world.binding(name, destination=f"shop.{name}") for name in "abcx"]
    await world.reconcile_once()
    assert [*map(world.reason, queues + bindings)] == ["Applied"] * 7 + ["Rejected"]


@pytest.mark.parametrize(
    ("names", "limits", "loser"),
    [("abb", {}, "Conflict"), (("a", "b", "b-dlq"), {}, "Rejected"), ("abc", {"maxQueues": 4}, "Rejected")],
)
async def test_new_queues_that_compete_for_a_name_or_a_limit_are_applied_in_turn(
    world: World, monkeypatch: pytest.MonkeyPatch, names: str, limits: dict[str, int], loser: str
) -> None:
    call, threads = Broker.call, set[threading.Thread]()

    def note(*arguments: Any, **named: Any) -> Any:
        threads.add(threading.current_thread())
        return call(*arguments, **named)

    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop.", "vhost": "shop"}])
    world.vhost("shop")
    await world.settle()
    world.vhost("shop", limits=limits)
    monkeypatch.setattr(Broker, "call", note)
    spec = {"vhost": "shop", "deadLetters": True, "maxAttempts": 3}
    paths = [world.queue(f"q{at}", name=f"shop.{name}", **spec) for at, name in enumerate(names)]
    await world.reconcile_once()
    assert ([*map(world.reason, paths)], len(threads)) == (["Applied", "Applied", loser], 1)


async def test_second_resource_for_a_queue_is_a_conflict_also_in_a_virtual_host_that_is_created_with_them(
    world: World,
) -> None:
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop.", "vhost": "shop"}])
    world.vhost("shop")
    paths = [world.queue(each, name="shop.a", vhost="shop") for each in ("first", "second")]
    await world.reconcile_once()
    assert [*map(world.reason, paths)] == ["Applied", "Conflict"]
