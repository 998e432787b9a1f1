"""The senders of Celery and dramatiq behind one interface, and proxies that hang or lose responses in front of them."""

import asyncio
import math
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch
from urllib.parse import quote

import dramatiq

from sybline.dramatiq import SyblineBroker
from tests.support.amqp import Amqp, serving_amqp
from tests.support.celery_apps import connected_app
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import connect

KINDS = ("amqp", "dramatiq")
QUEUE = "celery"


class Proxy:
    """Stands for a member or a load balancer."""

    def __init__(self, port: int) -> None:
        self._port, self._listener = port, socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.accepted = 0
        self.hung_below = 0.0  # The connections with lower numbers lose their responses, and stay open.
        self.breaks_at: Callable[[bytes], bool] = lambda _: False  # Whether a response ends its connection instead.
        self.upload_bytes_per_s = math.inf
        self._sockets = [self._listener]
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        with suppress(OSError):
            while True:
                client, member = self._listener.accept()[0], socket.create_connection(("127.0.0.1", self._port))
                self._sockets += client, member
                self.accepted += 1
                for arguments in ((client, member, None), (member, client, self.accepted - 1)):
                    threading.Thread(target=self._copy, args=arguments, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket, number: int | None) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65536)) and (number is None or not self.breaks_at(data)):
                if number is None:
                    time.sleep(len(data) / self.upload_bytes_per_s)
                if number is None or number >= self.hung_below:
                    target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        for each in self._sockets:
            with each, suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)


@dataclass
class Scene:
    amqp: Amqp
    proxies: list[Proxy]
    app: Any  # Celery's application, or dramatiq's broker.
    task: Any
    send: Callable[..., Any]

    @property
    def stored(self) -> int:
        return int(self.amqp.api.log.machine.queue(QUEUE).ready)


def _job(number): ...


@contextmanager
def _sender(kind: str, addresses: list[str], unique: bool, options: dict[str, Any]) -> Iterator[tuple[Any, Any, Any]]:
    login = f"{ADMIN}:{quote(ADMIN_PASSWORD)}"
    url = ";".join(f"amqp://{login}@{each}" for each in addresses)
    if kind == "dramatiq":
        broker = SyblineBroker(url=url, middleware=[], **options)
        actor = dramatiq.actor(_job, broker=broker, queue_name=QUEUE, unique=unique)
        try:
            yield broker, actor, actor.send
        finally:
            broker.close()
        return
    with connected_app(url, backend="cache+memory://", broker_transport_options=options) as app:
        task = app.task(_job, shared=False, unique=unique)
        yield app, task, task.delay


async def run_sender(
    program: Callable[[Scene], None],
    kind: str = "amqp",
    *,
    addresses: int = 2,
    unique: bool = False,
    room: int = 0,
    **options: Any,
) -> None:
    """Run a program in a thread. Its sender begins with the first of several proxies of one member."""

    def in_thread() -> None:
        with ExitStack() as stack:
            for each in (proxies := [Proxy(amqp.server.port) for _ in range(addresses)]):
                stack.callback(each.close)
            with _sender(kind, [each.address for each in proxies], unique, options) as parts:
                program(Scene(amqp, proxies, *parts))

    async with serving_amqp() as amqp:
        if room:
            async with connect(amqp.api) as broker:
                await broker.create_queue(QUEUE, max_messages=room)
        with patch.dict("sybline.client.amqp_workers.failover._left_at_s", clear=True):
            await asyncio.to_thread(in_thread)
