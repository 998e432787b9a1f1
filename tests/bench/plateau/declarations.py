"""Short-lived queues that all differ. They fill the small caches of options, policies, routes and properties."""

import asyncio
import base64
import contextlib
import http.client
import itertools
import json
import secrets
from typing import Any, Final

import sybline
from tests.bench.plateau.clients import open_channel, repeat, send
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, HTTP_S, Member

CACHED_MAX: Final = 1_024  # The largest of these caches.
_PROPERTIES: Final = ("content_type", "content_encoding", "correlation_id", "reply_to", "message_id", "message_type")
_FURTHER_PROPERTIES: Final = {"app_id": "x", "delivery_mode": 2}  # With them, there are 256 combinations.
_LOGIN: Final = {"authorization": "Basic " + base64.b64encode(f"{ADMIN}:{ADMIN_PASSWORD}".encode()).decode()}


class Declarations:
    """Declares, uses, inspects and deletes queues through AMQP, gRPC and the management API."""

    def __init__(self, member: Member, broker: sybline.Broker) -> None:
        self._member, self._broker = member, broker
        self._numbers = itertools.count(1)

    async def run_round(self, queues: int) -> None:
        await repeat(queues, self._use_queue)

    async def _use_queue(self) -> None:
        number = next(self._numbers)
        name = f"passing-{number}"
        pattern = f"^{name}$|^[{secrets.token_hex(4)}{secrets.token_urlsafe(6).replace('-', '_')}]$"
        await self._manage("PUT", f"policies/%2F/{name}", pattern=pattern, definition={"max-length": number})
        offered = (dict.fromkeys(_PROPERTIES, "x") | _FURTHER_PROPERTIES).items()
        properties = {key: value for bit, (key, value) in enumerate(offered) if number >> bit & 1}
        async with open_channel(self._member) as channel:
            await channel.call("queue.declare", queue=name, durable=True, arguments={"x-max-length-bytes": 99 + number})
            await channel.call("queue.bind", queue=name, exchange="amq.headers", arguments={"number": name})
            await send(channel, name, b"x", "amq.headers", headers={"number": name}, **properties)
            assert (await channel.call("basic.get", queue=name, no_ack=True)).body == b"x"
            await self._broker.queue_info(name)
            await self._manage("GET", f"queues/%2F/{name}")
            await self._manage("GET", f"queues/%2F/{name}/bindings")
            await channel.call("queue.delete", queue=name)
        await self._manage("DELETE", f"policies/%2F/{name}")

    async def _manage(self, method: str, path: str, **body: Any) -> None:
        def request() -> None:
            connection = http.client.HTTPConnection("127.0.0.1", self._member.management_port, timeout=HTTP_S)
            with contextlib.closing(connection):
                headers = _LOGIN | {"content-type": "application/json"}
                connection.request(method, f"/api/{path}", json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                text = response.read()
                assert response.status < http.HTTPStatus.MULTIPLE_CHOICES, text

        await asyncio.to_thread(request)
