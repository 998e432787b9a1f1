"""The operations that a random user tries. Each has the same effect on both brokers, which `restore` undoes."""

import random
from typing import Any, NamedTuple
from urllib.parse import quote

import pika
from pika.adapters.blocking_connection import BlockingChannel

VHOSTS = ("/", "shop")
USERS = ("ann", "shop.app")
QUEUES = ("shop.pay", "orders", "events", "a.dlq")
EXCHANGES = {"shop.events": "topic", "events": "topic", "billing": "direct"}
NEW_NAMES = ("shop.new", "ab", "zürich.1")
KEYS = ("shop.paid", "ann.1", "shop.app.1", "payroll.#", "#", "")
BOUND = ("shop.pay", "events", "payroll.#")  # This binding always exists.
POLICY = {"pattern": "^unused$", "definition": {"max-length": 5}}
NOTHING = {"configure": "", "write": "", "read": ""}
DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"
READS = (
    *("/overview", "/whoami", "/vhosts", "/queues", "/exchanges", "/bindings", "/policies", "/operator-policies"),
    *("/connections", "/channels", "/consumers", "/nodes", "/users", "/permissions", "/topic-permissions"),
    *("/definitions", "/vhost-limits", "/user-limits", "/parameters", "/feature-flags", "/cluster-name"),
    *("/health/checks/alarms", "/users/other", "/vhosts/{vhost}/connections", "/vhosts/{vhost}/channels"),
    *("/queues/{vhost}", "/exchanges/{vhost}", "/bindings/{vhost}", "/policies/{vhost}", "/definitions/{vhost}"),
    *("/vhosts/{vhost}", "/vhost-limits/{vhost}", "/operator-policies/{vhost}", "/aliveness-test/{vhost}"),
    *(
        "/queues/{vhost}/orders",
        "/exchanges/{vhost}/events",
        "/policies/{vhost}/kept",
        "/operator-policies/{vhost}/kept",
    ),
)


class Method(NamedTuple):
    """A method of a channel of pika."""

    name: str
    arguments: tuple[Any, ...]


class Request(NamedTuple):
    """A request to the management API."""

    method: str
    path: str
    body: Any = None


def random_method(rng: random.Random, user: str) -> Method:
    queue, key = rng.choice(QUEUES), rng.choice(KEYS)
    exchange, other = rng.sample(list(EXCHANGES), 2)
    new, source = rng.choice(NEW_NAMES), rng.choice((exchange, exchange, "amq.topic"))
    target = rng.choice((other, "", "missing"))
    dead_letters = {"x-dead-letter-exchange": target, **rng.choice(({}, {"x-dead-letter-routing-key": queue}))}
    sender = pika.BasicProperties(user_id=rng.choice((user, "other")))
    name, *arguments = rng.choice(
        (
            ("queue_declare", rng.choice((queue, new)), rng.random() < 0.3, True),
            ("queue_declare", rng.choice(("", "sybline.reply.1")), False, False, True),
            ("queue_declare", new, False, True, False, False, dead_letters),
            ("exchange_declare", rng.choice((exchange, new)), EXCHANGES[exchange], rng.random() < 0.3, True),
            ("exchange_declare", new, EXCHANGES[exchange], False, True, False, False, {"alternate-exchange": other}),
            (rng.choice(("queue_delete", "queue_purge", "basic_get")), rng.choice((queue, queue, new))),
            ("exchange_delete", rng.choice((exchange, new))),
            ("queue_bind", *rng.choice((BOUND, (queue, source, key), (queue, source, key)))),
            ("queue_unbind", *rng.choice((BOUND, (queue, source, key)))),
            (rng.choice(("exchange_bind", "exchange_unbind")), other, source, key),
            ("basic_publish", source, key, b""),
            ("basic_publish", rng.choice((source, "missing")), key, b"", sender),
            ("basic_publish", "", rng.choice((queue, new, "amq.gen-1")), b""),
            ("basic_consume", rng.choice((queue, queue, DIRECT_REPLY_TO)), _drop_delivery, True),
        )
    )
    return Method(name, tuple(arguments))


def _drop_delivery(*_: object) -> None:
    pass


def random_request(rng: random.Random, vhost: str) -> Request:
    here, queue, exchange = quote(vhost, safe=""), rng.choice(QUEUES), rng.choice(list(EXCHANGES))
    new, key = rng.choice(NEW_NAMES), rng.choice(KEYS)
    message = {"routing_key": key, "payload": "", "payload_encoding": "string", "properties": {}}
    getting = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    changes = (
        Request("PUT", f"/queues/{here}/{rng.choice((queue, quote(new)))}", {"durable": True}),
        Request(
            "PUT",
            f"/exchanges/{here}/{rng.choice((exchange, quote(new)))}",
            {"type": EXCHANGES[exchange], "durable": True},
        ),
        Request("DELETE", f"/queues/{here}/{queue}{rng.choice(('', '/contents'))}"),
        Request("DELETE", f"/exchanges/{here}/{exchange}"),
        Request("POST", f"/bindings/{here}/e/{exchange}/q/{queue}", {"routing_key": key}),
        Request("POST", f"/exchanges/{here}/{rng.choice((exchange, 'amq.default'))}/publish", message),
        Request("POST", f"/queues/{here}/{queue}/get", getting),
        Request("PUT", f"/{rng.choice(('policies', 'policies', 'operator-policies'))}/{here}/kept", POLICY),
        Request("PUT", f"/vhost-limits/{here}/max-queues", {"value": 1000}),
        Request("PUT", "/vhosts/shop", {}),
        Request("PUT", "/users/other", {"tags": rng.choice(("", "administrator"))}),
        Request("PUT", f"/permissions/{here}/other", NOTHING),
        Request(
            "POST",
            f"/definitions/{here}",
            {"queues": [{"name": new, "durable": True, "auto_delete": False, "arguments": {}}]},
        ),
    )
    return Request("GET", rng.choice(READS).format(vhost=here)) if rng.random() < 0.5 else rng.choice(changes)


def restore(channel: BlockingChannel, operation: Method | Request | None = None) -> None:
    """Create the queues and exchanges, or undo what an operation may have done to them."""
    text = str(operation)
    if operation is None or "delete" in text.lower() or "unbind" in text:
        for queue in QUEUES:
            channel.queue_declare(queue, durable=True)
        for exchange, kind in EXCHANGES.items():
            channel.exchange_declare(exchange, kind, durable=True)
        channel.queue_bind(*BOUND)
    for name in (name for name in NEW_NAMES if f"'{name}'" in text or f"/{quote(name)}'" in text):
        channel.queue_delete(name)
        channel.exchange_delete(name)
