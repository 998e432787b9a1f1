"""A client of RabbitMQ's management API, for definitions and for runtime data such as backlogs and listeners."""

import base64
import contextlib
import http.client
import socket
import ssl
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote, urlsplit

import msgspec

from sybline.conventions.exchange_kinds import DELAYED_TYPE
from sybline.definitions.file import FILE_BYTES_MAX, check_size
from sybline.definitions.model import InvalidDefinitions
from sybline.tls.outgoing import outgoing_context

_CONNECTION_COLUMNS: Final = "vhost,user,protocol"
_DELIVERY_LIMIT_DEFAULT: Final = 20  # of a quorum queue, from RabbitMQ 4 on
_ADVICE: Final = {
    401: "the user name or the password is wrong, or the user lacks the tag administrator",
    403: "the user needs the tag administrator",
    404: "this is not a management API; its usual port is 15672, or 15671 with TLS",
}


class AccessDeniedError(InvalidDefinitions):
    """The management API rejects the user, or the user lacks a tag."""


class RunningQueue(msgspec.Struct):
    """An entry of /api/queues. RabbitMQ has no figures for a new queue, or if its statistics are turned off."""

    vhost: str
    name: str
    messages: int | None = None
    messages_ready: int | None = None
    messages_unacknowledged: int | None = None
    messages_delayed: int | None = None
    messages_dlx: int | None = None
    message_bytes: int | None = None
    type: str = "classic"
    exclusive: bool = False
    auto_delete: bool = False
    # Old releases of RabbitMQ write an empty table as a list.
    arguments: dict[str, Any] | list[Any] = {}
    effective_policy_definition: dict[str, Any] | list[Any] | None = None

    @property
    def is_movable(self) -> bool:
        return not (self.exclusive or self.auto_delete or self.type == "stream")

    @property
    def messages_delayed_or_parked(self) -> int:
        """The number of messages that are delayed or wait to be dead-lettered."""
        return (self.messages_delayed or 0) + (self.messages_dlx or 0)

    def settings(self, key: str) -> list[Any]:
        """Return the values set for `key` by the queue's `x-` argument and by its effective policy."""
        tables = ((self.arguments, f"x-{key}"), (self.effective_policy_definition, key))
        return [table[name] for table, name in tables if isinstance(table, dict) and name in table]

    def limit(self, key: str) -> int | None:
        """Return the lowest limit that the arguments or policy set for `key`, or None. Negative means no limit."""
        return min((each for each in self.settings(key) if isinstance(each, int) and each >= 0), default=None)

    def delivery_limit(self) -> int | None:
        """Return how often a quorum queue requeues a message before it drops it."""
        return self.limit("delivery-limit") if self.settings("delivery-limit") else _DELIVERY_LIMIT_DEFAULT


class RunningExchange(msgspec.Struct):
    """An entry of /api/exchanges."""

    vhost: str
    name: str
    type: str = ""
    messages_delayed: int | None = None
    nodes: int = 1  # Those of its cluster. Each has its own messages, and the API counts only those of one.

    def explain_held_messages(self) -> str:
        """Return why a delayed exchange is not known to be empty, or ""."""
        if self.messages_delayed:
            return f"{self.messages_delayed:,} delayed; keep the source running until they are due, and move them then"
        if self.messages_delayed is None or self.nodes > 1:
            return (
                "the source does not count the delayed messages of all its nodes; once messages_delayed is 0 on each "
                "node, or the longest delay has passed, delete the exchange there"
            )
        return ""


class _QueueTotals(msgspec.Struct):
    vhost: str
    name: str
    messages: int | None = None
    messages_unacknowledged: int | None = None


class UserPermissions(msgspec.Struct):
    """An entry of /api/permissions."""

    user: str
    write: str
    read: str


class _VhostLimits(msgspec.Struct):
    vhost: str
    value: dict[str, int]


class _Listener(msgspec.Struct):
    node: str
    protocol: str
    port: int


class _Overview(msgspec.Struct):
    node: str = ""
    listeners: list[_Listener] = []


class RunningConnection(msgspec.Struct):
    """An entry of /api/connections."""

    vhost: str | None = None
    user: str | None = None
    protocol: str | None = None


