"""The six patterns that RabbitMQ's tutorials teach, with pika. The argument names one.

No connection is reopened, so a closed connection or a nack ends the program with an error.
"""

import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterable
from functools import partial

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic, BasicProperties

from tests.interop.amqp_suites.programs import events

QUORUM = {"x-queue-type": "quorum"}
Routes = dict[str, str]  # for each routing key, the subscribers that must get its messages


def open_channel() -> BlockingChannel:
    channel = pika.BlockingConnection(pika.URLParameters(events.url())).channel()
    channel.confirm_delivery()
    return channel


def consume_in_thread(channel: BlockingChannel) -> None:
    """Hand a channel over to a thread of its own, because a connection of pika is not thread-safe."""

    def consume() -> None:
        try:
            channel.start_consuming()
            print("the broker cancelled a consumer", flush=True)
        except Exception:  # A failure in this thread must end the whole program.
            traceback.print_exc()
        os._exit(1)

    threading.Thread(target=consume, daemon=True).start()


def publish(channel: BlockingChannel, exchange: str, key: str, number: int, ids: Iterable[object]) -> None:
    for each in ids:
        events.record("sent", each)
    channel.basic_publish(exchange, key, str(number).encode(), BasicProperties(delivery_mode=2))
    for each in ids:
        events.record("confirmed", each)


def declare_queue(channel: BlockingChannel) -> str:
    channel.queue_declare(events.run_name(), durable=True, arguments=QUORUM)
    return events.run_name()


def fill_queue() -> None:
    channel = open_channel()
    queue = declare_queue(channel)
    for number in events.numbers():
        publish(channel, "", queue, number, [number])


def hello() -> None:
    """One queue, and one consumer that sends no acks."""
    channel = open_channel()
    channel.basic_consume(declare_queue(channel), lambda *delivery: events.consume(delivery[3].decode()), auto_ack=True)
    consume_in_thread(channel)
    fill_queue()


def work_queue() -> None:
    """Two workers share a queue, and each takes one task at a time."""
    busy: set[str] = set()

    def work(worker: str, channel: BlockingChannel, method: Basic.Deliver, _: BasicProperties, body: bytes) -> None:
        busy.add(worker)
        events.consume(body.decode())
        channel.basic_ack(method.delivery_tag)

    for worker in "ab":
        channel = open_channel()
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume(declare_queue(channel), partial(work, worker))
        consume_in_thread(channel)
    fill_queue()
    if len(busy) != 2:
        events.record("error", f"only these workers got tasks: {sorted(busy)}")


def through_exchange(kind: str, bindings: dict[str, list[str]], routes: Routes) -> None:
    """Give each subscriber an exclusive, server-named queue with its bindings, and publish to each route in turn."""
    exchange = events.run_name()

    def receive(subscriber: str, _: BlockingChannel, __: Basic.Deliver, ___: BasicProperties, body: bytes) -> None:
        events.consume(f"{subscriber}/{body.decode()}")

    for subscriber, keys in bindings.items():
        channel = open_channel()
        channel.exchange_declare(exchange, kind)
        queue = channel.queue_declare("", exclusive=True).method.queue
        for key in keys:
            channel.queue_bind(queue, exchange, key)
        channel.basic_consume(queue, partial(receive, subscriber), auto_ack=True)
        consume_in_thread(channel)
    channel = open_channel()
    for number in events.numbers():
        key = list(routes)[number % len(routes)]
        publish(channel, exchange, key, number, [f"{subscriber}/{number}" for subscriber in routes[key]])


def fanout() -> None:
    through_exchange("fanout", {"a": [""], "b": [""]}, {"": "ab", "ignored": "ab"})


def routing() -> None:
    bindings = {"a": ["paid"], "b": ["paid", "shipped"]}
    through_exchange("direct", bindings, {"paid": "ab", "shipped": "b", "viewed": ""})


def topics() -> None:
    bindings = {"a": ["*.paid.*"], "b": ["eu.#", "*.*.express"]}
    routes = {"eu.paid.express": "ab", "us.paid.ground": "a", "eu": "b", "us.paid": "", "us.lost.express": "b"}
    through_exchange("topic", bindings, routes)


def rpc() -> None:
    """A server squares numbers. A request counts as consumed when the client has the right reply."""

    def serve(channel: BlockingChannel, method: Basic.Deliver, request: BasicProperties, body: bytes) -> None:
        reply = BasicProperties(correlation_id=request.correlation_id)
        channel.basic_publish("", request.reply_to, str(int(body) ** 2).encode(), reply, mandatory=True)
        channel.basic_ack(method.delivery_tag)

    def receive(_: BlockingChannel, __: Basic.Deliver, reply: BasicProperties, body: bytes) -> None:
        if int(body) != int(reply.correlation_id) ** 2:
            events.record("error", f"request {reply.correlation_id} got the reply {body!r}")
        events.consume(reply.correlation_id)

    server, replies, client = open_channel(), open_channel(), open_channel()
    server.basic_qos(prefetch_count=1)
    server.basic_consume(declare_queue(server), serve)
    reply_queue = replies.queue_declare("", exclusive=True).method.queue
    replies.basic_consume(reply_queue, receive, auto_ack=True)
    consume_in_thread(server)
    consume_in_thread(replies)
    for number in events.numbers():
        events.record("sent", number)
        request = BasicProperties(reply_to=reply_queue, correlation_id=str(number))
        client.basic_publish("", events.run_name(), str(number).encode(), request, mandatory=True)
        events.record("confirmed", number)


PATTERNS: dict[str, Callable[[], None]] = {
    "hello": hello,
    "work-queue": work_queue,
    "fanout": fanout,
    "routing": routing,
    "topics": topics,
    "rpc": rpc,
}

if __name__ == "__main__":
    PATTERNS[sys.argv[1]]()
    events.finish()
