"""A file or an import loses no message between its steps. SEED and N choose other pairs of states."""

import json
import random
from typing import Any

import pytest

from sybline import limits
from sybline.definitions.execution import make_change
from sybline.definitions.model import Change, InvalidDefinitions
from sybline.definitions.planning import fetch_definitions, plan_changes
from sybline.definitions.rabbitmq.accounts import UserImportOptions
from sybline.definitions.rabbitmq.conversion import plan_import
from sybline.definitions.rabbitmq.export import read_export
from sybline.service.errors import CallError
from sybline.state_machine.commands import Tick
from sybline.v1 import vhosts_pb2 as pb
from sybline.v1.queues_pb2 import GetQueueRequest
from tests.support.definitions import apply, cluster, log_in, read
from tests.support.transitions import (
    CONDITIONS,
    SEEDS,
    checking_every_step,
    random_state,
    set_condition,
    tick_while_policies_are_pending,
)
from tests.unit.broker.management.management_site import serving_management

POLICY = {"put_policy": {"policy": {"name": "p", "pattern": "q", "definition": '{"max-length": 1}'}}}


@pytest.fixture
def in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    set_condition("too many changes", monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("condition", CONDITIONS)
@pytest.mark.parametrize("way", ["file", "import", "http"])
@pytest.mark.parametrize("seed", SEEDS)
async def test_apply_loses_no_message_that_both_old_and_new_definitions_would_keep(
    seed: int, way: str, condition: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline.state_machine.vhosts.change_batches.CHANGES_PER_SLICE", 1 + seed % 5)
    rng = random.Random(seed)
    old, new = random_state(rng), random_state(rng)
    set_condition(condition, monkeypatch)
    async with cluster() as api:
        tick_while_policies_are_pending(api)
        client = log_in(api, "mover")
        await apply(client, json.dumps(old))
        with checking_every_step(api):
            if way == "file":
                await apply(client, json.dumps(new), delete=True)
                assert (await plan_changes(client.call, read(json.dumps(new)), delete=True)).changes == []
            elif way == "import":
                export = read_export("export", json.dumps(as_export(new)).encode(), None)
                for each in (await plan_import(client.call, export, UserImportOptions(), is_dry_run=False))[0].calls:
                    await client.call(each.method, each.request)
            else:
                async with serving_management(api) as site:
                    await site.change("POST", "/definitions", as_export(new))


def as_export(state: dict[str, Any]) -> dict[str, Any]:
    sections = {
        "queues": [
            {"name": name, "durable": True, "arguments": each["arguments"] | {"x-queue-type": each["type"]}}
            for name, each in state["queues"].items()
        ],
        "exchanges": [{"name": name, "type": "direct"} for name in state["exchanges"]],
        "policies": [
            {"name": name, "apply-to": each.pop("apply_to"), **each} for name, each in state["policies"].items()
        ],
        "bindings": [
            {"source": name, "destination_type": kind, "destination": each[kind], "routing_key": each["routing_key"]}
            for name, exchange in state["exchanges"].items()
            for each in exchange["bindings"]
            for kind in each.keys() - {"routing_key"}
        ],
    }
    return {name: [each | {"vhost": "/"} for each in entries] for name, entries in sections.items()}


@pytest.mark.parametrize(
    ("user", "second", "reason"),
    [
        ("mover", {"bind": {"exchange": "missing", "queue": "q"}}, "EXCHANGE_NOT_FOUND"),
        ("mover", {"delete_policy": {"name": "p"}}, "INVALID_ARGUMENT"),
        ("mover", {"define_queue": {"name": "new", "definition": {}}}, "INVALID_ARGUMENT"),
        ("mover", {}, "INVALID_ARGUMENT"),
        ("worker", {"bind_queue": {"name": "q", "routing_key": "k"}}, "FORBIDDEN"),
    ],
)
async def test_batch_with_a_rejected_change_applies_nothing(user: str, second: dict[str, Any], reason: str) -> None:
    async with cluster() as api:
        await api.add_user("worker", "CONSUMER")
        await apply(log_in(api, "mover"), "queues: {q: {}}")
        for dry_run in (True, False):
            with pytest.raises(CallError) as raised:
                await log_in(api, user).call(
                    "Vhosts.ApplyChanges", pb.ApplyChangesRequest(changes=[POLICY, second], dry_run=dry_run)
                )
            assert (raised.value.reason, api.log.machine.vhost(0).policies()) == (reason, [])


@pytest.mark.parametrize(
    ("limit", "value"),
    [("QUEUES_PER_KEY_MAX", 1), ("BINDINGS_PER_KEY_MAX", 1), ("POLICIES_MAX", 3), ("BATCH_MATCHING_STEPS_MAX", 1)],
)
async def test_batch_that_exceeds_a_limit_only_in_total_changes_nothing(
    limit: str, value: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = """
        queues: {q: {}, r: {}}
        exchanges: {x: {kind: direct, auto_delete: true}}
        policies: {p: &p {pattern: r, definition: {max-length: 5}}, old: *p}
    """
    changes = [
        *({"bind_queue": {"name": name, "routing_key": "k"}} for name in "qr"),
        {"bind": {"exchange": "amq.topic", "queue": "q"}},
        {"bind": {"exchange": "x", "queue": "q", "arguments": '{"a": 1}'}},
        *({"bind": {"exchange": "x", "queue": name}} for name in "qr"),
        {"delete_policy": {"name": "old"}},
        *({"put_policy": {"policy": POLICY["put_policy"]["policy"] | {"name": name}}} for name in "pabc"),
        {"configure_queue": {"name": "r", "options": {"message_ttl_ms": 100}}},
    ]
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), file)
        before = await fetch_definitions(client.call)
        monkeypatch.setattr(limits, limit, value)
        with pytest.raises(CallError, match="limit"):
            await client.call("Vhosts.ApplyChanges", pb.ApplyChangesRequest(changes=changes))
        assert await fetch_definitions(client.call) == before
        api.log.machine.check_invariants()


async def test_batch_replaces_routing_keys_but_leaves_a_queue_at_least_one() -> None:
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), "queues: {q: {}}")

        async def change(more: str, less: str) -> set[str]:
            pairs = [*(("bind_queue", key) for key in more), *(("unbind_queue", key) for key in less)]
            changes = [{kind: {"name": "q", "routing_key": key}} for kind, key in pairs]
            await client.call("Vhosts.ApplyChanges", pb.ApplyChangesRequest(changes=changes))
            return set((await client.call("Queues.GetQueue", GetQueueRequest(name="q"))).queue.routing_keys)

        assert await change("ab", "q") == {"a", "b"}
        with pytest.raises(CallError, match="at least one routing key"):
            await change("c", "abc")
        assert await change("", "a") == {"b"}
        api.log.machine.check_invariants()


