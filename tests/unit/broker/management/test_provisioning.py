"""Changes through the management API. The statuses are those of RabbitMQ 4.2."""

import asyncio
import base64
import hashlib
import json
from typing import Any

import pytest

from sybline.management.bodies import BODY_BYTES_MAX
from sybline.state_machine.commands import DeclareQueue, PutPolicy
from tests.support.cluster import ADMIN
from tests.unit.broker.management.management_site import Site

ALL = {"configure": ".*", "write": ".*", "read": ".*"}


def message(key: str, payload: str = "hello", **properties: object) -> dict[str, object]:
    return {"routing_key": key, "payload": payload, "payload_encoding": "string", "properties": properties}


def getting(ackmode: str, count: int = 10) -> dict[str, object]:
    return {"count": count, "ackmode": ackmode, "encoding": "auto"}


@pytest.fixture
async def tenants(site: Site) -> None:
    """The virtual hosts "a" and "b", each with a queue of its name and a policy, and the user "ann" in "a"."""
    for vhost in "ab":
        await site.change("PUT", f"/vhosts/{vhost}")
        await site.change("PUT", f"/queues/{vhost}/queue-{vhost}", {"durable": True})
        await site.change("PUT", f"/policies/{vhost}/policy-{vhost}", {"pattern": "q", "definition": {"max-length": 5}})
    await site.change("PUT", "/users/ann", {"password": "ann", "tags": "management"})
    await site.change("PUT", "/permissions/a/ann", ALL)


@pytest.mark.usefixtures("tenants")
async def test_tenant_cannot_see_or_change_another_tenants_objects(site: Site) -> None:
    assert await site.names("/queues") == ["queue-a", "queue-b"]
    assert (await site.names("/queues", "ann"), await site.names("/vhosts", "ann")) == (["queue-a"], ["a"])
    assert await site.names("/policies", "ann") == ["policy-a"]
    assert {each["vhost"] for path in ("/exchanges", "/bindings") for each in await site.get(path, "ann")} == {"a"}
    for method, path, body in (
        ("GET", "/queues/b", None),
        ("GET", "/queues/none", None),
        ("GET", "/definitions", None),
        ("GET", "/permissions", None),
        ("DELETE", "/queues/b/queue-b", None),
        ("DELETE", "/vhosts/a", None),
        ("PUT", "/vhost-limits/a/max-queues", {"value": 9}),
        ("PUT", "/operator-policies/a/p", {"pattern": "q", "definition": {"max-length": 9}}),
        ("PUT", "/permissions/b/ann", ALL),
        ("PUT", "/users/ann", {"tags": "administrator"}),
        ("POST", "/definitions/b", {}),
        ("POST", "/definitions/a", {}),
        ("DELETE", "/policies/a/policy-a", None),
    ):
        assert (await site.ask(path, "ann", method, body)).status == 401, path
    await site.change("POST", "/definitions/a", {"queues": [{"name": "new", "vhost": "b"}]})
    assert await site.names("/queues/a") == ["new", "queue-a"]


@pytest.mark.usefixtures("tenants")
async def test_monitoring_user_sees_cluster_totals_and_the_queues_of_its_vhosts_but_cannot_get_messages(
    site: Site,
) -> None:
    await site.change("PUT", "/users/eye", {"password": "eye", "tags": ["monitoring"]})
    await site.change("PUT", "/permissions/a/eye", dict.fromkeys(ALL, "^$"))
    assert (await site.names("/queues", "eye"), len(await site.get("/nodes", "eye")) > 0) == (["queue-a"], True)
    assert (await site.get("/overview", "eye"))["object_totals"]["queues"] == 2
    assert (await site.ask("/queues/a/queue-a/get", "eye", "POST", getting("ack_requeue_true"))).status == 401


@pytest.mark.usefixtures("tenants")
async def test_a_queue_shows_its_policies_beside_its_own_arguments(site: Site) -> None:
    await site.change("PUT", "/operator-policies/a/cap", {"pattern": "", "definition": {"max-length": 3}})
    queue = await site.get("/queues/a/queue-a")
    assert (queue["policy"], queue["operator_policy"]) == ("policy-a", "cap")
    assert (queue["effective_policy_definition"], queue["arguments"]) == (
        {"max-length": 3},
        {},
    )


