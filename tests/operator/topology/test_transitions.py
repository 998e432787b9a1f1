"""Resources that change together lose no message between the operator's calls. SEED and N choose other states."""

import random
from typing import Any

import pytest

from tests.operator.topology_world import World
from tests.support.transitions import SEEDS, checking_every_step, random_state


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
