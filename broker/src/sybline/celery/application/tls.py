"""Has py-amqp verify a member's name, which it skips in every default form of `broker_use_ssl`, and trust $SYB_CA."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from sybline.celery.mixins import Extension
from sybline.client.connections.environment import add_trusted_ca


@contextmanager
def verifying_name(client: Any) -> Iterator[Any]:
    """Yield py-amqp's option `ssl` for the present member of a kombu connection, which connects in the block.

    kombu must not see the application's options, in which it would keep the first member's name for all others. It
    also replaces the name `localhost` with an address.
    """
    given, host = client.ssl, client.hostname
    if not (chosen := client.transport_options.get("ssl", given)):
        yield False
        return
    client.ssl = True
    try:
        yield _add_name(chosen if isinstance(chosen, dict) else {}, host or "localhost")
    finally:
        client.ssl, client.hostname = given, host


def _add_name(options: dict[str, Any], host: str) -> dict[str, Any]:
    name = options.get("server_hostname") or host.strip("[]").removesuffix(".")
    if context := options.get("context"):
        return options | {"context": {"check_hostname": True, **context}, "server_hostname": name}
    if options.get("cert_reqs") == ssl.CERT_NONE:  # py-amqp sends a name only if it verifies that.
        return options | {"server_hostname": None}
    return options | {"server_hostname": name}


class TrustingTransport(Extension):
    """Trusts $SYB_CA beside the system's CAs, unless the application names its own. py-amqp takes only files."""

    def _wrap_socket(self, sock: Any, context: Any = None, **options: Any) -> Any:
        # With the option `context`, the handshake would begin here, before the socket has its timeout.
        wrapped = self._inherited._wrap_socket(sock, context, **(options | {"do_handshake_on_connect": False}))
        if not (options.get("ca_certs") or any(map((context or {}).get, ("cafile", "capath", "cadata")))):
            add_trusted_ca(wrapped.context)
        return wrapped