@pytest.mark.slow
@pytest.mark.parametrize("seed", sorted({*SEEDS, 176, 182}))  # These two widen a queue that expires.
@pytest.mark.usefixtures("in_steps")
async def test_file_applied_again_after_an_interruption_loses_nothing_that_both_old_and_new_keep(seed: int) -> None:
    rng = random.Random(seed)
    old, new = json.dumps(random_state(rng)), json.dumps(random_state(rng))
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), old)
        calls = (await plan_changes(client.call, read(new), delete=False)).calls
        with checking_every_step(api):
            for each in calls[: rng.randrange(len(calls))]:
                await make_change(client.call, each)
            await apply(client, new)
        assert await apply(client, new) == []
        assert "transition" not in repr(await fetch_definitions(client.call))


@pytest.mark.parametrize("kind", ["direct", "topic", "fanout", "headers"])
@pytest.mark.parametrize("direction", [1, -1])
@pytest.mark.usefixtures("in_steps")
async def test_both_queues_get_every_message_while_bindings_replace_an_alternate_or_the_reverse(
    kind: str, direction: int
) -> None:
    both = "[{queue: q0, routing_key: a}, {queue: q1, routing_key: a}]"
    old, new = (
        f"""
        queues: {{q0: {{}}, q1: {{}}}}
        exchanges: {{x0: {{kind: {kind}, alternate: x1, bindings: {own}}}, x1: {{kind: direct, bindings: {both}}}}}
        """
        for own in ("[]", both)[::direction]
    )
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), old)
        with checking_every_step(api):
            await apply(client, new)
        assert await apply(client, new) == []


@pytest.mark.usefixtures("in_steps")
async def test_file_without_a_safe_order_is_rejected_before_any_change() -> None:
    def file(first: str, second: str) -> str:  # No temporary policy can outrank these.
        return f"""
            queues: {{a: &s {{type: stream, retention_ms: 1000}}, b: *s}}
            policies:
              p: {{pattern: {first}, priority: 2147483647, definition: {{max-age: 1Y}}}}
              q: {{pattern: {second}, priority: 2147483647, definition: {{max-age: 1Y}}}}
              r: {{pattern: ., priority: 2147483647, definition: {{max-age: 1s}}}}
        """

    async with cluster() as api:
        await apply(client := log_in(api, "mover"), file("a", "b"))
        with pytest.raises(InvalidDefinitions, match=r"replace policy p and replace policy q: .* nothing was changed"):
            await apply(client, file("b", "a"))


