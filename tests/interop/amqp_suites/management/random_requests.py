"""Sends a seeded random series of requests to Sybline and RabbitMQ, and compares the statuses and the results."""

import json
import random
from collections.abc import Iterator
from typing import Any, NamedTuple
from urllib.parse import quote

from tests.interop.amqp_suites.brokers import Broker
from tests.interop.amqp_suites.management.scene import ALL, Reply, ask

STEPS = 150
_VHOSTS = ("one", "one", "one", "t/w o")
_QUEUES = ("q1", "q2", "q/ 3")  # RabbitMQ responds with 500 to an error about a name that is not ASCII.
_EXCHANGES = ("e1", "e2", "amq.topic")
_USERS = ("u1", "u2")
_KEYS = ("", "q1", "a.b", "a.#", "a b~")
_TABLES: tuple[dict[str, Any], ...] = ({}, {}, {"k": 1}, {"x-match": "any", "k": "v"})
_QUEUE_ARGUMENTS: tuple[dict[str, Any], ...] = (
    {},
    {},
    {},
    {"x-max-length": 2},
    {"x-message-ttl": 600_000},
    {"x-max-length": "a"},
)
_DEFINITIONS: tuple[dict[str, Any], ...] = (
    {"max-length": 100},
    {"message-ttl": 900_000, "expires": 900_000},
    {"none": 1},
    {"max-length": "a"},
    {},
)
_EXPRESSIONS = (".*", "^$", "", r"^a\..*", "^(q1|e1)$", "(")
_SECTIONS = ("queues", "exchanges", "bindings", "policies", "parameters", "limits", "metadata")


class Step(NamedTuple):
    method: str
    path: str
    body: Any = None


def _draw(rng: random.Random) -> Step:
    def name(names: tuple[str, ...]) -> str:
        return quote(rng.choice(names), safe="")

    def flag() -> bool:
        return rng.random() < 0.15

    pick = rng.choice
    vhost, user = name(_VHOSTS), name(_USERS)
    queue, exchange = f"/queues/{vhost}/{name(_QUEUES)}", f"/exchanges/{vhost}/{name(_EXCHANGES)}"
    ends = f"/bindings/{vhost}/e/{name(_EXCHANGES)}/{pick((f'q/{name(_QUEUES)}',) * 3 + (f'e/{name(_EXCHANGES)}',))}"
    policy = f"/{pick(('policies', 'operator-policies'))}/{vhost}/{pick(('p1', 'p2'))}"
    limit, permissions = (
        f"/vhost-limits/{vhost}/{pick(('max-queues', 'max-connections'))}",
        f"/permissions/{vhost}/{user}",
    )
    properties = pick(({}, {"delivery_mode": 2, "message_id": "m"}, {"headers": {"k": pick((1, "v"))}}))
    message = {"routing_key": pick(_KEYS), "properties": properties, "payload": "YWJj"}
    target = pick((exchange, f"/exchanges/{vhost}/amq.default"))
    ackmode = f"{pick(('ack', 'reject'))}_requeue_{pick(('true', 'false'))}"
    rule = {"pattern": pick(("^q", "1$", "", "(")), "definition": pick(_DEFINITIONS), "priority": rng.randrange(3)}
    kind = pick(("topic", "fanout", "headers", "none"))
    is_durable = not flag() or exchange.endswith("amq.topic")  # Sybline accepts other flags for a built-in exchange.
    weighted = (
        (3, Step("PUT", f"/vhosts/{vhost}", {"description": pick(("", "text")), "tags": pick(("", "a,b"))})),
        (0.3, Step("DELETE", f"/vhosts/{vhost}")),
        (1, Step("PUT", limit, {"value": pick((50, 100, "a"))})),
        (2, Step("PUT", f"/users/{user}", {"password": "p", "tags": pick(("", "management", "administrator,x"))})),
        (3, Step("PUT", permissions, {each: pick(_EXPRESSIONS) for each in ALL})),
        (6, Step("PUT", queue, {"durable": not flag(), "auto_delete": flag(), "arguments": pick(_QUEUE_ARGUMENTS)})),
        (4, Step("PUT", exchange, {"type": kind, "durable": is_durable})),
        (6, Step("POST", ends, {"routing_key": pick(_KEYS), "arguments": pick(_TABLES)})),
        (4, Step("PUT", policy, rule | {"apply-to": pick(("all", "queues", "classic_queues"))})),
        (9, Step("POST", f"{target}/publish", message | {"payload_encoding": pick(("string", "base64"))})),
        (5, Step("POST", f"{queue}/get", {"count": pick((1, 5)), "ackmode": ackmode, "encoding": "auto"})),
        (1, Step("DELETE", f"{ends}/{pick(('~', 'q1', 'a.%2523'))}")),
        (1, Step("DELETE", pick((queue, f"{queue}?if-empty=true", f"{queue}/contents")))),
        (1, Step("DELETE", pick((exchange, f"{exchange}?if-unused=true")))),
        (2, Step("DELETE", pick((policy, limit, permissions, f"/users/{user}")))),
        (5, Step("GET", pick((policy, permissions, ends, f"/users/{user}", f"/vhost-limits/{vhost}")))),
    )
    return rng.choices([step for _, step in weighted], [weight for weight, _ in weighted])[0]


def _list_steps(seed: int) -> Iterator[Step]:
    rng = random.Random(seed)
    yield Step("PUT", f"/vhosts/{_VHOSTS[0]}")
    yield from (_draw(rng) for _ in range(STEPS))
    for vhost in (quote(each, safe="") for each in dict.fromkeys(_VHOSTS)):
        yield from (Step("PUT", f"/vhosts/{vhost}"), Step("GET", f"/definitions/{vhost}"))


def _normalise(step: Step, reply: Reply) -> tuple[int, Any]:
    """Keep what both brokers must agree on."""
    if step.method == "GET" and step.path.startswith("/bindings") and reply.status == 404:
        return 200, None  # RabbitMQ lists no bindings between two ends in a virtual host that does not exist.
    data = None if reply.status >= 400 else reply.data
    if data is not None and step.path.startswith("/definitions"):
        data["parameters"] = [each for each in data["parameters"] if each["value"]]  # RabbitMQ keeps empty limits.
        data = {name: _in_order(data[name]) for name in _SECTIONS}
    elif data is not None and step.path.startswith("/users"):
        data = data["name"], data["tags"]
    elif data is not None and step.path.startswith("/bindings"):
        data = _in_order(data)
    elif data is not None and step.path.endswith("/get"):
        data = [each | {"properties": each["properties"] or {}} for each in data]
    return reply.status, data


def _in_order(items: Any) -> Any:
    return (
        sorted(json.dumps(each, sort_keys=True) for each in items)
        if isinstance(items, list) and items
        else items or None
    )


def compare(seed: int, ours: Broker, theirs: Broker) -> None:
    """Raise AssertionError at the first difference."""
    try:
        for number, step in enumerate(_list_steps(seed)):
            own, reference = (ask(broker, step.path, step.method, body=step.body) for broker in (ours, theirs))
            assert _normalise(step, own) == _normalise(step, reference), f"{number}: {step}: {own}, not {reference}"
    finally:
        for path in (
            *(f"/vhosts/{quote(each, safe='')}" for each in set(_VHOSTS)),
            *(f"/users/{each}" for each in _USERS),
        ):
            for broker in (ours, theirs):
                ask(broker, path, "DELETE")
