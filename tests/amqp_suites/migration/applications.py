"""Three applications in three virtual hosts, whose producers and consumers switch brokers while they run."""

import time
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

import pika
from pika.adapters.blocking_connection import BlockingChannel

PASSWORD: Final = "kept from RabbitMQ"
_PUBLISH_PAUSE_S: Final = 0.01
_SLOW_CONSUMER_S: Final = 0.2  # for each message, so that the backlog grows
_PREFETCH: Final = 20
_IDLE_S: Final = 0.1


@dataclass(frozen=True)
class Application:
    """What a program declares at every connection, and how it publishes."""

    user: str
    vhost: str
    exchange: str
    exchange_type: str
    queues: dict[str, dict[str, Any]]  # with their arguments
    binding_key: str
    binding_arguments: dict[str, Any] = field(default_factory=dict)

    def connect(self, address: str) -> pika.BlockingConnection:
        url = f"amqp://{self.user}:{quote(PASSWORD)}@{address}/{quote(self.vhost, safe='')}?heartbeat=0"
        return pika.BlockingConnection(pika.URLParameters(url))

    def declare(self, connection: pika.BlockingConnection) -> BlockingChannel:
        channel = connection.channel()
        channel.exchange_declare(self.exchange, self.exchange_type, durable=True)
        for name, arguments in self.queues.items():
            channel.queue_declare(name, durable=True, arguments=arguments)
            channel.queue_bind(name, self.exchange, self.binding_key, self.binding_arguments)
        return channel


APPLICATIONS: Final = (
    # A policy lowers the TTL, and the declaration must match all the same.
    Application(
        "shop", "/", "events", "topic", {"orders": {"x-queue-type": "quorum", "x-message-ttl": 7_200_000}}, "n.#"
    ),
    Application(
        "billing",
        "billing",
        "documents",
        "headers",
        {"invoices": {"x-max-priority": 5}},
        "",
        {"x-match": "all", "kind": "test"},
    ),
    Application("shop", "eu/west", "shards", "x-consistent-hash", {"shard.1": {}, "shard 2": {}}, "1"),
)


class Load:
    """One producer and one consumer of an application. They reconnect when their address changes."""

    def __init__(self, application: Application, address: str) -> None:
        self.application = application
        self.producer_address = self.consumer_address = address
        self.is_slow = True
        self.confirmed: dict[int, str] = {}  # the address that confirmed each number
        self.received: list[tuple[int, str]] = []  # the number, and the address that delivered it
        self.connected: dict[str, str] = {}  # the address of "producer" and "consumer"
        self._is_producing = self._is_consuming = True
        self._threads = ThreadPoolExecutor(2)
        self._running: list[Future[None]] = []

    def publish_backlog(self, count: int) -> None:
        """Publish in one transaction, because pika waits for each confirm."""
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

    def _produce(self) -> None:
        while self._is_producing:
            address = self.producer_address
            with self.application.connect(address) as connection:
                channel = self.application.declare(connection)
                channel.confirm_delivery()
                self.connected["producer"] = address
                while self._is_producing and address == self.producer_address:
                    self._publish(channel, len(self.confirmed))
                    self.confirmed[len(self.confirmed)] = address
                    time.sleep(_PUBLISH_PAUSE_S)

    def _publish(self, channel: BlockingChannel, number: int) -> None:
        properties = pika.BasicProperties(delivery_mode=2, message_id=str(number), headers={"kind": "test"})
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
            self.received.append((number, address))
            channel.basic_ack(delivery.delivery_tag)
            time.sleep(_SLOW_CONSUMER_S * self.is_slow)

        with self.application.connect(address) as connection:
            channel = self.application.declare(connection)
            channel.basic_qos(prefetch_count=_PREFETCH)
            for queue in self.application.queues:
                channel.basic_consume(queue, receive)
            self.connected["consumer"] = address
            while stays():
                connection.process_data_events(_IDLE_S)

    def _body(self, number: int) -> bytes:
        """A message in the wrong virtual host has the wrong body."""
        return f"{self.application.vhost} {number} ".encode().ljust(256, b".")
