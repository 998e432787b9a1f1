"""Reads the definitions of a running RabbitMQ from its management API, and what no export shows: its traffic."""

import base64
import contextlib
import http.client
import socket
import ssl
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar
from urllib.parse import quote, unquote, urlsplit

import msgspec

from sybline.definitions.file import FILE_BYTES_MAX, check_size
from sybline.definitions.model import InvalidDefinitions

_Entry = TypeVar("_Entry")
_CONNECTION_COLUMNS: Final = "vhost,user,protocol"
_ADVICE: Final = {
    401: "it rejects the user or the password, or the user lacks the tag administrator",
    403: "the user needs the tag administrator",
    404: "this is no management API; its usual port is 15672, or 15671 with TLS",
}


class RunningQueue(msgspec.Struct):
    """An entry of /api/queues. RabbitMQ has no figures for a new queue, or if its statistics are turned off."""

    vhost: str
    name: str
    messages: int | None = None


class RunningConnection(msgspec.Struct):
    """An entry of /api/connections."""

    vhost: str | None = None
    user: str | None = None
    protocol: str | None = None


@dataclass(frozen=True, slots=True)
class Traffic:
    """The queues and connections of a running RabbitMQ."""

    queues: list[RunningQueue]
    connections: list[RunningConnection]


class ManagementApi:
    """A client that only reads. It follows no redirect and uses no proxy, so the password goes only to this address."""

    def __init__(self, url: str, *, password: str, ca: Path | None, timeout_s: float) -> None:
        """`password` replaces the one in the URL, unless it is empty.

        Raises:
            InvalidDefinitions: the URL is malformed, lacks the user or the password, or the CA cannot be read.
        """
        form = "RabbitMQ's URL must have the form http://USER@HOST:15672"
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            raise InvalidDefinitions(form) from None  # the cause may quote the password
        if not (host and parts.username) or "@" in parts.path + parts.query + parts.fragment:
            raise InvalidDefinitions(f"{form}, with the user and any password percent-encoded")
        self._prefix = quote(parts.path.rstrip("/").removesuffix("/api"), safe="/%")
        self.where = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{self._prefix}"
        if not (password := password or unquote(parts.password or "")):
            raise InvalidDefinitions(
                f"{self.where}: no password; set RABBITMQ_PASSWORD, or use --rabbitmq-password-file"
            )
        self._login = base64.b64encode(
            f"{unquote(parts.username)}:{password}".encode(errors="surrogateescape")
        ).decode()
        self._host, self._port, self._timeout_s = host, port, timeout_s
        if ca is not None and parts.scheme != "https":
            raise InvalidDefinitions("--rabbitmq-ca needs a URL with https")
        try:
            self._tls = ssl.create_default_context(cafile=ca) if parts.scheme == "https" else None
        except OSError as error:
            raise InvalidDefinitions(f"--rabbitmq-ca {ca}: {error.strerror}") from error

    def fetch_export(self) -> bytes:
        """Return the definitions of the whole broker.

        Raises:
            InvalidDefinitions: RabbitMQ does not respond with them.
        """
        return self._get("/api/definitions")

    def fetch_traffic(self) -> Traffic:
        """Like `fetch_export`, for the queues and connections."""
        queues = self._list("/api/queues?columns=vhost,name,messages", list[RunningQueue])
        return Traffic(queues, self._list(f"/api/connections?columns={_CONNECTION_COLUMNS}", list[RunningConnection]))

    def _list(self, path: str, kind: type[_Entry]) -> _Entry:
        try:
            return msgspec.json.decode(self._get(path), type=kind)
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidDefinitions(f"{self.where}{path.partition('?')[0]}: unexpected response: {error}") from error

    def _get(self, path: str) -> bytes:
        where = self.where + path.partition("?")[0]
        try:
            status, body = self._exchange(path)
        except (OSError, http.client.HTTPException, UnicodeError) as error:
            cause = getattr(error, "strerror", None) or (
                f"no response within {self._timeout_s:g} s; --timeout allows more time"
                if isinstance(error, TimeoutError)
                else "no valid HTTP response; check the scheme and the port of the management API"
            )
            raise InvalidDefinitions(f"{where}: {cause}") from error
        if status != http.client.OK:
            raise InvalidDefinitions(f"{where}: status {status}; {_ADVICE.get(status, 'check the URL')}")
        check_size(where, body)
        return body

    def _exchange(self, path: str) -> tuple[int, bytes]:
        connection = (
            http.client.HTTPConnection(self._host, self._port, timeout=self._timeout_s)
            if self._tls is None
            else http.client.HTTPSConnection(self._host, self._port, timeout=self._timeout_s, context=self._tls)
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