async def test_policy_call_is_repeated_until_all_queues_follow_the_policy(monkeypatch: pytest.MonkeyPatch) -> None:
    set_condition("slow matching", monkeypatch)
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), "queues: {q0: {}, q1: {}, q2: {}, q3: {}}")
        monkeypatch.setattr("sybline.service.call.Call.wait_s", lambda _: 0)

        async def call(method: str, request: Any, *, vhost: str = "") -> Any:
            api.log.apply(Tick())
            return await client.call(method, request, vhost=vhost)

        await make_change(call, Change("", "Vhosts.PutPolicy", pb.PutPolicyRequest(**POLICY["put_policy"])))
        assert not api.log.machine.vhost(0).has_pending_policy_changes


@pytest.mark.slow
async def test_bindings_and_policy_for_hundreds_of_queues_are_applied_atomically() -> None:
    names = [f"q{number}" for number in range(600)]
    new = {
        "queues": {name: {"routing_keys": [name, "all"]} for name in names},
        "policies": {"p": {"pattern": "q", "definition": {"max-length": 1}}},
    }
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), json.dumps({"queues": {name: {} for name in names}}))
        seen = set()

        def observe() -> None:
            vhost = api.log.machine.vhost(0)
            seen.add((len(vhost.queues_of("all") or ()), len(vhost.policies()), vhost.has_pending_policy_changes))

        api.log.on_applied(observe, is_awaited=lambda: False)
        await apply(client, json.dumps(new))
        assert seen == {(0, 0, False), (600, 1, False)}


@pytest.mark.slow
@pytest.mark.usefixtures("in_steps")
async def test_policies_that_swap_hundreds_of_long_named_streams_never_lower_a_retention() -> None:
    def file(*patterns: str) -> str:
        names = (f"{prefix}{number:0200}" for prefix in "ab" for number in range(170))
        policies = {
            name: {"pattern": pattern, "definition": {"max-age": "1Y"}}
            for name, pattern in zip("pq", patterns, strict=True)
        }
        return json.dumps(
            {"queues": {name: {"type": "stream", "retention_ms": 1000} for name in names}, "policies": policies}
        )

    async with cluster() as api:
        tick_while_policies_are_pending(api)
        await apply(client := log_in(api, "mover"), file("^a", "^b"))
        seen: set[int] = set()
        api.log.on_applied(lambda: seen.update(each.options.retention_ms for each in api.log.machine.queue_stats()))
        await apply(client, file("^b", "^a"))
        assert seen == {365 * 86_400_000}


@pytest.mark.parametrize(("by_policy", "prefixes"), [(False, {"bank", "shop"}), (True, {"new"})])
@pytest.mark.usefixtures("in_steps")
async def test_temporary_exchange_is_internal_and_carries_no_messages_under_the_prefix_of_another_tenant(
    by_policy: bool, prefixes: set[str]
) -> None:
    def file(alternate: str) -> str:
        names, plain = ("bank.events", "shop.".ljust(255, "x")), {"kind": "direct"}
        exchanges = dict.fromkeys(names, plain if by_policy else plain | {"alternate": alternate})
        policies = {
            name: {"pattern": name, "definition": {"alternate-exchange": alternate}}
            for name in ("bank", "shop") * by_policy
        }
        return json.dumps(
            {"queues": {"q": {}}, "exchanges": {"old": plain, "new": plain} | exchanges, "policies": policies}
        )

    async with cluster() as api:
        await apply(client := log_in(api, "mover"), file("old"))
        calls = (await plan_changes(client.call, read(file("new")), delete=False)).calls
    created: list[Any] = [each.request for each in calls if each.method == "Exchanges.CreateExchange"]
    assert {each.name.partition(".")[0] for each in created} == prefixes
    assert all(each.internal for each in created)


@pytest.mark.parametrize("direction", [1, -1])
@pytest.mark.usefixtures("in_steps")
async def test_queue_does_not_expire_with_messages_that_its_length_limit_would_have_forwarded(direction: int) -> None:
    old, new = (
        f"""
        queues:
          q0: {{type: classic, routing_keys: [a], arguments: {{x-dead-letter-exchange: x0, x-max-length: {length}}}}}
          q1: {{}}
        exchanges: {{x0: {{kind: fanout, bindings: [{{queue: q1}}]}}}}
        policies: {{p: {{pattern: q0, definition: {{expires: {expires_ms}}}}}}}
        """
        for length, expires_ms in ((100, 900_000), (1, 1_000))[::direction]
    )
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), old)
        with checking_every_step(api):
            await apply(client, new)
