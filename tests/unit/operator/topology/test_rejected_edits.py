"""For every kind and field, a rejected edit leaves the last applied state in effect."""

import base64
import json
import re
from typing import Any

import pytest

from sybline import limits
from sybline.v1 import accounts_pb2, exchanges_pb2, queues_pb2, vhosts_pb2
from sybline_operator.json_object import Json
from sybline_operator.names import KIND
from sybline_operator.topology.resources import KINDS
from tests.support.operator_specs import SCHEMAS, WHOLE, bindings
from tests.unit.operator.golden_objects import specs
from tests.unit.operator.kube import CLUSTER as CLUSTER_PATH
from tests.unit.operator.kube import Kube, reconcile_once, settle
from tests.unit.operator.topology_world import CLUSTER, KEY, World

LONG = "é" * 200  # The schema counts characters, and the broker bytes.
ENDS = {"source": "shop.events", "destination": "shop.orders", "destinationType": "queue"}
APPLIED: dict[str, Json] = {
    "SyblineVhost": {"description": "old"},
    "SyblineUser": {"publish": ["shop.old"], "consume": ["shop.old"]},
    "SyblineExchange": {"name": "shop.events", "type": "headers", "alternate": "shop.old"},
    "SyblinePolicy": {"pattern": "^old", "definition": {"max-length": 7}},
    "SyblineQueue": {"name": "shop.orders", "deadLetters": True},
    "SyblineBinding": {**ENDS, "arguments": {"x-match": "all", "region": "eu"}},
}
# Each rejected edit also has these valid changes, of which none may take effect.
VALID: dict[str, Json] = {
    "SyblineVhost": {"description": "new", "tags": ["a"], "defaultQueueType": "quorum", "limits": {"maxQueues": 1}},
    "SyblineUser": {
        **{each: ["shop.new"] for each in ("publish", "consume", "manage", "configure", "celery")},
        **{each: ["shop.new"] for each in ("celeryDirect", "dramatiq")},
        "celeryExtras": ["rpc"],
        "roles": ["CONSUMER"],
        "tags": ["monitoring"],
        "rotatePassword": "now",
        "passwordGracePeriod": "0s",
    },
    "SyblineExchange": {"alternate": "shop.new"},
    "SyblinePolicy": {"pattern": "^new", "applyTo": "queues", "priority": 5, "definition": {"max-length": 1}},
    "SyblineQueue": {
        **dict.fromkeys(("maxMessages", "maxAttempts", "retryFactor", "retryJitterPercent"), 1),
        **dict.fromkeys(("messageTtl", "retryDelay", "retryDelayMax", "expires", "consumerTimeout"), "2h"),
        **dict.fromkeys(("limitsExcludeUnacked", "singleActiveConsumer", "dropUnroutableDeadLetters"), True),
        **{each: ["role:ADMIN"] for each in ("producers", "consumers")},
        "routingKeys": ["shop.new"],
        **dict.fromkeys(("rateBurst", "maxUnacked", "groupMaxUnacked"), 2),
        "paused": True,
        "rateLimit": "100",
        "uniqueUntil": "ack",
        "groupRateLimit": "100",
        "groupRatePeriod": "1m",
        "groupRateBurst": 2,
        "jobFigures": "always",
        "jobHistory": "7d",
        "uniqueFor": "1m",
        "ratePeriod": "1m",
        "type": "classic",
        "durable": False,
        "arguments": {"x-note": "new"},
        "maxBytes": "1Mi",
        "overflow": "drop_oldest",
        "deadLetterQueue": {"maxMessages": 1},
    },
    "SyblineBinding": {"arguments": {"region": "us"}},
}
WRONG: list[tuple[str, str, Any]] = [
    ("SyblineVhost", "description", LONG * 5),
    ("SyblineVhost", "tags", [LONG + each for each in "abc"]),
    *(("SyblineUser", each, [LONG]) for each in ("publish", "consume", "manage", "configure")),
    ("SyblineUser", "roles", ["typo"]),
    ("SyblineUser", "serviceAccountName", "worker"),  # The cluster has not enabled ServiceAccounts.
    ("SyblineUser", "secretName", "theirs"),
    ("SyblineUser", "secretName", "over-quota"),
    ("SyblineUser", "passwordFrom", {"name": "typo"}),
    ("SyblineUser", "passwordFrom", {"name": "theirs"}),  # Its password is too long.
    ("SyblineUser", "commonMetadata", {"labels": {"a b": ""}}),
    ("SyblineExchange", "alternate", LONG),
    ("SyblinePolicy", "pattern", "("),
    ("SyblinePolicy", "definition", {"max-length": "7"}),
    ("SyblineQueue", "routingKeys", ["shop.new", LONG]),
    *(("SyblineQueue", each, ["typo"]) for each in ("producers", "consumers")),
    *(("SyblineQueue", each, "1ms") for each in ("messageTtl", "retryDelayMax", "expires", "consumerTimeout")),
    *(("SyblineQueue", each, LONG) for each in ("deadLetterExchange", "deadLetterRoutingKey")),
    ("SyblineQueue", "emptyDeadLetterRoutingKey", True),
    ("SyblineQueue", "arguments", {"x-max-length": "many"}),
    ("SyblineQueue", "arguments", {"x-max-priority": 5}),
    ("SyblineQueue", "arguments", {"x-queue-type": "stream"}),
    ("SyblineQueue", "retention", "1h"),
    ("SyblineQueue", "retentionBytes", "1Ki"),
    ("SyblineQueue", "retryDelay", "31d"),
    ("SyblineQueue", "maxBytes", "99999999999Ti"),
    ("SyblineQueue", "deadLetterQueue", {"messageTtl": "1ms"}),
    ("SyblineBinding", "arguments", {"x-match": "ALL"}),
    ("SyblineBinding", "arguments", {"long": LONG * 5}),
    # `kubectl replace --force` changes immutable fields.
    ("SyblineBinding", "source", "typo"),
    ("SyblineBinding", "destination", "typo"),
    ("SyblineBinding", "vhost", "typo"),
]
LISTS = {
    "Vhosts.ListVhosts": vhosts_pb2.ListVhostsRequest(),
    "Vhosts.ListPolicies": vhosts_pb2.ListPoliciesRequest(),
    "Vhosts.ListClaims": vhosts_pb2.ListClaimsRequest(),
    "Accounts.ListUsers": accounts_pb2.ListUsersRequest(),
    "Accounts.ListRoles": accounts_pb2.ListRolesRequest(),
    "Exchanges.ListExchanges": exchanges_pb2.ListExchangesRequest(),
    "Exchanges.ListBindings": exchanges_pb2.ListBindingsRequest(),
    "Queues.ListQueues": queues_pb2.ListQueuesRequest(),
}


