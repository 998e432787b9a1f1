"""SyblineExchange, SyblineBinding and SyblinePolicy: applying, drift, conflicts, tenants and deletion."""

import json
from typing import Any

import pytest

from sybline.v1 import accounts_pb2, queues_pb2, vhosts_pb2
from sybline.v1 import exchanges_pb2 as pb
from tests.support.operator_specs import WHOLE, bindings, policies
from tests.unit.operator.topology_world import World

EVENTS, ORDERS = "shop.events", "shop.orders"


async def exchange(world: World) -> pb.Exchange | None:
    listed = await world.call("Exchanges.ListExchanges", pb.ListExchangesRequest(prefix=EVENTS))
    return next(iter(listed.exchanges), None)


async def test_topology_is_applied_in_one_pass_and_further_reconciles_write_nothing(world: World) -> None:
    world.set_cluster(tenants=WHOLE)
    paths = [
        world.binding("eu", arguments={"x-match": "any", "région": "eu", "size": 5}),
        world.binding("hashed", destination="shop.hashed", destinationType="exchange"),
        world.policy("short", priority=3, definition={"message-ttl": 5000, "max-length": 7}),
        world.queue("orders"),
        world.exchange("events", type="headers", alternate="shop.rest"),
        world.exchange("hashed", type="x-consistent-hash", hashHeader="user", internal=True),
    ]
    await world.settle()
    assert ({world.reason(path) for path in paths}, world.events()) == ({"Applied"}, [])
    queue = (await world.call("Queues.GetQueue", queues_pb2.GetQueueRequest(name=ORDERS))).queue
    assert (queue.policy, queue.effective_options.max_messages) == ("short", 7)
    assert ((await exchange(world)).alternate, len(await bindings(world))) == ("shop.rest", 2)
    await world.assert_at_rest()


async def test_manual_changes_are_undone_and_reported(world: World) -> None:
    world.set_cluster(tenants=WHOLE)
    world.queue("orders")
    paths = world.exchange("events"), world.binding("all"), world.policy("short")
    await world.settle()
    await world.call("Exchanges.UpdateExchange", pb.UpdateExchangeRequest(name=EVENTS, alternate="other"))
    await world.call("Exchanges.Unbind", pb.UnbindRequest(exchange=EVENTS, queue=ORDERS))
    changed = vhosts_pb2.Policy(name="short", pattern="x", definition='{"max-length": 7}')
    await world.call("Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=changed))
    await world.settle()
    alternate, binding, policy = (world.status(path)["lastDrift"]["message"] for path in paths)
    assert (alternate, binding.endswith("was missing"), policy) == (
        "alternate: other -> none",
        True,
        "pattern: x -> .*",
    )
    assert ((await exchange(world)).alternate, len(await bindings(world))) == ("", 1)
    await world.assert_at_rest()


async def test_existing_exchange_is_adopted_only_if_its_type_matches(world: World) -> None:
    await world.call("Exchanges.CreateExchange", pb.CreateExchangeRequest(name=EVENTS, kind="EXCHANGE_KIND_TOPIC"))
    path = world.exchange("events", type="fanout", onDelete="Delete")
    await world.settle()
    assert 'spec.type must be "topic"' in world.status(path)["conditions"][0]["message"]
    world.delete(path)
    await world.settle()
    world.exchange("events", type="topic", alternate="shop.rest")
    await world.settle()
    assert (world.status(path)["adoptionChanges"], "Adopted" in world.events()) == (
        "alternate: none -> shop.rest",
        True,
    )


async def test_duplicate_exchange_resource_cannot_delete_the_exchange_and_adopts_it_once_the_owner_is_deleted(
    world: World,
) -> None:
    first = world.exchange("events", onDelete="Delete")
    second = world.exchange("rival", name=EVENTS, onDelete="Delete")
    await world.settle()
    assert (world.reason(first), world.reason(second)) == ("Applied", "Conflict")
    world.delete(second)
    await world.settle()
    world.exchange("rival", name=EVENTS)
    world.delete(first)
    await world.settle()
    assert (world.reason(second), "ExchangeDeleted" in world.events()) == ("Applied", False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "is_seen", "stays", "stays_if_empty"),
    [
        ("Retain", True, True, True),
        ("DeleteIfEmpty", True, True, False),
        ("Delete", True, False, False),
        ("Delete", False, True, False),
    ],
)
async def test_exchange_with_bindings_is_deleted_only_with_policy_delete_and_an_observed_resource_deletion(
    world: World, policy: str, *, is_seen: bool, stays: bool, stays_if_empty: bool
) -> None:
    world.queue("orders")
    path, binding = world.exchange("events", onDelete=policy), world.binding("all")
    await world.settle()
    world.delete(path, is_seen=is_seen)
    await world.settle()
    assert (await exchange(world) is not None) == stays
    world.delete(binding)
    await world.settle()
    assert (await exchange(world) is not None) == stays_if_empty
    assert not (await world.call("Vhosts.ListClaims", vhosts_pb2.ListClaimsRequest())).claims


