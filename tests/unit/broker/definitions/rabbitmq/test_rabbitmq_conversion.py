"""Conversion of a RabbitMQ export into queues, exchanges and bindings, with a report of the omissions."""

import json
import re
from codecs import BOM_UTF8
from dataclasses import replace
from typing import Any

import pytest

from sybline import limits
from sybline.definitions.model import EXCHANGE_RECORD, InvalidDefinitions, queue_request_from_entry
from sybline.definitions.rabbitmq.export import read_export
from sybline.definitions.rabbitmq.topology import RabbitTopology
from sybline.queue_options import QueueOptions
from sybline.state_machine.declared.queue_definition import derive_options
from tests.support.rabbitmq_exports import EMPTY, ONE_VHOST, WHOLE_BROKER, imported

NO_LIMITS = {"messages": limits.QUEUE_NUMBER_MAX, "bytes": 0, "deliveries": 0}


def policy(name: str, definition: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {"name": name, "pattern": "^q", "definition": definition, **more}


def binding(source: str, key: str = "", destination: str = "q", kind: str = "queue") -> dict[str, Any]:
    return {"source": source, "routing_key": key, "destination": destination, "destination_type": kind}


def test_import_preserves_queue_type_flags_and_arguments_of_a_real_export() -> None:
    wanted, _ = imported(WHOLE_BROKER.read_bytes())
    exported = {each["name"]: each for each in json.loads(ONE_VHOST.read_bytes())["queues"]}
    assert wanted.queues.keys() == exported.keys()
    assert wanted.queues["scratch"].pop("auto_delete")
    for name, queue in wanted.queues.items():
        declared = {"durable": exported[name]["durable"], "arguments": exported[name]["arguments"]}
        typed = {"type": "quorum", "defaults": {"max_attempts": 21}} if name == "orders" else {"type": "classic"}
        assert queue == declared | ({"type": "stream"} if name == "clicks" else typed)
    assert wanted.exchanges["audit"]["auto_delete"]
    assert wanted.users["shop"]["permissions"]["read"] == "^orders"


def test_import_has_the_exchanges_policies_and_virtual_hosts_of_a_real_export() -> None:
    wanted, _ = imported(WHOLE_BROKER.read_bytes())
    routes = {
        name: {key: value for key, value in each.items() if key not in EXCHANGE_RECORD}
        for name, each in wanted.exchanges.items()
    }
    assert routes == {
        "audit": {"kind": "direct", "bindings": [{"routing_key": "orders.paid", "queue": "mail"}]},
        "by-header": {
            "kind": "headers",
            "bindings": [{"queue": "mail", "arguments": {"kind": "mail", "x-match": "all"}}],
        },
        "shards": {"kind": "consistent_hash", "bindings": []},
        "dead": {"kind": "fanout", "bindings": [{"queue": "orders.failed"}]},
        "amq.topic": {"kind": "topic", "bindings": [{"routing_key": "prices.*", "queue": "cache.prices"}]},
        "events": {
            "kind": "topic",
            "alternate": "unrouted",
            "bindings": [
                {"routing_key": "#", "queue": "clicks"},
                {"routing_key": "orders.paid", "exchange": "audit"},
                {"routing_key": "orders.#", "queue": "orders"},
            ],
        },
    }
    caches = {"max-length": 5000, "message-ttl": 30000}
    assert wanted.policies == {
        "caches": {"pattern": r"^cache\.", "apply_to": "queues", "priority": 1, "definition": caches}
    }
    assert wanted.operator_policies["cap"]["definition"] == {"max-length": 2000}
    assert {name: each.options for name, each in wanted.vhosts.items()} == {
        "/": {"description": "Default virtual host", "default_queue_type": "classic", "limits": {"max_queues": 500}},
        "staging": {"default_queue_type": "quorum"},
    }
    assert wanted.vhosts["staging"].queues["jobs"]["defaults"] == {"max_attempts": 21}
    assert wanted.users["grafana"]["tags"] == ["monitoring"]


def test_unsupported_entries_are_reported_without_secrets() -> None:
    _, reasons = imported(WHOLE_BROKER.read_bytes())
    expected = {
        "queue scratch": "collects messages",
        "queue transient": "durable here",
        "exchange amq.rabbitmq.log": "the prefix amq. is reserved",
        "exchange events": "alternate exchange unrouted is not in the export",
        "policy federated": "no federation",
        "user guest": "localhost",
        "user shop": "no limits per user",
        "shovel drain": "no shovels",
        "federation-upstream west": "no federation",
        "global parameter cluster_name": "does not need it",
    }
    assert reasons.keys() == expected.keys()
    assert {item: reasons[item] for item, part in expected.items() if part not in reasons[item]} == {}
    assert "guest:guest" not in str(reasons)


def test_the_export_of_one_virtual_host_gives_the_same_queues_and_exchanges() -> None:
    (whole, _), (one, reasons) = imported(WHOLE_BROKER.read_bytes()), imported(ONE_VHOST.read_bytes())
    assert one.exchanges.pop("unrouted")["kind"] == "fanout", "rabbitmqctl leaves out internal exchanges"
    assert (one.queues, one.exchanges, one.users) == (whole.queues, whole.exchanges, {})
    assert (one.policies, one.operator_policies, one.vhosts["/"]) == (
        whole.policies,
        whole.operator_policies,
        whole.vhosts["/"],
    )
    assert not [item for item in reasons if item.startswith(("section", "field"))]


def test_export_saved_on_windows_converts_identically() -> None:
    raw = WHOLE_BROKER.read_bytes()
    saved = BOM_UTF8 + json.dumps(json.loads(raw), indent="\t").replace("\n", "\r\n").encode()
    assert imported(saved)[0].queues == imported(raw)[0].queues


def test_selected_vhost_that_the_cluster_lacks_is_imported_into_the_default_vhost() -> None:
    wanted, reasons = imported(WHOLE_BROKER.read_bytes(), vhost="staging")
    assert ([*wanted.queues], wanted.vhosts) == (["jobs"], {})
    assert "set amqp.virtual_host to its name, or create it first" in reasons["virtual host staging"]
    assert "--vhost" in reasons["virtual host /, with all its contents"]
    assert "no permissions in any imported virtual host" in reasons["user shop"]


@pytest.mark.parametrize(("count", "matched"), [(1, ["q", "q.later"]), (200, ["q"])])
def test_imported_policy_pattern_is_narrowed_to_exclude_existing_queues_not_in_the_export(
    count: int, matched: list[str]
) -> None:
    own = {f"q.(own){number}": {"routing_keys": ["k"], **NO_LIMITS} for number in range(count)}
    export = {"queues": [{"name": "q"}], "policies": [policy("a", {"message-ttl": 90})]}
    wanted, reasons = imported(export, replace(EMPTY, queues=own))
    assert [
        each for each in (*own, "q", "q.later", "aq") if re.search(wanted.policies["a"]["pattern"], each)
    ] == matched
    assert "q.(own)0" in reasons["policy a"]


def test_import_does_not_overwrite_existing_policies_or_vhost_limits() -> None:
    limited = replace(EMPTY, options={"limits": {"max_queues": 7}})
    current = replace(EMPTY, policies={"a": {"pattern": "^q", "definition": {"expires": 9000}}}, vhosts={"/": limited})
    vhost = {"name": "/", "limits": {"max-queues": 1, "max-connections": 0}}
    wanted, reasons = imported({"vhosts": [vhost], "policies": [policy("a", {"expires": 5000})]}, current)
    assert (wanted.policies, wanted.vhosts["/"].options) == ({}, {"limits": {"max_queues": 7, "max_connections": 0}})
    assert "expires: 9000 -> 5000" in reasons["policy a"]
    assert "max_queues: 7 -> 1" in reasons["virtual host /"]


@pytest.mark.parametrize(
    ("export", "vhost", "error"),
    [
        (b"", None, "the text is empty"),
        (b'{"queues": [', None, "line 1, column 13: not valid JSON"),
        ('{"queues": []}'.encode("utf-16"), None, "save it as UTF-8"),
        (b"[]", None, "not a RabbitMQ definitions export"),
        (b'{"queues": {"a": {}}}', None, "use `sybline definitions apply`"),
        (b'{"queues": [], "users": {}}', None, "users: must be a list"),
        (
            b'{"queues": [\n{"name": "a"},\n{"name": 5}]}',
            None,
            r"line 3: queues\[1]: expected `str`, got `int` in `name`",
        ),
        ({"exchanges": [{"name": "a"}]}, None, "missing required field `type`"),
        ({"original_vhost_name": "a"}, "b", "has no virtual host b"),
    ],
)
def test_an_invalid_export_is_rejected_with_its_location(export: Any, vhost: str | None, error: str) -> None:
    with pytest.raises(InvalidDefinitions, match=f"^export.json.*{error}"):
        imported(export, vhost=vhost)


@pytest.mark.parametrize(
    ("kind", "policies", "operator", "expected"),
    [
        (
            "classic",
            [policy("a", {"expires": 5000}), policy("b", {"message-ttl": 90}, priority=1)],
            {},
            {"message_ttl_ms": 90},
        ),
        ("classic", [policy("a", {"message-ttl": 90}, pattern="x")], {}, {}),
        ("classic", [policy("a", {"message-ttl": 90}, **{"apply-to": "quorum_queues"})], {}, {}),
        # A policy with a key that the type of the queue lacks does not match it.
        (
            "classic",
            [policy("a", {"expires": 5000}), policy("b", {"delivery-limit": 1}, priority=1)],
            {},
            {"expires_ms": 5000},
        ),
        ("classic", [policy("a", {"message-ttl": 90})], {"message-ttl": 500}, {"message_ttl_ms": 90}),
        ("classic", [policy("a", {"dead-letter-routing-key": "k"})], {}, {}),
        (
            "quorum",
            [policy("a", {"dead-letter-exchange": "amq.topic", "dead-letter-strategy": "at-least-once"})],
            {"delivery-limit": 3},
            {"deliveries": 4, "dead_letter_exchange": "amq.topic"},
        ),
        (
            "quorum",
            [policy("a", {"dead-letter-exchange": "amq.topic", "dead-letter-strategy": "at-most-once"})],
            {"delivery-limit": 3},
            {"deliveries": 4, "dead_letter_exchange": "amq.topic", "drop_unroutable_dead_letters": True},
        ),
        ("quorum", [policy("a", {"delivery-limit": 50})], {}, {"deliveries": 51}),
        ("quorum", [policy("a", {"delivery-limit": -2})], {}, {}),
        ("quorum", [policy("a", {"delivery-limit": -1})], {"delivery-limit": 3}, {"deliveries": 4}),
    ],
)
def test_imported_policies_give_a_queue_the_options_that_it_has_in_rabbitmq(
    kind: str, policies: list[Any], operator: dict[str, Any], expected: dict[str, Any]
) -> None:
    parameter = {"component": "operator_policy", "name": "o", "value": {"pattern": "", "definition": operator}}
    export = {"queues": [{"name": "q", "type": kind}], "policies": policies, "parameters": [parameter]}
    [vhost] = read_export("export.json", json.dumps(export).encode(), None).vhosts
    topology = RabbitTopology(vhost, EMPTY)
    definition = queue_request_from_entry(topology.queues["q"]).to_definition(QueueOptions())
    options = derive_options(definition, topology.policies.effective_keys_after_import("q", kind))
    assert QueueOptions(**options).to_keys() == NO_LIMITS | expected


def test_a_quorum_queue_of_rabbitmq_3_has_no_delivery_limit() -> None:
    export = {"vhosts": [{"name": "/", "metadata": {"default_queue_type": "quorum"}}], "queues": [{"name": "q"}]}
    assert "defaults" not in imported(export | {"rabbit_version": "3.13.7"})[0].queues["q"]
    assert imported(export | {"rabbit_version": "4.0.1"})[0].queues["q"]["defaults"] == {"max_attempts": 21}


@pytest.mark.parametrize(
    ("sections", "item", "reason"),
    [
        ({"queues": [{"name": "q", "arguments": {"x-max-priority": 256}}]}, "queue q", "x-max-priority"),
        ({"queues": [{"name": "q", "arguments": {"x-message-ttl": "5"}}]}, "queue q", "must be an integer"),
        ({"queues": [{"name": "q", "arguments": {"x-own": 1}}]}, "queue q", "x-own is stored, but has no effect"),
        ({"queues": [{"name": "q", "argumentz": {}}]}, "field argumentz in queues", "unknown"),
        ({"vhosts": [{"name": "a"}], "queues": [{"name": "q", "vhost": "A"}]}, "virtual host A", "spelling"),
        ({"queues": [{"name": "q", "auto_delete": True, "durable": False}]}, "queue q", "temporary"),
        ({"bindingz": []}, "section bindingz", "unknown"),
        ({"exchanges": [{"name": "a/b", "type": "topic"}]}, "exchange a/b", "must not contain '/'"),
        ({"exchanges": [{"name": "sybline", "type": "topic"}]}, "exchange sybline", "rename"),
        (
            {"bindings": [binding("amq.topic", "#.a.#.b.#")]},
            "binding of queue q to amq.topic with the key #.a.#.b.#",
            "at most 2",
        ),
        (
            {"bindings": [binding("amq.direct", "a\tb")]},
            "binding of queue q to amq.direct with the key a\tb",
            "control",
        ),
        (
            {"bindings": [binding("amq.match") | {"arguments": {"x-match": "no"}}]},
            "binding of queue q to amq.match",
            "x-match",
        ),
        (
            {"exchanges": [{"name": "e", "type": "x-consistent-hash"}], "bindings": [binding("e", "5000")]},
            "binding of queue q to e with the key 5000",
            "weight from 1",
        ),
        ({"vhosts": [{"name": "/", "limits": {"max-things": 1}}]}, "virtual host /", "max-things is left out"),
        ({"vhosts": [{"name": "/", "default_queue_type": "stream"}]}, "virtual host /", "classic or quorum"),
        ({"vhosts": [{"name": "a\n"}]}, "virtual host a\n, with all its contents", "control"),
        (
            {"policies": [policy("a", {"overflow": "reject-publish-dlx"})]},
            "queue q",
            "policy a: invalid key 'overflow'",
        ),
        ({"policies": [policy("a", {"expires": 5000}, pattern="(?>q)")]}, "policy a", "pattern is not usable"),
        ({"bindings": [binding("amq.fanout", "", "e", "exchange")]}, "binding of exchange e to amq.fanout", "internal"),
        ({"policies": [policy("a", {"expires": 5000}), policy("b", {"expires": 6000})]}, "queue q", "same priority"),
        ({"policies": [policy("a", {"consumer-timeout": 0})]}, "policy a", "consumer-timeout"),
    ],
)
def test_unimportable_entry_is_reported_with_its_reason(sections: dict[str, Any], item: str, reason: str) -> None:
    assert reason in imported({"queues": [{"name": "q"}], **sections})[1][item]


def test_import_keeps_the_internal_flag_and_reports_a_conflict_with_an_existing_exchange() -> None:
    export = {"exchanges": [{"name": "e", "type": "topic", "internal": True}]}
    wanted, reasons = imported(export)
    assert (wanted.exchanges, reasons) == (
        {"e": {"kind": "topic", "internal": True, "durable": True, "bindings": []}},
        {},
    )
    ordinary = {"e": {"kind": "topic", "bindings": []}}
    wanted, reasons = imported(export, replace(EMPTY, exchanges=ordinary))
    assert (wanted.exchanges, "accepts publishes" in reasons["exchange e"]) == (ordinary, True)


def test_import_skips_and_reports_an_existing_auto_delete_exchange_and_its_bindings() -> None:
    current = replace(EMPTY, managers={("exchanges", "e"): "a program"})
    export = {"queues": [{"name": "q"}], "exchanges": [{"name": "e", "type": "direct"}], "bindings": [binding("e")]}
    wanted, reasons = imported(export, current)
    assert (wanted.exchanges, [*reasons]) == ({}, ["exchange e", "binding of queue q to e"])


def test_existing_objects_are_not_changed() -> None:
    own = {"routing_key": "own", "queue": "q"}
    current = replace(
        EMPTY,
        queues={"q": {"routing_keys": ["k"], **NO_LIMITS, "messages": 5, "consumers": ["ann"]}},
        exchanges={"e": {"kind": "direct", "bindings": [own]}, "f": {"kind": "fanout", "bindings": []}},
    )
    exchanges = [{"name": name, "type": "direct"} for name in "ef"]
    export = {"queues": [{"name": "q"}], "exchanges": exchanges, "bindings": [binding("e", "new"), binding("f")]}
    wanted, reasons = imported(export, current)
    assert wanted.queues == {}
    assert wanted.exchanges == {"e": {"kind": "direct", "bindings": [own, {"routing_key": "new", "queue": "q"}]}}
    assert "max_messages is 5" in reasons["queue q"]
    assert "with type fanout" in reasons["exchange f"]


def test_invalid_routing_key_of_a_queue_is_reported_and_left_out() -> None:
    export = {"queues": [{"name": "q"}], "bindings": [binding("sybline", "a\tb"), binding("sybline", "valid")]}
    wanted, reasons = imported(export)
    assert wanted.queues["q"]["routing_keys"] == ["q", "valid"]
    assert any("control" in reason for reason in reasons.values())