async def test_concurrent_virtual_host_updates_are_all_kept(site: Site) -> None:
    assert [(await site.change("PUT", "/vhosts/v")).status for _ in range(2)] == [201, 204]
    await asyncio.gather(
        site.change("PUT", "/vhost-limits/v/max-queues", {"value": 0}),
        site.change("PUT", "/vhost-limits/v/max-connections", {"value": 7}),
        site.change("PUT", "/vhosts/v", {"tags": "x, y"}),
    )
    assert await site.get("/vhost-limits") == [{"vhost": "v", "value": {"max-queues": 0, "max-connections": 7}}]
    assert (await site.get("/vhosts/v"))["tags"] == ["x", "y"]
    assert (await site.ask("/queues/v/q", method="PUT")).status == 400


async def test_put_user_is_idempotent_and_accepts_a_password_hash(site: Site) -> None:
    salted = base64.b64encode(b"salt" + hashlib.sha256(b"saltsecret").digest()).decode()
    await site.change("PUT", "/users/bob", {"password": "bob", "tags": "administrator,x"})
    index = site.api.log.machine.applied_index
    await site.change("PUT", "/users/bob", {"password": "bob", "tags": "administrator,x"})
    assert site.api.log.machine.applied_index == index
    await site.change("PUT", "/vhosts/by-bob", user="bob")
    await site.change("PUT", "/users/bob", {"password_hash": salted, "tags": "management"})
    assert await site.get("/whoami", "bob:secret") == {"name": "bob", "tags": ["management"]}
    assert [(await site.ask(*each)).status for each in (("/whoami", "bob"), ("/users", "bob:secret"))] == [401, 401]


async def test_only_root_can_modify_a_root_user(site: Site) -> None:
    await site.api.add_user("deputy", "ADMIN")
    await site.change("PUT", "/users/new", {"password": "new", "tags": ""}, "deputy")
    for tags in ("administrator", ""):
        assert (await site.ask(f"/users/{ADMIN}", "deputy", "PUT", {"password": "x", "tags": tags})).status == 401


async def test_binding_is_deleted_through_its_location_url(site: Site) -> None:
    site.declare("q")
    path = "/bindings/%2F/e/amq.headers/q"
    made = [await site.change("POST", f"{path}/q", {"routing_key": "a/~", "arguments": {"n": n}}) for n in (1, 2)]
    await site.change("DELETE", f"{path}/{made[0].headers['location']}")
    assert [(each["routing_key"], each["arguments"]) for each in await site.get(f"{path}/q")] == [("a/~", {"n": 2})]


async def test_get_endpoint_requeues_acks_or_dead_letters_according_to_ackmode(site: Site) -> None:
    async def get(queue: str, ackmode: str, count: int = 10) -> Any:
        return (await site.change("POST", f"/queues/%2F/{queue}/get", getting(ackmode, count))).data

    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    await site.change("PUT", "/queues/%2F/q", {"arguments": arguments})
    await site.change("PUT", "/queues/%2F/dead")
    for payload in "123":
        await site.change("POST", "/exchanges/%2F/amq.default/publish", message("q", payload, headers={"a": [1]}))
    peeked = await get("q", "ack_requeue_true")
    assert [(each["payload"], each["message_count"]) for each in peeked] == [("1", 2), ("2", 1), ("3", 0)]
    assert peeked[0]["properties"] == {"headers": {"a": [1]}}
    await get("q", "ack_requeue_false", 1)
    await get("q", "reject_requeue_false", 1)
    (dead,), (left,) = await get("dead", "ack_requeue_false"), await get("q", "ack_requeue_false")
    assert (dead["payload"], dead["properties"]["headers"]["x-first-death-queue"], left["payload"]) == ("2", "q", "3")
    assert [each["messages"] for each in await site.get("/queues")] == [0, 0]


