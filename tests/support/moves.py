"""What the tests of `sybline move` share: queues that are filled and read over AMQP, and the command as a process."""

import base64
import contextlib
import http.client
import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote, urlsplit

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.support.cluster import SYBLINE
from tests.support.waiting import HANG_S


@dataclass(frozen=True)
class Side:
    """One virtual host of a broker."""

    amqp_url: str
    management_port: int | None

    @property
    def api(self) -> str:
        return f"http://{urlsplit(self.amqp_url).netloc.rpartition(':')[0]}:{self.management_port}"

    @contextlib.contextmanager
    def channel(self) -> Iterator[BlockingChannel]:
        with pika.BlockingConnection(pika.URLParameters(f"{self.amqp_url}?heartbeat=0")) as connection:
            yield connection.channel()

    def fill(self, queue: str, bodies: Sequence[bytes] = (), **arguments: Any) -> None:
        """Declare a queue, with `max_length` for `x-max-length`, and publish to it with the key `key.QUEUE`."""
        with self.channel() as channel:
            table = {f"x-{name.replace('_', '-')}": value for name, value in arguments.items()}
            channel.queue_declare(queue, durable=True, arguments=table)
            channel.queue_bind(queue, "amq.direct", f"key.{queue}")
            channel.tx_select()
            for body in bodies:
                channel.basic_publish("amq.direct", f"key.{queue}", body)
            channel.tx_commit()

    def put(self, path: str, body: object) -> None:
        """Call the management API."""
        login = base64.b64encode(unquote(urlsplit(self.amqp_url).netloc.rpartition("@")[0]).encode()).decode()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.management_port, HANG_S)) as connection:
            connection.request(
                "PUT",
                f"/api/{path}",
                json.dumps(body),
                {"authorization": f"Basic {login}", "content-type": "application/json"},
            )
            assert connection.getresponse().status in (201, 204)

    def depth(self, queue: str) -> int:
        with self.channel() as channel:
            return int(channel.queue_declare(queue, passive=True).method.message_count)

    def drain(self, queue: str) -> list[tuple[Any, pika.BasicProperties, bytes]]:
        with self.channel() as channel:
            deliveries = channel.consume(queue, auto_ack=True, inactivity_timeout=HANG_S)
            return [next(deliveries) for _ in range(self.depth(queue))]

    def bodies(self, queue: str) -> list[bytes]:
        return [body for *_, body in self.drain(queue)]


def numbered(count: int) -> list[bytes]:
    """Return distinct bodies of 10 bytes."""
    return [b"%010d" % number for number in range(count)]


@contextlib.contextmanager
def moving(source: Side, target: Side, *arguments: str, stderr: int | None = None) -> Iterator[subprocess.Popen[str]]:
    """Run the command, and kill it at the end of the block."""
    command = [SYBLINE, "move", source.api, target.api, "--output", "json", *arguments]
    with subprocess.Popen(
        command, env={"PATH": os.environ["PATH"]}, stdout=subprocess.PIPE, stderr=stderr, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def move(source: Side, target: Side, *queues: str) -> dict[str, Any]:
    """Move some queues, and return the report of each."""
    with moving(source, target, *(f"--queue={each}" for each in queues)) as process:
        report = json.loads(process.communicate(timeout=HANG_S)[0])
    assert not report["errors"], report
    assert process.returncode == any(each["reasons"] for each in report["queues"]), report
    return {each["name"]: each for each in report["queues"]}
