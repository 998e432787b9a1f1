"""`make bench ONLY=neighbour`: how long one virtual host waits for a confirm while another one floods the broker.

Sybline and RabbitMQ each run as one node, with quorum queues. The flood sends as fast as the broker reads.
"""

import argparse
import base64
import contextlib
import http.client
import socket
import statistics
import tempfile
import threading
import time
import warnings
from collections.abc import Iterator
from pathlib import Path

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.interop.amqp_suites import brokers
from tests.support.amqp import body_frames, header_frame, method_frame
from tests.support.cluster import SYBLINE

FLOODS = ((0, 100), (1, 100), (10, 100), (10, 100_000))  # Connections, and the bytes of a body.
WARM_UP_S, MEASURED_S = 1.0, 5.0
_PERSISTENT = b"\x10\0\x02"


def create_vhost(broker: brokers.Broker, name: str) -> None:
    headers = {
        "authorization": f"Basic {base64.b64encode(b'guest:guest').decode()}",
        "content-type": "application/json",
    }
    everything = '{"configure": ".*", "write": ".*", "read": ".*"}'
    for path, body in ((f"vhosts/{name}", "{}"), (f"permissions/{name}/guest", everything)):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", broker.management_port, timeout=60)) as api:
            api.request("PUT", f"/api/{path}", body, headers)
            assert (response := api.getresponse()).status < 300, response.read()


def open_channel(url: str, queue: str) -> BlockingChannel:
    channel = pika.BlockingConnection(pika.URLParameters(f"{url}?heartbeat=0")).channel()
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
    return channel


def send_until_closed(wire: socket.socket, frames: bytes) -> None:
    wire.setblocking(True)
    with wire, contextlib.suppress(OSError):
        while True:
            wire.sendall(frames)


@contextlib.contextmanager
def flooding(url: str, queue: str, connections: int, size: int) -> Iterator[None]:
    """Send frames that were encoded in advance, because a client library would be slower than the broker."""
    message = method_frame(1, "basic.publish", routing_key=queue) + header_frame(1, size, _PERSISTENT)
    frames = (message + body_frames(1, bytes(size))) * (100_000 // size)
    wires = [open_channel(url, queue).connection._impl._transport._sock for _ in range(connections)]
    for wire in wires:
        wire.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 256 * 1024)  # Little is left for the next measurement.
        threading.Thread(target=send_until_closed, args=(wire, frames), daemon=True).start()
    yield
    for wire in wires:
        wire.shutdown(socket.SHUT_RDWR)


def time_confirms(channel: BlockingChannel, seconds: float) -> list[float]:
    times_ms, ends_s = list[float](), time.monotonic() + seconds
    while (began_s := time.monotonic()) < ends_s:
        channel.basic_publish("", "quiet", bytes(100), pika.BasicProperties(delivery_mode=2))
        times_ms.append(1000 * (time.monotonic() - began_s))
        time.sleep(0.01)
    return sorted(times_ms)


def count_messages(channel: BlockingChannel, queue: str) -> int:
    return int(channel.queue_declare(queue, passive=True).method.message_count)


def measure(broker: brokers.Broker) -> None:
    for name in ("quiet", "noisy"):
        create_vhost(broker, name)
    neighbour, url = open_channel(f"{broker.urls[0]}quiet", "quiet"), f"{broker.urls[-1]}noisy"
    neighbour.confirm_delivery()
    for connections, size in FLOODS:
        counter = open_channel(url, queue := f"flood-{connections}-{size}")
        with flooding(url, queue, connections, size):
            began_s = time.monotonic()
            time_confirms(neighbour, WARM_UP_S)
            times_ms = time_confirms(neighbour, MEASURED_S)
            rate = count_messages(counter, queue) / (time.monotonic() - began_s)
        figures = f"{statistics.median(times_ms):.1f} ms | {times_ms[len(times_ms) * 99 // 100]:.0f} ms | {rate:,.0f}"
        print(f"| {broker.name} | {connections} x {size:,} B | {figures} |", flush=True)
        counter.queue_delete(queue)
        time.sleep(2 * WARM_UP_S)  # The broker reads the rest of the flood.


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=brokers.BROKERS)
    parser.add_argument("--members", type=int, default=1, help="of Sybline; the neighbour then uses a follower")
    parser.add_argument("--program", type=Path, default=SYBLINE, help="another build of Sybline")
    arguments = parser.parse_args()
    warnings.filterwarnings("ignore", "BlockingConnection is deprecated")
    print("| Broker | Flood | Median confirm | p99 | Flood, messages/s |\n| --- | --- | --- | --- | --- |")
    for name in [arguments.only] if arguments.only else brokers.BROKERS:
        options = {"members": arguments.members, "program": arguments.program} if name == "sybline" else {}
        with (
            tempfile.TemporaryDirectory() as directory,
            brokers.BROKERS[name](Path(directory) / name, management=True, **options) as broker,
        ):
            measure(broker)


if __name__ == "__main__":
    main()
