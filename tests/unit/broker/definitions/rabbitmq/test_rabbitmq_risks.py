"""The readiness report names the queues at risk, whether arguments, policies or defaults make them so."""

import json
from typing import Any

import pytest

from sybline.definitions.rabbitmq.export import read_export
from sybline.definitions.rabbitmq.risks import Risk, describe_risks, find_risks


def policy(pattern: str, key: str, priority: int = 0, apply_to: str = "queues") -> dict[str, Any]:
    return {"name": key, "pattern": pattern, "definition": {key: 5000}, "priority": priority, "apply-to": apply_to}


@pytest.mark.parametrize(
    ("arguments", "policies", "risks"),
    [
        ({}, [policy("^other", "expires"), policy("", "max-length", apply_to="quorum_queues")], []),
        ({"x-message-ttl": 0, "x-dead-letter-exchange": ""}, [], ["ttl", "dead-letters"]),
        ({"x-queue-type": "quorum"}, [], ["delivery-limit"]),
        ({"x-queue-type": "quorum", "x-delivery-limit": -1}, [], []),
        ({}, [policy("", "expires"), policy("^ord", "max-length-bytes", 1)], ["length-limit"]),
        ({}, [policy("", "expires"), policy("", "message-ttl")], ["ttl", "expiry"]),
        ({}, [policy("", "expires"), policy(r"(r)de\1", "message-ttl", 1)], ["ttl", "expiry"]),
    ],
)
def test_import_reports_ttl_expiry_limit_and_dead_letter_risks_of_each_queue(
    arguments: dict[str, Any], policies: list[Any], risks: list[str]
) -> None:
    export = {"rabbit_version": "4.2.5", "queues": [{"name": "orders", "arguments": arguments}], "policies": policies}
    [vhost] = read_export("export.json", json.dumps(export).encode(), None).vhosts
    assert [each.risk for each in find_risks(vhost, ())] == risks


def test_risk_names_a_queue_or_a_delayed_exchange() -> None:
    lines = describe_risks([Risk("/", "orders", "ttl"), Risk("shop", "later", "delayed-exchange")]).splitlines()
    assert lines[1::2] == ["  vhost /: queue orders", "  vhost shop: exchange later"]