@pytest.mark.parametrize(("policy", "stay"), [("Delete", 0), ("Retain", 1)])
async def test_deletion_policy_of_bindings_and_policies_applies_after_operator_downtime(
    world: World, policy: str, stay: int
) -> None:
    world.set_cluster(tenants=WHOLE)
    world.queue("orders")
    world.exchange("events")
    paths = world.binding("all", onDelete=policy), world.policy("short", onDelete=policy)
    await world.settle()
    for path in paths:
        world.delete(path, is_seen=False)
    await world.settle()
    assert (len(await bindings(world)), len(await policies(world))) == (stay, stay)


async def test_changed_arguments_replace_a_binding(world: World) -> None:
    world.queue("orders")
    world.exchange("events", type="headers")
    for region in ("eu", "us"):
        world.binding("all", arguments={"region": region})
        await world.settle()
    assert [json.loads(each.arguments) for each in await bindings(world)] == [{"region": "us"}]


@pytest.mark.parametrize(
    ("kind", "spec", "reason", "named"),
    [
        ("exchange", {"name": "billing.events"}, "NotAllowed", "spec.name"),
        ("exchange", {"alternate": "billing.rest"}, "NotAllowed", "spec.alternate"),
        ("exchange", {"hashHeader": "user"}, "Rejected", "consistent-hash"),
        ("binding", {"source": "amq.topic"}, "NotAllowed", "spec.source"),
        ("binding", {"destination": "billing.orders"}, "NotAllowed", "spec.destination"),
        ("binding", {"source": "shop.missing"}, "Rejected", "shop."),
        ("binding", {"arguments": {"long": "x" * 1024}}, "InvalidSpec", "1024 bytes"),
        ("policy", {"pattern": "^shop\\."}, "NotAllowed", "empty prefix"),
        ("policy", {"operator": True}, "NotAllowed", "spec.operator"),
    ],
)
async def test_resource_that_cannot_be_applied_reports_why_and_records_no_ownership(
    world: World, kind: str, spec: dict[str, Any], reason: str, named: str
) -> None:
    path = getattr(world, kind)("wrong", **spec)
    await world.settle()
    assert (world.reason(path), named in world.status(path)["conditions"][0]["message"]) == (reason, True)
    assert not (await world.call("Vhosts.ListClaims", vhosts_pb2.ListClaimsRequest())).claims


async def test_an_unsupported_policy_key_is_reported(world: World) -> None:
    world.set_cluster(tenants=WHOLE)
    path = world.policy("far", definition={"federation-upstream-set": "all"})
    await world.settle()
    assert (world.reason(path), "federation-upstream-set" in world.status(path)["conditions"][0]["message"]) == (
        "Rejected",
        True,
    )


async def test_narrowing_a_tenant_name_prefix_removes_disallowed_bindings_alternate_exchanges_and_policies(
    world: World,
) -> None:
    world.set_cluster(tenants=WHOLE)
    world.queue("orders")
    world.exchange("events", alternate="billing.rest")
    world.binding("own")
    world.binding("theirs", source="amq.topic", routingKey="#")
    world.policy("divert", definition={"dead-letter-exchange": EVENTS})
    await world.settle()
    assert (len(await bindings(world)), await policies(world)) == (2, ["divert"])
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}])
    await world.settle()
    assert [each.exchange for each in await bindings(world)] == [EVENTS]
    assert ((await exchange(world)).alternate, await policies(world)) == ("", [])


