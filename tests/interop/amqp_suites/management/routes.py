"""Sends the same requests to Sybline and RabbitMQ.

The statuses must be equal. Sybline may leave fields out, but each one that it has must have RabbitMQ's value, or only
its type if the value depends on the broker.
"""

from collections.abc import Iterator
from operator import itemgetter
from typing import Any
from urllib.parse import quote

from tests.interop.amqp_suites.brokers import Broker
from tests.interop.amqp_suites.management.scene import ODD_NAME, ask

PATHS = (
    *("/overview", "/cluster-name", "/whoami", "/feature-flags", "/vhosts", "/vhosts/%2F", "/nodes", "/connections"),
    *(
        "/vhosts/%2F/connections",
        "/consumers",
        "/vhost-limits",
        "/users/guest",
        "/aliveness-test/%2F",
        "/policies",
        "/operator-policies/%2F",
    ),
    *(f"/health/checks/{name}" for name in ("alarms", "local-alarms", "virtual-hosts", "is-in-service")),
    *(f"/health/checks/{name}" for name in ("ready-to-serve-clients", "node-is-quorum-critical")),
    *("/healthchecks/node", "/parameters", "/parameters/shovel/%2F", "/channels"),
    *("/queues", "/queues/", "/queues/%2f", "/queues/detailed", "/queues/%2F/orders", "/queues/%2F/orders.retry"),
    *("/queues/%2F/Mail", "/queues/%2F/scratch", f"/queues/%2F/{quote(ODD_NAME, safe='')}"),
    *("/queues/%2F/orders/bindings", "/queues/%2F?columns=name,arguments.x-max-length"),
    *(
        f"/queues/%2F?{query}"
        for query in (
            "columns=name,messages",
            "sort=name&sort_reverse=true&columns=name",
            "sort=messages&sort_reverse=true&page=1&page_size=2",
            "sort_reverse=true&columns=name",
            "page=1",
            "page=2&page_size=4",
            "page=3&page_size=4",
            "page=1&name=ORD",
            "page=1&name=none",
            "page=2&name=none",
            "page=1&name=%5Eord.*y%24&use_regex=true",
            "page=1&name=MAIL%7Ccel&use_regex=true&pagination=false",
            "page=1&name=(&use_regex=true",
            "name=orders",
            "page_size=2",
            "page=0",
            "page=x",
            "page=1&page_size=0",
            "page=1&page_size=501",
            "disable_stats=true&enable_queue_totals=true&columns=name,messages",
        )
    ),
    *("/exchanges", "/exchanges/%2F?page=1&name=ev&columns=name", "/exchanges/%2F/events", "/exchanges/%2F/unrouted"),
    *("/exchanges/%2F/amq.default", "/exchanges/%2F/amq.topic", "/exchanges/%2F/amq.default/bindings/source"),
    *("/exchanges/%2F/events/bindings/source", "/exchanges/%2F/unrouted/bindings/destination"),
    *("/exchanges/%2F/none/bindings/source", "/bindings", "/bindings/%2F", "/bindings/%2F/e/events/q/orders"),
    *("/bindings/%2F/e/events/e/unrouted", "/bindings/%2F/e/none/q/orders", "/bindings/%2F/e/events/q/orders/~"),
    *("/bindings/%2F/e/events/q/orders/orders.%2523", "/bindings/%2F/e/events/q/orders/orders.%23"),
    *("/bindings/%2F/e/events/q/orders/none", "/queues/%2F/none", "/queues/none", "/queues/none/orders"),
    *("/exchanges/%2F/none", "/exchanges/none", "/bindings/none", "/vhosts/none", "/nodes/none", "/users/none"),
    *("/connections/none", "/aliveness-test/none", "/policies/none", "/policies/%2F/none", "/none", "/queues/%2F/%ff"),
)
# By name: the method, the path and the login.
REQUESTS: dict[str, tuple[str, str, str | None]] = {
    **{f"GET {path}": ("GET", path, "guest:guest") for path in PATHS},
    "HEAD /overview": ("HEAD", "/overview", "guest:guest"),
    "POST /overview": ("POST", "/overview", "guest:guest"),
    "no login": ("GET", "/overview", None),
    "wrong password": ("GET", "/overview", "guest:wrong"),
    "unknown user": ("GET", "/overview", "nobody:guest"),
}
# The values of these fields, and all within them, depend on the broker or the moment.
_OWN_VALUES = frozenset(
    {
        *("connection_name", "connected_at", "consumer_tag", "consumer_timeout", "desc", "doc_url", "password_hash"),
        *("product_name", "product_version", "rabbitmq_version", "management_version", "cluster_name", "node"),
        *("listeners", "rate", "peer_port", "os_pid", "uptime", "mem_used", "mem_limit", "disk_free"),
        *("disk_free_limit", "fd_used", "fd_total", "exchanges", "message_bytes", "reason", "description"),
    }
)
# RabbitMQ has these only in some responses, for some types of queue, or after it has counted something.
_ADDED = frozenset({"message_stats", "messages_delayed", "messages_dlx", "delivery_limit", "global_prefetch_count"})
_OWN_NAMES = ("/nodes", "/cluster-name", "/connections", "/vhosts/%2F/connections", "/channels")
# This exchange is only here, and these types need plugins there.
_OWN_ITEMS = ("sybline", "x-consistent-hash", "x-delayed-message")
_ITEMS_OF_RABBITMQ = ("amq.rabbitmq.log", "amq.rabbitmq.trace")
_SUBSETS = ("/feature-flags", "exchange_types")