async def read_state(world: World) -> Json:
    listed = {method: await world.call(method, request) for method, request in LISTS.items()}
    for queue in listed["Queues.ListQueues"].queues:
        queue.counts.CopyFrom(type(queue.counts)(ready=queue.counts.ready))
    secrets = {path: json.dumps(body) for path, body in world.kube.objects.items() if "/secrets/" in path}
    return {**listed, **secrets, "passwords": list(world.machine.credentials())}


@pytest.mark.parametrize("kind", KINDS)
def test_edit_fixtures_cover_every_mutable_crd_field(kind: str) -> None:
    schema, spec = SCHEMAS[kind], SCHEMAS[kind]["properties"]["spec"]
    rules = " ".join(rule["rule"] for each in (schema, spec) for rule in each.get("x-kubernetes-validations", ()))
    fixed = set(re.findall(r"oldSelf\.(?:spec\.)?(\w+)", rules))
    edited = {"onDelete", *VALID[kind], *(field for each, field, _ in WRONG if each == kind)}
    assert spec["properties"].keys() - fixed - edited == set()


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "field", "value"), WRONG, ids=lambda each: ascii(each)[:24])
async def test_a_rejected_edit_changes_nothing(world: World, kind: str, field: str, value: Any) -> None:
    password = base64.b64encode(b"x" * (limits.PASSWORD_BYTES_MAX + 1)).decode()
    theirs = {"metadata": {"name": "theirs"}, "data": {"password": password}}
    world.kube.objects[f"/api/v1/namespaces/{KEY[0]}/secrets/theirs"] = theirs
    world.kube.instead = lambda method, path: (403, {}) if method == "PATCH" and "over-quota" in path else None
    paths = {each: world.put(each, "it", {**spec, "onDelete": "Delete"}, KEY[0]) for each, spec in APPLIED.items()}
    await world.settle()
    assert set(map(world.reason, paths.values())) == {"Applied"}
    for _ in range(3):
        world.publish("shop.orders")
    before, valid = await read_state(world), {**APPLIED[kind], **VALID[kind], "onDelete": "Retain"}

    world.put(kind, "it", {**valid, field: value}, KEY[0])
    await world.settle()
    world.restart_operator()
    await world.settle()
    assert world.reason(paths[kind]) != "Applied"
    assert await read_state(world) == before

    world.put(kind, "it", valid, KEY[0])
    await world.settle()
    assert (world.reason(paths[kind]), len(await bindings(world))) == ("Applied", 1)
    assert await read_state(world) != before


