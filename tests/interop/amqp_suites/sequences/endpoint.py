"""A virtual host of a broker, with the management API through which sequences prepare it."""

import base64
import http.client
import json
from contextlib import closing
from typing import Any, NamedTuple
from urllib.parse import quote

from tests.interop.amqp_suites.brokers import GUEST, Broker
from tests.interop.amqp_suites.differential.client import REPLY_S

VHOSTS = ("/", "tenant/ü")  # Sequences alternate between them.
_HEADERS = {
    "authorization": f"Basic {base64.b64encode(f'{GUEST}:{GUEST}'.encode()).decode()}",
    "content-type": "application/json",
}


class Endpoint(NamedTuple):
    broker: Broker
    vhost: str

    @property
    def url(self) -> str:
        return self.broker.urls[0] + quote(self.vhost, safe="")

    def request(self, method: str, kind: str, name: str = "", body: dict[str, Any] | None = None) -> int:
        """Send a request about the virtual host or an object in it, and return its status."""
        path = "/".join(quote(each, safe="") for each in ("", "api", kind, self.vhost, name)).removesuffix("/")
        with closing(http.client.HTTPConnection("127.0.0.1", self.broker.management_port, timeout=REPLY_S)) as server:
            server.request(method, path, None if body is None else json.dumps(body), _HEADERS)
            return server.getresponse().status