@pytest.mark.usefixtures("tenants")
async def test_importing_exported_definitions_restores_deleted_objects(site: Site) -> None:
    delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "topic"}}
    await site.change("PUT", "/exchanges/a/later", delayed)
    await site.change("POST", "/bindings/a/e/later/q/queue-a", {"routing_key": "#", "arguments": {"a": 1}})
    await site.change("PUT", "/vhost-limits/a/max-queues", {"value": 1})
    await site.change("PUT", "/operator-policies/a/cap", {"pattern": "", "definition": {"max-length": 3}})
    exported = await site.get("/definitions")
    assert (exported["exchanges"][0].items() >= delayed.items(), "password" in json.dumps(exported["users"])) == (
        True,
        False,
    )
    for path in ("/vhosts/a", "/vhosts/b", "/users/ann"):
        await site.change("DELETE", path)
    guest = {"name": "guest", "password": "guest", "tags": ["administrator"]}
    for _ in range(2):
        await site.change("POST", "/definitions", exported | {"users": [*exported["users"], guest]})
        assert await site.get("/definitions") == exported


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "path", "body", "cause"),
    [
        ("PUT", "/queues/%2F/q", b"{", "the body is invalid"),
        ("PUT", "/queues/%2F/q", b" " * (BODY_BYTES_MAX + 1), "exceeds the limit"),
        ("PUT", "/queues/%2F/q", b'{"arguments": {"a": ' + b"[" * 500 + b"]" * 500 + b"}}", "too many levels"),
        ("PUT", "/queues/%2F/q", {"durable": 3}, "$.durable"),
        ("PUT", "/queues/%2F/q", {"arguments": {"x-max-length": "a"}}, "x-max-length"),
        ("PUT", "/queues/%2F/%ff", {}, "not UTF-8"),
        ("PUT", "/users/u", {"password": "p"}, "`tags`"),
        ("PUT", "/users/u", {"password_hash": "?", "tags": ""}, "not base64"),
        ("PUT", f"/permissions/%2F/{ADMIN}", ALL | {"read": "*"}, "read is not a valid regular expression"),
        ("PUT", f"/topic-permissions/%2F/{ADMIN}", {"exchange": "e", "write": "(", "read": ""}, "write is not a valid"),
        ("PUT", "/permissions/%2F/none", ALL, "user 'none' does not exist"),
        ("PUT", "/policies/%2F/p", {"pattern": "", "definition": {"federation-upstream": "a"}}, "federation-upstream"),
        ("PUT", "/vhost-limits/%2F/none", {"value": 1}, "no limit 'none'"),
        ("POST", "/exchanges/%2F/amq.direct/publish", message("", priority=256), "priority must be"),
        ("POST", "/exchanges/%2F/amq.direct/publish", message("", user_id="other"), "user_id"),
        ("POST", "/definitions", {"vhosts": [{"name": "v"}], "queues": [{}]}, "queues[0]"),
        (
            "POST",
            "/definitions",
            {"vhosts": [{"name": "v"}], "parameters": [{"name": "s", "component": "shovel"}]},
            "shovel",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_invalid_input_is_explained_and_changes_nothing(
    site: Site, method: str, path: str, body: object, cause: str
) -> None:
    index = site.api.log.machine.applied_index
    response = await site.ask(path, method=method, body=body)
    assert (response.status, cause in response.data["reason"]) == (400, True), response.text
    assert site.api.log.machine.applied_index == index


async def test_import_changes_policies_and_bindings_of_existing_queues(site: Site) -> None:
    policies = [{"name": name, "pattern": name, "definition": {"max-length": 5}} for name in "ab"]
    binding = {"source": "amq.direct", "destination": "a", "destination_type": "queue", "routing_key": "key"}
    for name in "ab":
        await site.change("PUT", f"/queues/%2F/{name}", {"durable": True})
    await site.change("POST", "/definitions/%2F", {"policies": policies, "bindings": [binding]})
    assert [each["policy"] for each in await site.get("/queues")] == ["a", "b"]
    assert [each["routing_key"] for each in await site.get("/bindings/%2F/e/amq.direct/q/a")] == ["key"]


async def test_import_changes_the_policies_after_it_has_created_the_queues(site: Site) -> None:
    policy, order = {"name": "p", "pattern": ".", "definition": {"max-length": 5}}, [DeclareQueue, PutPolicy]
    site.declare("old")
    await site.change("POST", "/definitions/%2F", {"policies": [policy], "queues": [{"name": "new"}]})
    commands = [part for each in site.api.log.proposed for part in getattr(each, "commands", [each])]
    assert [type(each) for each in commands if type(each) in order] == order
