"""The queues, messages and consumers that every check of the management API finds, and requests to that API."""

import base64
import contextlib
import http.client
import json
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import pika

from tests.interop.amqp_suites.brokers import GUEST, Broker

SETTLE_S = 20.0  # RabbitMQ updates its figures every few seconds.
ALL = {"configure": ".*", "write": ".*", "read": ".*"}
_JSON = {"content-type": "application/json"}
ODD_NAME = "a/b c+ü%2F"
QUEUES: dict[str, dict[str, Any]] = {
    "orders": {"x-queue-type": "quorum", "x-delivery-limit": -1},
    "orders.retry": {"x-queue-type": "quorum", "x-delivery-limit": 3, "x-dead-letter-exchange": "events"},
    "celery": {},
    "Mail": {"x-max-length": 100, "x-overflow": "reject-publish", "x-message-ttl": 600_000},
    ODD_NAME: {},
}


class Reply(NamedTuple):
    status: int
    data: Any


def ask(
    broker: Broker, path: str, method: str = "GET", login: str | None = f"{GUEST}:{GUEST}", body: Any = None
) -> Reply:
    """Send a request to a path below /api."""
    headers = {} if login is None else {"authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", broker.management_port, timeout=60)) as connection:
        connection.request(method, f"/api{path}", None if body is None else json.dumps(body), headers | _JSON)
        response = connection.getresponse()
        content = response.read()
        return Reply(response.status, json.loads(content) if content else None)


def change(broker: Broker, method: str, path: str, body: Any = None) -> None:
    """Send a request that must succeed."""
    reply = ask(broker, path, method, body=body)
    assert reply.status in (201, 204), f"{method} {path}: {reply}"


def eventually(check: Callable[[], None], within_s: float = SETTLE_S) -> None:
    """Repeat a check until it passes, or raise its last failure."""
    ends_s = time.monotonic() + within_s
    while True:
        try:
            return check()
        except AssertionError, ConnectionError:
            if time.monotonic() > ends_s:
                raise
        time.sleep(0.5)


@contextlib.contextmanager
def staged(broker: Broker) -> Iterator[None]:
    """Leave `orders` with 5 ready and 2 unacked messages, `celery` with 3 ready ones, and `Mail` with an idle consumer.

    On Sybline, the connection is at another member than the one whose management API is asked.
    """
    parameters = pika.URLParameters(broker.urls[-1] + "?heartbeat=0")
    parameters.client_properties = {"connection_name": "scene"}
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.exchange_declare("events", "topic", durable=True, arguments={"alternate-exchange": "unrouted"})
        channel.exchange_declare("unrouted", "fanout", internal=True, auto_delete=True)
        for name, arguments in QUEUES.items():
            channel.queue_declare(name, durable=True, arguments=arguments)
        channel.queue_declare("scratch", exclusive=True, auto_delete=True)
        for key in ("orders.#", "", "a b/c~ü*"):
            channel.queue_bind("orders", "events", key)
        channel.queue_bind("Mail", "amq.direct", "mail")
        channel.exchange_bind("unrouted", "events", "lost.*")
        for _ in range(8):
            channel.basic_publish("events", "orders.created", b"body")
        for _ in range(3):
            channel.basic_publish("", "celery", b"body")
        channel.basic_qos(prefetch_count=2)
        delivery = next(channel.consume("orders", inactivity_timeout=SETTLE_S))[0]
        assert delivery is not None
        channel.basic_ack(delivery.delivery_tag)
        channel.basic_consume("Mail", lambda *_: None)
        eventually(lambda: _check_settled(broker))
        yield


def _check_settled(broker: Broker) -> None:
    queues = {each["name"]: each for each in ask(broker, "/queues").data}
    assert all("messages" in each for each in queues.values())
    assert (queues["orders"]["messages"], queues["celery"]["messages"], queues["Mail"]["consumers"]) == (7, 3, 1)
    assert queues["orders"]["messages_ready"] == 5
    assert any(each.get("consumer_count") == 2 for each in ask(broker, "/channels").data)
    assert "publish_details" in queues["orders"].get("message_stats", {})
