"""The order in which resources are applied: a new user's Secret comes late, and a slow resource last."""

from typing import Any

import pytest

from sybline_operator.topology.brokers import Broker, unreachable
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