@pytest.mark.parametrize("ending", ["deleted", "prefix lost"])
async def test_binding_with_a_rejected_edit_is_removed_when_its_resource_is_deleted_or_its_tenant_loses_access(
    world: World, ending: str
) -> None:
    world.set_cluster(tenants=WHOLE)
    world.queue("orders")
    for match in ("all", "ALL"):
        path = world.binding("eu", source="amq.headers", arguments={"x-match": match})
        await world.settle()
    assert len(await bindings(world)) == 1
    if ending == "deleted":
        world.delete(path)
    else:
        world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop."}])
    await world.settle()
    assert await bindings(world) == []


async def test_edits_using_names_outside_the_tenant_name_prefix_change_nothing(world: World) -> None:
    states = []
    for name in ("shop.orders", "billing.orders"):
        paths = [
            world.queue("orders", routingKeys=[name]),
            world.user("app", consume=[name]),
            world.exchange("events", alternate=name),
            world.binding("all", destination=name),
        ]
        await world.settle()
        states.append(await read_state(world))
    assert (set(map(world.reason, paths)), states[1]) == ({"NotAllowed"}, states[0])


@pytest.mark.parametrize("amqp", [{}, {"enabled": True, "virtualHost": "other"}], ids=str)
async def test_rejected_cluster_spec_edit_leaves_user_secrets_unchanged(world: World, amqp: Json) -> None:
    world.set_cluster(tenants=WHOLE, amqp={"enabled": True})
    world.user("app")
    await world.settle()
    before = world.secret("app")
    for config in ({"typo": 1}, {}):
        world.set_cluster(tenants=WHOLE, amqp=amqp, config=config)
        world.kube.objects[CLUSTER]["status"]["amqp"] = {"enabled": True, "virtualHost": "/"}
        await world.settle()
        assert (world.secret("app") == before) == bool(config)


@pytest.mark.slow
def test_a_rejected_edit_of_the_cluster_changes_none_of_its_objects(kube: Kube) -> None:
    def read_objects() -> Json:
        return {path: json.dumps(body) for path, body in kube.objects.items() if body["kind"] not in (KIND, "Event")}

    kube.objects[CLUSTER_PATH]["spec"] = {"amqp": {"enabled": True, "virtualHost": "old"}}
    settle(kube)
    before, everything = read_objects(), specs()["everything"][1]
    kube.objects[CLUSTER_PATH]["spec"] = {**everything, "tls": {}, "commonMetadata": {}, "config": {"typo": 1}}
    for _ in range(3):
        assert reconcile_once(kube)["Stalled"]["status"] == "True"
    assert (read_objects(), kube.objects[CLUSTER_PATH]["status"]["amqp"]["virtualHost"]) == (before, "old")