def compare(name: str, ours: Broker, theirs: Broker) -> None:
    """Raise AssertionError with the differences of one request."""
    method, path, login = REQUESTS[name]
    own, reference = (ask(broker, path, method, login) for broker in (ours, theirs))
    assert own.status == reference.status, f"{own}, but RabbitMQ has {reference}"
    if own.status >= 400:
        assert own.data.keys() - {"cause"} == {"error", "reason"}
        assert reference.data is None or own.data["error"] == reference.data["error"], f"{own}, not {reference}"
    else:
        differences = list(_differ(own.data, reference.data, (path,)))
        assert not differences, "\n  ".join(differences)


def _differ(own: Any, reference: Any, where: tuple[str, ...]) -> Iterator[str]:
    is_own = not _OWN_VALUES.isdisjoint(where) or (where[0] in _OWN_NAMES and where[-1] == "name")
    is_own |= where[0].startswith("/exchanges") and where[-1] == "total_count"
    is_own |= where[-2:] == ("channel_details", "name")
    if where[-1] == "cluster_state":  # Its keys are the names of nodes.
        own, reference = set(own.values()), set(reference.values())
    if isinstance(own, dict) and isinstance(reference, dict):
        if where[-1] == "arguments" and reference.get("x-queue-type") == "classic":  # RabbitMQ adds its default.
            own = {"x-queue-type": "classic"} | own
        is_whole = "arguments" in where or ("columns=" in where[0] and len(where) == 2)
        if is_whole and own.keys() != reference.keys():
            yield f"{'.'.join(where[1:])}: {own}, not {reference}"
        if (added := own.keys() - reference.keys() - _ADDED) and "message_stats" not in where:
            yield f"{'.'.join(where[1:])}: RabbitMQ has no {sorted(added)}"
        for key in own.keys() & reference.keys():
            yield from _differ(own[key], reference[key], (*where, key))
    elif isinstance(own, list) and isinstance(reference, list):
        yield from _differ_lists(own, reference, where, is_own=is_own)
    elif _kind(own) is not _kind(reference) or not (is_own or own == reference):
        yield f"{'.'.join(where[1:])}: {own!r}, not {reference!r}"


def _differ_lists(own: list[Any], reference: list[Any], where: tuple[str, ...], *, is_own: bool) -> Iterator[str]:
    own = [each for each in own if _name(each) not in _OWN_ITEMS]
    if is_own or where == ("/nodes",):
        pairs = [(each, reference[0]) for each in own]
    elif where[-1] in _SUBSETS:
        pairs = [(each, next((other for other in reference if other["name"] == each["name"]), None)) for each in own]
    else:
        reference = [each for each in reference if _name(each) not in _ITEMS_OF_RABBITMQ]
        if len(own) != len(reference):
            yield f"{'.'.join(where[1:])}: {[*map(_name, own)]}, not {[*map(_name, reference)]}"
            return
        if "bindings" in where[0]:  # RabbitMQ's order is not defined.
            own, reference = (sorted(each, key=itemgetter("source", "routing_key")) for each in (own, reference))
        if where[0] == "/consumers":
            reference = sorted(reference, key=lambda each: each["queue"]["name"])
        pairs = list(zip(own, reference, strict=True))
    for each, other in pairs:
        yield from _differ(each, other, (*where, str(_name(each))))


def _name(item: Any) -> Any:
    return item.get("name", item.get("routing_key")) if isinstance(item, dict) else item


def _kind(value: Any) -> type:
    return float if type(value) is int else type(value)
