"""A file or an import loses no message between its steps. SEED and N choose other pairs of states."""

import json
import random
from typing import Any

import pytest

from sybline import limits
from sybline.definitions.planning import plan_changes
from sybline.definitions.rabbitmq.accounts import UserImportOptions
from sybline.definitions.rabbitmq.conversion import plan_import
from sybline.definitions.rabbitmq.export import read_export
from sybline.service.errors import CallError
from sybline.state_machine.commands import ChangeBatch
from sybline.v1 import vhosts_pb2 as pb
from tests.broker.definitions.test_round_trip import cluster, log_in
from tests.broker.definitions.test_vhost_definitions import apply, read
from tests.broker.management.management_site import serving_management
from tests.support.transitions import SEEDS, checking_every_step, random_state

POLICY = {"put_policy": {"policy": {"name": "p", "pattern": "q", "definition": '{"max-length": 1}'}}}


@pytest.mark.slow
@pytest.mark.parametrize("way", ["file", "import", "http"])
@pytest.mark.parametrize("seed", SEEDS)
async def test_apply_loses_no_message_that_both_old_and_new_definitions_would_keep(
    seed: int, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline.state_machine.vhosts.change_batches.CHANGES_PER_SLICE", 1 + seed % 5)
    rng = random.Random(seed)
    old, new = random_state(rng), random_state(rng)
    async with cluster() as api:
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


async def test_batch_whose_bindings_together_exceed_the_queues_per_key_limit_applies_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "QUEUES_PER_KEY_MAX", 1)
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), "queues: {q: {}, r: {}}")
        changes = [POLICY, *({"bind_queue": {"name": name, "routing_key": "k"}} for name in "qr")]
        with pytest.raises(CallError, match="queues of a routing key"):
            await client.call("Vhosts.ApplyChanges", pb.ApplyChangesRequest(changes=changes))
        assert api.log.machine.vhost(0).policies() == []


async def test_policy_and_queue_option_changes_stay_in_one_atomic_batch_when_a_large_apply_is_split(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CHANGES_PER_BATCH_MAX", 2)
    file = """
        queues: {q: {dead_letters: true, routing_keys: [a]}, q-dlq: {max_messages: 5, overflow: drop_oldest}}
        policies: {p: {pattern: q, definition: {max-length: 1}}}
    """
    async with cluster() as api:
        await apply(client := log_in(api, "mover"), "queues: {q: {dead_letters: true}}")
        await apply(client, file)
        batches = [
            [type(one).__name__ for one in each.commands] for each in api.log.proposed if type(each) is ChangeBatch
        ]
        assert batches == [["Bind"], ["PutPolicy", "ConfigureQueue"]]
        assert await apply(client, file) == []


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