@dataclass(frozen=True, slots=True)
class QueuesAndConnections:
    """The queues and connections of a running RabbitMQ."""

    queues: list[RunningQueue]
    connections: list[RunningConnection]
    delayed_exchanges: Sequence[RunningExchange] = ()


def _load_tls(side: str, ca: Path | None, certificate: Path | None) -> ssl.SSLContext:
    try:
        context = outgoing_context(ca_file=ca)
    except OSError as error:
        raise InvalidDefinitions(f"--{side}-ca {ca}: {error.strerror}") from error
    try:
        if certificate is not None:
            context.load_cert_chain(certificate, password="")
    except OSError as error:
        text = f"--{side}-cert {certificate} must have a certificate and its unencrypted key: {error.strerror}"
        raise InvalidDefinitions(text) from error
    return context


class ManagementApi:
    """A read-only management API client. It uses no redirects or proxies, so the password goes only to this address."""

    def __init__(
        self,
        url: str,
        *,
        password: str,
        ca: Path | None,
        timeout_s: float,
        certificate: Path | None = None,
        side: str = "rabbitmq",
    ) -> None:
        """A non-empty `password` overrides the URL's. `side` is the prefix of the CLI flags named in errors.

        Raises:
            InvalidDefinitions: the URL is malformed, lacks the user or the password, or the CA cannot be read.
        """
        form = "the URL of a management API must have the form http://USER@HOST:15672"
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            raise InvalidDefinitions(form) from None  # the cause may quote the password
        if parts.scheme not in ("http", "https"):
            raise InvalidDefinitions(form)
        if not (host and parts.username) or "@" in parts.path + parts.query + parts.fragment:
            raise InvalidDefinitions(f"{form}, with the user and any password percent-encoded")
        self._prefix = quote(parts.path.rstrip("/").removesuffix("/api"), safe="/%")
        self.where = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{self._prefix}"
        if not (password := password or unquote(parts.password or "")):
            raise InvalidDefinitions(
                f"{self.where}: no password; set {side.upper()}_PASSWORD, or use --{side}-password-file"
            )
        self.user, self.password = unquote(parts.username), password
        self._login = base64.b64encode(f"{self.user}:{password}".encode(errors="surrogateescape")).decode()
        self.host, self._port, self._timeout_s = host, port, timeout_s
        self.has_tls = parts.scheme == "https"
        if (ca or certificate) and not self.has_tls:
            raise InvalidDefinitions(f"--{side}-{'ca' if ca else 'cert'} needs a URL with https")
        self._load_tls = partial(_load_tls, side, ca, certificate)
        self._tls = self._load_tls() if self.has_tls else None

    def _reload_tls(self) -> ssl.SSLContext | None:
        """Reload the TLS files, because certificates may be rotated during a long move."""
        with suppress(InvalidDefinitions):  # They are being replaced. If the former ones fail too, that is reported.
            self._tls = self._load_tls()
        return self._tls

    def fetch_export(self) -> bytes:
        """Return the definitions of the whole broker.

        Raises:
            InvalidDefinitions: the request failed.
        """
        return self._get("/api/definitions")

    def fetch_queues_and_connections(self) -> QueuesAndConnections:
        """Fetch the queues and connections."""
        queues = self.fetch_queues()
        connections = self._get_json(f"/api/connections?columns={_CONNECTION_COLUMNS}", list[RunningConnection])
        return QueuesAndConnections(queues, connections, self.fetch_delayed_exchanges())

    def fetch_delayed_exchanges(self) -> list[RunningExchange]:
        """Fetch the delayed exchanges, whose waiting messages are in no listed queue."""
        listed = self._get_json("/api/exchanges?columns=vhost,name,type,messages_delayed", list[RunningExchange])
        if not (delayed := [each for each in listed if each.type == DELAYED_TYPE]):
            return []
        nodes = len({each.node for each in self._get_json("/api/overview", _Overview).listeners})
        return [msgspec.structs.replace(each, nodes=nodes) for each in delayed]

    def fetch_queues(self, vhost: str = "") -> list[RunningQueue]:
        """Fetch the queues of one virtual host, or of all."""
        path = f"/api/queues/{quote(vhost, safe='')}".rstrip("/")
        path += f"?columns={','.join(RunningQueue.__struct_fields__)}"
        queues = self._get_json(path, list[RunningQueue])
        if new := {(each.vhost, each.name): each for each in queues if each.effective_policy_definition is None}:
            # Until a queue has statistics, RabbitMQ shows its policies only in a list without them.
            for each in self._get_json(f"{path}&disable_stats=true", list[RunningQueue]):
                if (each.vhost, each.name) in new:
                    new[each.vhost, each.name].effective_policy_definition = each.effective_policy_definition
        return queues

    def fetch_queues_with_message_counts(self) -> list[RunningQueue]:
        """Like `fetch_queues`, but with message counts that are available even if RabbitMQ's statistics are off."""
        queues = {(each.vhost, each.name): each for each in self.fetch_queues()}
        for each in self._get_json("/api/queues?disable_stats=true&enable_queue_totals=true", list[_QueueTotals]):
            known = queues.setdefault((each.vhost, each.name), RunningQueue(each.vhost, each.name))
            if each.messages is not None:
                known.messages, known.messages_unacknowledged = each.messages, each.messages_unacknowledged
        return [*queues.values()]

    def fetch_connection_limited_vhosts(self) -> set[str]:
        """Fetch the virtual hosts that have a connection limit."""
        listed = self._get_json("/api/vhost-limits", list[_VhostLimits])
        return {each.vhost for each in listed if each.value.get("max-connections", -1) >= 0}

    def fetch_permissions(self, vhost: str) -> list[UserPermissions]:
        """Fetch the permissions in a virtual host."""
        return self._get_json(f"/api/vhosts/{quote(vhost, safe='')}/permissions", list[UserPermissions])

    def fetch_amqp_port(self) -> int | None:
        """Fetch the AMQP port of the responding node: the TLS port if this API uses TLS."""
        overview = self._get_json("/api/overview", _Overview)
        wanted = overview.node, "amqp/ssl" if self.has_tls else "amqp"
        return next((each.port for each in overview.listeners if (each.node, each.protocol) == wanted), None)

    def _get_json[Entry](self, path: str, kind: type[Entry]) -> Entry:
        try:
            return msgspec.json.decode(self._get(path), type=kind)
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidDefinitions(f"{self.where}{path.partition('?')[0]}: unexpected response: {error}") from error

    def _get(self, path: str) -> bytes:
        where = self.where + path.partition("?")[0]
        try:
            status, body = self._send_request(path)
        except (OSError, http.client.HTTPException, UnicodeError) as error:
            cause = getattr(error, "strerror", None) or (
                f"no response within {self._timeout_s:g} s; --timeout allows more time"
                if isinstance(error, TimeoutError)
                else "no valid HTTP response; check the scheme and the port of the management API"
            )
            raise InvalidDefinitions(f"{where}: {cause}") from error
        if status != http.client.OK:
            kind = (
                AccessDeniedError if status in (http.client.UNAUTHORIZED, http.client.FORBIDDEN) else InvalidDefinitions
            )
            raise kind(f"{where}: status {status}; {_ADVICE.get(status, 'check the URL')}")
        check_size(where, body)
        return body

    def _send_request(self, path: str) -> tuple[int, bytes]:
        connection = (
            http.client.HTTPConnection(self.host, self._port, timeout=self._timeout_s)
            if self._tls is None
            else http.client.HTTPSConnection(self.host, self._port, timeout=self._timeout_s, context=self._reload_tls())
        )
        with contextlib.closing(connection):
            connection.connect()
            # The timeout of a socket applies to each read, so a response that trickles in would never end.
            stream, is_late = connection.sock, threading.Event()

            def interrupt() -> None:
                is_late.set()
                with contextlib.suppress(OSError):  # The response has just ended.
                    socket.socket.shutdown(stream, socket.SHUT_RDWR)

            deadline = threading.Timer(self._timeout_s, interrupt)
            deadline.start()
            try:
                connection.request("GET", self._prefix + path, headers={"authorization": f"Basic {self._login}"})
                with connection.getresponse() as response:
                    return response.status, response.read(FILE_BYTES_MAX + 1)
            finally:
                deadline.cancel()
                if is_late.is_set():
                    raise TimeoutError
