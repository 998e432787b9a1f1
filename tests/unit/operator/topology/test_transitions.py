"""Resources that change together lose no message between the operator's calls. SEED and N choose other states."""

import random
from typing import Any

import pytest

from sybline.definitions.batches import is_batchable
from sybline.errors import MembersTooOld
from sybline_operator.topology.brokers import Broker, unreachable
from tests.support.transitions import (
    CONDITIONS,
    SEEDS,
    checking_every_step,
    random_state,
    set_condition,
    tick_while_policies_are_pending,
)
from tests.unit.operator.topology_world import World

in_steps = pytest.mark.parametrize("condition", ["too many changes"], indirect=True)


@pytest.fixture(params=CONDITIONS, autouse=True)
def condition(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    set_condition(request.param, monkeypatch)


def declare(world: World, state: dict[str, Any]) -> set[str]:
    paths = set()
    for name, each in state["queues"].items():
        fields = {"type": each["type"], "arguments": each["arguments"], "routingKeys": each["routing_keys"]}
        paths.add(world.queue(name, name=name, onDelete="Delete", **fields))
    for name, each in state["policies"].items():
        paths.add(world.policy(name, applyTo=each.pop("apply_to"), **each))
    for name, exchange in state["exchanges"].items():
        bindings = exchange.pop("bindings")
        paths.add(world.exchange(name, name=name, onDelete="Delete", type=exchange.pop("kind"), **exchange))
        for number, each in enumerate(bindings):
            key, (kind, end) = each.pop("routing_key"), each.popitem()
            paths.add(
                world.binding(f"{name}-{number}", source=name, routingKey=key, destinationType=kind, destination=end)
            )
    return paths


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
async def test_no_intermediate_step_of_a_topology_change_drops_messages_that_both_old_and_new_topology_keep(
    world: World, seed: int
) -> None:
    tick_while_policies_are_pending(world.api)
    rng = random.Random(seed)
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": ""}])
    old = declare(world, random_state(rng))
    await world.settle()
    with checking_every_step(world.api):
        new = declare(world, random_state(rng))
        rejected = world.policy("typo", definition={"max-lenght": 1})
        for path in old - new:
            world.delete(path)
        await world.settle()
        await world.settle()
    assert ({world.reason(path) for path in new}, world.reason(rejected)) == ({"Applied"}, "Rejected")
    await world.assert_at_rest()


@pytest.mark.slow
@in_steps
@pytest.mark.parametrize("seed", SEEDS)
async def test_interrupted_repair_of_drift_loses_nothing_that_both_old_and_new_keep(
    world: World, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng, call = random.Random(seed), Broker.call
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": ""}])
    old = declare(world, random_state(rng))
    await world.settle()
    new = declare(world, random_state(rng))
    for path in old - new:
        world.delete(path)
    for path in old & new:  # The edits now look like manual changes in the broker.
        world.status(path)["appliedGeneration"] = world.kube.objects[path]["metadata"]["generation"]
    fails = iter([False] * rng.randrange(25) + [True])

    def call_or_fail(broker: Broker, method: str, request: Any, **options: Any) -> Any:
        if is_batchable(method, request) and next(fails, False):
            raise unreachable(broker.names, "an election")
        return call(broker, method, request, **options)

    monkeypatch.setattr(Broker, "call", call_or_fail)
    with checking_every_step(world.api):
        for _ in range(3):
            await world.settle()
    assert {world.reason(path) for path in new} == {"Applied"}
    vhost = world.machine._state.vhosts[0]
    assert "transition" not in repr([*vhost.policies.rows, *vhost.exchanges.named, *vhost.exchanges.bindings.items()])


@in_steps
async def test_edit_that_needs_a_later_state_version_is_reported_and_blocks_no_other_edit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose = world.api.log.propose

    async def propose_if_supported(command: Any, *, deadline_s: float) -> Any:
        if "paused=True" in repr(command):
            raise MembersTooOld("the state version is held")
        return await propose(command, deadline_s=deadline_s)

    monkeypatch.setattr(world.api.log, "propose", propose_if_supported)
    paths = world.queue("a"), world.queue("b")
    await world.settle()
    world.queue("a", paused=True)
    world.queue("b", maxMessages=5)
    await world.settle()
    assert [*map(world.reason, paths)] == ["MembersTooOld", "Applied"]


@pytest.mark.slow
@in_steps
async def test_edits_without_a_safe_order_block_only_the_edits_that_depend_on_them(world: World) -> None:
    def put_policies(*patterns: str) -> list[str]:  # No temporary policy can outrank these.
        return [
            world.policy(name, pattern=pattern, applyTo="streams", priority=2**31 - 1, definition={"max-age": age})
            for name, pattern, age in zip("pqr", (*patterns, "."), ("1Y", "1Y", "1s"), strict=True)
        ]

    world.set_cluster(tenants=[{"namespace": "shop", "prefix": ""}])
    for name in "st":
        world.queue(name, name=name, type="stream")
    world.queue("orders")
    world.queue("other")
    world.exchange("events")
    world.binding("moved")
    put_policies("^s", "^t")
    await world.settle()
    blocked = [*put_policies("^t", "^s")[:2], world.binding("moved", destination="s")]
    free = [world.queue("other", maxMessages=5), world.binding("added", destination="t")]
    with checking_every_step(world.api):
        await world.settle()
    assert [*map(world.reason, blocked + free)] == ["Rejected"] * 3 + ["Applied"] * 2
    assert world.machine._state.vhosts[0].exchanges.count_bindings_to("shop.orders") == 1


@pytest.mark.slow
@in_steps
async def test_rejected_temporary_policy_leaves_no_exchange_and_blocks_no_unrelated_edit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def put_policies(*alternates: str) -> list[str]:
        return [
            world.policy(name, pattern=name, applyTo="exchanges", definition={"alternate-exchange": alternate})
            for name, alternate in zip("ab", alternates, strict=True)
        ]

    world.set_cluster(tenants=[{"namespace": "shop", "prefix": ""}])
    for name in "abxy":
        world.exchange(name, name=name)
    world.queue("other")
    put_policies("x", "y")
    await world.settle()
    monkeypatch.setattr("sybline.limits.POLICIES_MAX", 2)
    paths = [*put_policies("y", "x"), world.queue("other", maxMessages=5)]
    await world.settle()
    assert [*map(world.reason, paths)] == ["Rejected", "Rejected", "Applied"]
    assert {*world.machine._state.vhosts[0].exchanges.named} == {*"abxy"}