async def test_forged_ownership_record_cannot_cause_deletion_of_an_operator_policy(world: World) -> None:
    world.policy("limit", namespace="messaging", operator=True)
    await world.settle()
    [claim] = (await world.call("Vhosts.ListClaims", vhosts_pb2.ListClaimsRequest())).claims
    owner = accounts_pb2.Owner(name="SyblinePolicy messaging/gone", data=claim.owner.data)
    other = vhosts_pb2.Policy(name="manual", pattern=".*", definition='{"max-length": 1}', operator=True)
    await world.call("Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=other))
    for name in ("operator-policy/manual", "binding/" + "[" * 1000, "binding/[1]", "unknown"):
        await world.call("Vhosts.SetClaim", vhosts_pb2.SetClaimRequest(name=name, owner=owner))
    await world.settle()
    assert await policies(world) == ["limit", "manual"]


async def test_forged_ownership_record_cannot_block_applying_an_operator_policy(world: World) -> None:
    claim = vhosts_pb2.SetClaimRequest(name="operator-policy/limit", owner={"name": "a controller"})
    await world.call("Vhosts.SetClaim", claim)
    first = world.policy("limit", namespace="messaging", operator=True)
    second = world.policy("rival", namespace="messaging", operator=True, name="limit")
    await world.settle()
    assert (world.reason(first), world.reason(second)) == ("Applied", "Conflict")


async def test_narrowed_tenant_prefix_is_enforced_even_while_the_spec_is_invalid(world: World) -> None:
    world.set_cluster(tenants=WHOLE)
    world.exchange("events", alternate="billing.rest")
    world.policy("short")
    await world.settle()
    world.policy("short", definition={"unknown": 1})
    await world.settle()
    assert await policies(world) == ["short"]
    path = world.exchange("events", type="topic")
    world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}])
    await world.settle()
    assert (world.reason(path), (await exchange(world)).alternate) == ("InvalidSpec", "")


async def test_stalled_condition_is_set_for_an_invalid_spec_but_not_for_a_binding_whose_exchange_is_missing(
    world: World,
) -> None:
    world.set_cluster(tenants=WHOLE)
    world.queue("orders")
    paths = [
        world.policy("quoted", definition={"max-length": "7"}),
        world.binding("typo", source="amq.headers", arguments={"x-match": "ALL"}),
        world.binding("early"),
    ]
    await world.settle()
    assert [world.status(path)["conditions"][-1]["type"] for path in paths] == ["Stalled", "Stalled", "Ready"]


async def test_resource_in_a_non_tenant_namespace_is_marked_stalled_only_after_a_grace_period(world: World) -> None:
    world.set_cluster()
    path = world.exchange("events")
    await world.settle()
    [ready] = world.status(path)["conditions"]
    ready["lastTransitionTime"] = "2025-01-01T00:00:00Z"
    await world.settle()
    assert (world.reason(path), world.status(path)["conditions"][-1]["type"]) == ("NotAllowed", "Stalled")


async def test_policy_or_binding_restored_from_backup_without_its_custom_resource_emits_a_warning(world: World) -> None:
    world.set_cluster(tenants=WHOLE)
    world.queue("orders")
    paths = world.binding("all", source="amq.topic"), world.policy("short")
    await world.settle()
    for path in paths:
        world.delete(path, is_seen=False)
    world.set_cluster(cluster_uid="8", tenants=WHOLE)
    await world.settle()
    warnings = [each["reason"] for each in world.kube.objects.values() if each.get("type") == "Warning"]
    assert (warnings, await policies(world)) == (["BindingRetained", "PolicyRetained"], ["short"])


async def test_a_missing_dead_letter_exchange_is_reported_until_it_exists(world: World) -> None:
    path = world.queue("orders", deadLetterExchange=EVENTS)
    await world.settle()
    [warning] = world.status(path)["warnings"]
    assert (f"{EVENTS} does not exist" in warning, world.reason(path)) == (True, "Applied")
    world.exchange("events")
    world.queue("together", deadLetterExchange=EVENTS)
    await world.settle()
    assert ("warnings" in world.status(path), world.events()) == (False, ["OptionWarning"])
