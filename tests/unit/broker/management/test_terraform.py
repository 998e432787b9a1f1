"""The requests of Terraform's RabbitMQ provider. It replaces whatever it does not read back as it wrote it."""

from typing import Any
from urllib.parse import unquote

import pytest

from tests.unit.broker.management.management_site import Site

VHOST, IN_VHOST = "shop/eu", "shop%2Feu"
FLAGS = {"durable": True, "auto_delete": False}
POLICY = {"pattern": r"^(?!amq\.)", "priority": 1, "apply-to": "queues"}
LIMITS = {"max-connections": 100, "max-queues": 200}
TAGS = ["monitoring", "administrator", "custom"]
TOPIC = {"exchange": "amq.topic", "write": r"^{username}\.", "read": ""}
# By route and name: the body of the PUT, all of which the provider compares with a GET.
RESOURCES: dict[str, dict[str, dict[str, Any]]] = {
    "permissions": {"app": {"configure": "", "write": r"^(amq\.default|events)$", "read": "shop.*"}},
    "exchanges": {
        "events": {**FLAGS, "type": "topic", "arguments": {"alternate-exchange": "rest", "owner": "me"}},
        "rest": {"type": "fanout", "durable": False, "auto_delete": True, "arguments": {}},
    },
    "queues": {
        "bare": {**FLAGS, "arguments": {}},
        "temporary": {"durable": False, "auto_delete": True, "arguments": {"x-queue-type": "classic"}},
        "lazy": {**FLAGS, "arguments": {"x-queue-type": "classic", "x-queue-mode": "lazy", "team": "a"}},
        "orders": {**FLAGS, "arguments": {"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}},
        "retry": {**FLAGS, "arguments": {"x-message-ttl": 0, "x-dead-letter-exchange": ""}},
    },
    "policies": {"short": {**POLICY, "definition": {"max-length": 1_000, "queue-mode": "lazy"}}},
    "operator-policies": {"cap": {**POLICY, "definition": {"message-ttl": 3_600_000}}},
}
# By the properties key that RabbitMQ 4.2 gives them, which the provider keeps as their id.
BINDINGS: dict[str, dict[str, Any]] = {
    "~": {"routing_key": "", "arguments": {}},
    "orders.%23": {"routing_key": "orders.#", "arguments": {}},
    "k~SK1MpA": {"routing_key": "k", "arguments": {"x-match": "any", "region": "eu"}},
    "k~V53deQ": {
        "routing_key": "k",
        "arguments": {"n": [7, -7, 2**40, -(2**40), 1.5, True, ""], "t": {"twelve bytes": "ü" * 9}},
    },
}
BETWEEN = f"/bindings/{IN_VHOST}/e/events/q/orders"
PATHS = {f"/{route}/{IN_VHOST}/{name}": body for route, named in RESOURCES.items() for name, body in named.items()}


async def apply(site: Site) -> None:
    await site.change("PUT", f"/vhosts/{IN_VHOST}", {"description": "shop", "tracing": False})
    for name, value in LIMITS.items():
        await site.change("PUT", f"/vhost-limits/{IN_VHOST}/{name}", {"value": value})
    await site.change("PUT", "/users/app", {"name": "", "password": "secret", "tags": TAGS})
    await site.change("PUT", f"/topic-permissions/{IN_VHOST}/app", TOPIC)
    for path, body in PATHS.items():
        await site.change("PUT", path, body)
    for key, body in BINDINGS.items():
        assert unquote((await site.change("POST", BETWEEN, body)).headers["location"]) == f"orders/{key}"


async def migrate(site: Site) -> None:
    """Import the same resources in the format of RabbitMQ's export."""

    def listed(route: str, name_field: str = "name") -> list[dict[str, Any]]:
        return [{"vhost": VHOST, name_field: name, **body} for name, body in RESOURCES[route].items()]

    ends = {"vhost": VHOST, "source": "events", "destination": "orders", "destination_type": "queue"}
    parameters = (("vhost-limits", "limits", LIMITS), ("operator_policy", "cap", RESOURCES["operator-policies"]["cap"]))
    export = {
        "rabbit_version": "4.2.5",
        "vhosts": [{"name": VHOST, "metadata": {"description": "shop"}}],
        "users": [{"name": "app", "password": "secret", "tags": TAGS}],
        "permissions": listed("permissions", "user"),
        "topic_permissions": [{"vhost": VHOST, "user": "app", **TOPIC}],
        "parameters": [
            {"vhost": VHOST, "component": kind, "name": name, "value": value} for kind, name, value in parameters
        ],
        **{route: listed(route) for route in ("exchanges", "queues", "policies")},
        "bindings": [ends | body for body in BINDINGS.values()],
    }
    await site.change("POST", "/definitions", export)


@pytest.mark.parametrize("create", [apply, migrate])
async def test_resources_read_back_as_written_after_terraform_apply_or_import(site: Site, create) -> None:
    await create(site)
    others = {f"/vhosts/{IN_VHOST}": {"description": "shop", "tracing": False}, "/users/app": {"tags": TAGS}}
    for path, written in (PATHS | others).items():
        read = await site.get(path)
        assert {field: read[field] for field in written} == written, path
    assert await site.get(f"/vhost-limits/{IN_VHOST}") == [{"vhost": VHOST, "value": LIMITS}]
    assert await site.get(f"/topic-permissions/{IN_VHOST}/app") == [{"user": "app", "vhost": VHOST, **TOPIC}]
    found = await site.get(f"{BETWEEN}?columns=properties_key,routing_key,arguments")
    assert {each.pop("properties_key"): each for each in found} == BINDINGS
