"""Fanout casts of oslo.messaging with the settings of Kolla-Ansible, which uses a stream for each topic.

The argument is the name of a server, or "cast".
"""

import logging
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import oslo_messaging
from oslo_config import cfg

from tests.interop.amqp_suites.programs import events

SERVERS = ("compute-1", "compute-2")
SETTINGS = f"""
[oslo_messaging_rabbit]
rabbit_quorum_queue = true
rabbit_transient_quorum_queue = true
rabbit_stream_fanout = true
rabbit_qos_prefetch_count = {events.PREFETCH}
"""


class Endpoint:
    def update(self, _: object, number: int) -> None:
        events.consume(f"{sys.argv[1]}/{number}")

    def ping(self, _: object) -> None:
        Path(f"ready-{sys.argv[1]}").touch()


def connect(url: str) -> oslo_messaging.Transport:
    """It gets one address, because it would choose among several at random."""
    path = Path(f"{sys.argv[1]}.conf")
    path.write_text(SETTINGS, encoding="utf-8")
    cfg.CONF(["--config-file", str(path)])
    return oslo_messaging.get_rpc_transport(cfg.CONF, f"rabbit://{urlsplit(url).netloc}/")


def serve(name: str) -> None:
    events.record_reconnects("oslo.messaging._drivers.impl_rabbit", "Reconnected to AMQP server")
    target = oslo_messaging.Target(topic=events.run_name(), server=name)
    server = oslo_messaging.get_rpc_server(connect(events.url()), target, [Endpoint()])
    server.start(override_pool_size=1)
    server.wait()


def cast() -> None:
    target = oslo_messaging.Target(topic=events.run_name(), fanout=True)
    client = oslo_messaging.get_rpc_client(connect(events.url()), target)
    while not all(Path(f"ready-{each}").exists() for each in SERVERS):  # The checker has the deadline.
        client.cast({}, "ping")
        time.sleep(0.1)
    for number in events.numbers():
        for each in SERVERS:
            events.record("sent", f"{each}/{number}")
        client.cast({}, "update", number=number)
        for each in SERVERS:
            events.record("confirmed", f"{each}/{number}")
    events.finish()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    if sys.argv[1] == "cast":
        cast()
    else:
        serve(sys.argv[1])
