"""Observes over AMQP what queues do with messages: confirms, expiry, drops, redeliveries, dead letters and siblings."""

import time
from contextlib import suppress
from dataclasses import dataclass, field

import pika
from pika.exceptions import NackError

from tests.interop.amqp_suites.management.scene import ask
from tests.interop.amqp_suites.queues.examples import BODY_BYTES, DEAD_LETTER_EXCHANGES, SHORT_TTL_MS

PUBLISHES = 6
_REQUEUES = 3


@dataclass
class Behaviour:
    """Messages are numbered from 1. Number 0 is published alone, to see whether it expires or is requeued."""

    deliveries: int = 0  # Of number 0, which is rejected at the end. It is 0 if the message has expired.
    confirmed: list = field(default_factory=list)
    kept: list = field(default_factory=list)
    sibling: list = field(default_factory=list)
    dead_letters: list = field(default_factory=list)  # Number, reason, exchange and routing key.


def http(site, method, kind, name="", body=None):
    """Return the content of a response that must be successful."""
    status, content = ask(site.broker, f"/{kind}/{site.vhost}/{name}".removesuffix("/"), method, body=body)
    assert status < 300, (method, kind, name, body, content)
    return content


class Probe:
    """The queues of some examples in one virtual host. All share a sibling, and a queue for dead letters."""

    def __init__(self, site, examples):
        self._site, self._examples = site, examples
        self._connection = pika.BlockingConnection(pika.URLParameters(f"{site.url}?heartbeat=0"))
        self._channel = channel = self._connection.channel()
        self.seen = {}
        channel.confirm_delivery()
        for name in ("sibling", "dead"):
            channel.queue_declare(name, durable=True)
        for exchange in DEAD_LETTER_EXCHANGES:
            channel.queue_bind("dead", exchange, "#")
        for each in examples:
            channel.queue_declare(each.name, durable=True, arguments=each.arguments)  # As its program would.
            for name in (each.name, "sibling"):
                channel.queue_bind(name, "amq.direct", each.name)

    def close(self):
        self._connection.close()

    def set_policies(self, phase):
        self.seen = {each.name: Behaviour() for each in self._examples}
        for each in self._examples:
            kinds = ("policies", "operator-policies")
            for kind, policy, before in zip(kinds, each.policies[phase], each.policies[phase - 1], strict=True):
                if policy or before:
                    http(self._site, "PUT" if policy else "DELETE", kind, each.name, policy)

    def publish_first(self):
        for name in self.seen:
            self._publish(name, 0)

    def requeue_first(self):
        for name, seen in self.seen.items():
            while seen.deliveries <= _REQUEUES and (delivery := self._channel.basic_get(name)[0]):
                seen.deliveries += 1
                self._channel.basic_reject(delivery.delivery_tag, requeue=seen.deliveries <= _REQUEUES)

    def overfill(self):
        for name, seen in self.seen.items():
            for number in range(1, PUBLISHES + 1) if seen.deliveries else ():
                with suppress(NackError):
                    self._publish(name, number)
                    seen.confirmed.append(number)
            seen.kept = [number for _, number, _, _ in self._drain(name)]

    def collect(self):
        for name, number, _, _ in self._drain("sibling"):
            self.seen[name].sibling.append(number)
        for name, number, delivery, headers in self._drain("dead"):
            letter = number, headers["x-first-death-reason"], delivery.exchange, delivery.routing_key
            self.seen[name].dead_letters.append(letter)

    def _publish(self, name, number):
        self._channel.basic_publish("amq.direct", name, f"{name} {number}".ljust(BODY_BYTES).encode())

    def _drain(self, queue):
        while (message := self._channel.basic_get(queue, auto_ack=True))[0]:
            name, number = message[2].decode().split()
            yield name, int(number), message[0], message[1].headers


def observe(probes, phase, pause_s):
    """Fill `seen` of each probe. RabbitMQ applies policies and dead-letters asynchronously, without a signal."""
    for probe in probes:
        probe.set_policies(phase)
    for step in (Probe.publish_first, Probe.requeue_first, Probe.overfill, Probe.collect):
        time.sleep(pause_s + (3 * SHORT_TTL_MS / 1000 if step is Probe.requeue_first else 0))
        for probe in probes:
            step(probe)
