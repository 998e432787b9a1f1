"""Applications in three virtual hosts, whose producers and consumers switch brokers while they run."""

import os
import time
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

import pika
from pika.adapters.blocking_connection import BlockingChannel

PASSWORD: Final = "kept from RabbitMQ"
PAUSE_S: Final = int(os.environ.get("PAUSE") or 60)  # of the administrator, between steps
_TTL_MS: Final = max(PAUSE_S // 3, 10) * 1000
_PUBLISH_PAUSE_S: Final = 0.1
_SLOW_CONSUMER_S: Final = 0.4  # for each message, so that a backlog grows
_PREFETCH: Final = 20
_QUORUM: Final = {"x-queue-type": "quorum"}
_IDLE_S: Final = 0.1


@dataclass(frozen=True)
class Application:
    """What a program declares at every connection, and how it publishes."""

    user: str
    vhost: str
    exchange: str
    exchange_type: str
    queues: dict[str, dict[str, Any]]  # with their arguments
    binding_key: str = "n.#"
    binding_arguments: dict[str, Any] = field(default_factory=dict)
    backlog: int = 0  # With one, the consumer is slow until it switches. Otherwise it keeps up, and never declares.
    retry_ms: int = 0  # The consumer rejects each message once, which then waits this long in a retry queue.
    large_bytes: int = 0  # The size of every 500th message.
    risks: tuple[str, ...] = ()

    def connect(self, address: str) -> pika.BlockingConnection:
        url = f"amqp://{self.user}:{quote(PASSWORD)}@{address}/{quote(self.vhost, safe='')}?heartbeat=0"
        return pika.BlockingConnection(pika.URLParameters(url))

    def declare(self, connection: pika.BlockingConnection) -> BlockingChannel:
        channel = connection.channel()
        channel.exchange_declare(self.exchange, self.exchange_type, durable=True)
        for name, arguments in self.queues.items():
            channel.queue_declare(name, durable=True, arguments=arguments)
            channel.queue_bind(name, self.exchange, self.binding_key, self.binding_arguments)
        if self.retry_ms:
            name = f"{self.exchange}.wait"
            channel.exchange_declare(name, "topic", durable=True)
            waiting = {"x-message-ttl": self.retry_ms, "x-dead-letter-exchange": self.exchange}
            channel.queue_declare(name, durable=True, arguments=waiting)
            channel.queue_bind(name, name, self.binding_key)
        return channel


def _at_risk(name: str, arguments: dict[str, Any], *risks: str, **more: Any) -> Application:
    return Application("shop", "/", name, "topic", {name: arguments}, risks=risks, **more)


APPLICATIONS: Final = (
    # A policy lowers the TTL, and the declaration must match all the same.
    Application(
        "shop",
        "/",
        "events",
        "topic",
        {"orders": {"x-queue-type": "quorum", "x-message-ttl": 7_200_000}},
        backlog=2_000,
        risks=("ttl", "dead-letters", "delivery-limit"),
    ),
    Application(
        "billing",
        "billing",
        "documents",
        "headers",
        {"invoices": {"x-max-priority": 5}},
        "",
        {"x-match": "all", "kind": "test"},
        backlog=2_000,
        risks=("length-limit",),
    ),
    Application(
        "shop",
        "eu/west",
        "shards",
        "x-consistent-hash",
        {"shard.1": {}, "shard 2": {}},
        "1",
        backlog=2_000,
        risks=("delivery-limit",),
    ),
    _at_risk("expiring", {"x-expires": 2 * _TTL_MS}, "expiry"),
    _at_risk("short-lived", {"x-message-ttl": _TTL_MS}, "ttl"),
    _at_risk("capped", {"x-max-length": 100}, "length-limit"),
    _at_risk("capped-bytes", {"x-max-length-bytes": 25_600}, "length-limit"),
    _at_risk(
        "rejecting", {**_QUORUM, "x-max-length": 100, "x-overflow": "reject-publish"}, "length-limit", "delivery-limit"
    ),
    _at_risk("retried", {"x-dead-letter-exchange": "retried.wait"}, "dead-letters", retry_ms=_TTL_MS),
    # These still wait when the last step moves them.
    _at_risk("retried-late", {"x-dead-letter-exchange": "retried-late.wait"}, "dead-letters", retry_ms=PAUSE_S * 2_500),
    _at_risk(
        "large",
        {**_QUORUM, "x-delivery-limit": 2},
        "delivery-limit",
        "large-messages",
        backlog=2_000,
        large_bytes=3_000_000,
    ),
)


class Load:
    """One producer and one consumer of an application. They reconnect when their address changes."""

    def __init__(self, application: Application, address: str) -> None:
        self.application = application
        self.producer_address = self.consumer_address = address
        self._rabbitmq = address
        self.is_slow = True
        self.confirmed: dict[int, str] = {}  # the address that confirmed each number
        self.received: list[tuple[int, str]] = []  # the number, and the address that delivered it
        self.connected: dict[str, str] = {}  # the address of "producer" and "consumer"
        self._is_producing = self._is_consuming = True
        self._threads = ThreadPoolExecutor(2)
        self._running: list[Future[None]] = []

    def publish_backlog(self) -> None:
        """Publish in one transaction, because pika waits for each confirm."""
        count = self.application.backlog
        with self.application.connect(self.producer_address) as connection:
            channel = self.application.declare(connection)
            channel.tx_select()
            for number in range(count):
                self._publish(channel, number)
            channel.tx_commit()
        self.confirmed = dict.fromkeys(range(count), self.producer_address)

    def start(self) -> None:
        self._running = [self._threads.submit(self._produce), self._threads.submit(self._consume)]

    def check(self) -> None:
        """Raise the error that has ended the producer or the consumer."""
        for each in filter(Future.done, self._running):
            each.result()

    def stop_producer(self, timeout_s: float) -> None:
        self._is_producing = False
        self._running[0].result(timeout_s)

    def stop(self) -> None:
        self._is_producing = self._is_consuming = False
        self._threads.shutdown(wait=False)

    def join(self, timeout_s: float) -> None:
        for each in self._running:
            each.result(timeout_s)

    def count_routes(self) -> Counter[tuple[str, str]]:
        """Return how many messages went from each confirming address to each delivering one."""
        return Counter((self.confirmed.get(number, ""), address) for number, address in self.received[:])

    def count_missing(self) -> int:
        return len({*self.confirmed} - {number for number, _ in self.received[:]})

    def _open_channel(self, connection: pika.BlockingConnection) -> BlockingChannel:
        return self.application.declare(connection) if self.application.backlog else connection.channel()

    def _produce(self) -> None:
        while self._is_producing:
            address = self.producer_address
            with self.application.connect(address) as connection:
                channel = self._open_channel(connection)
                channel.confirm_delivery()
                self.connected["producer"] = address
                while self._is_producing and address == self.producer_address:
                    self._publish(channel, len(self.confirmed))
                    self.confirmed[len(self.confirmed)] = address
                    time.sleep(_PUBLISH_PAUSE_S)

    def _publish(self, channel: BlockingChannel, number: int) -> None:
        properties = pika.BasicProperties(
            delivery_mode=2, message_id=str(number), user_id=self.application.user, headers={"kind": "test"}
        )
        channel.basic_publish(self.application.exchange, f"n.{number}", self._body(number), properties, mandatory=True)

    def _consume(self) -> None:
        while self._is_consuming:
            self._consume_at(self.consumer_address)

    def _consume_at(self, address: str) -> None:
        def stays() -> bool:
            return self._is_consuming and address == self.consumer_address

        def receive(channel: BlockingChannel, delivery: Any, properties: pika.BasicProperties, body: bytes) -> None:
            if not stays():  # pika dispatches for as long as acks bring more messages. Closing requeues this one.
                return
            number = int(properties.message_id)
            assert (body, properties.headers["kind"]) == (self._body(number), "test"), (properties, body)
            assert (delivery.routing_key, properties.user_id) == (f"n.{number}", self.application.user), delivery
            assert delivery.exchange == self.application.exchange or address == self._rabbitmq, delivery
            if self.application.retry_ms and "x-death" not in properties.headers:
                channel.basic_reject(delivery.delivery_tag, requeue=False)
                return
            self.received.append((number, address))
            channel.basic_ack(delivery.delivery_tag)
            time.sleep(_SLOW_CONSUMER_S if self.is_slow and self.application.backlog else 0)

        with self.application.connect(address) as connection:
            channel = self._open_channel(connection)
            channel.basic_qos(prefetch_count=_PREFETCH)
            for queue in self.application.queues:
                channel.basic_consume(queue, receive)
            self.connected["consumer"] = address
            while stays():
                connection.process_data_events(_IDLE_S)

    def _body(self, number: int) -> bytes:
        """A message in the wrong virtual host has the wrong body."""
        size = 256 if number % 500 else max(256, self.application.large_bytes)
        return f"{self.application.vhost} {number} ".encode().ljust(size, b".")
