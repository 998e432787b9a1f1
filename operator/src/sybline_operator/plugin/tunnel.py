"""Connects the command line on this machine to a member through `kubectl exec`, which needs no further permission."""

import base64
import os
import socket
import threading
from contextlib import suppress
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Final

from sybline.cli.connection import LocalMember, parse_server_name
from sybline.client.connections.access import Certificates
from sybline.tls.files import TlsFileError
from sybline.util.text import trim
from sybline_operator.names import CLIENT_PORT
from sybline_operator.plugin.kubectl import CALL_S, Cluster, PluginError
from sybline_operator.plugin.members import Script, start_script

# It prints one line with the login, and waits for an empty one. Then it joins its input and output to the member's
# port, until either side closes. It is not Python, because its memory counts against the member's limit.
# It waits for both children, because the member, as process 1, would leave them as zombies.
_RELAY: Final = f"""
cd /etc/sybline || exit
files="admin/username admin/password tls/ca.crt tls/tls.crt"
if grep -qs 'client_auth: required' config/sybline.yaml; then files="$files tls/tls.key"; fi
for file in $files; do if [ -e $file ]; then printf '%s:' $file; base64 -w0 $file || exit; printf ' '; fi; done
echo
read -r && exec 3<>/dev/tcp/127.0.0.1/{CLIENT_PORT} || exit
cat <&3 &
cat <&0 >&3 &
wait -n
kill $(jobs -p) 2>/dev/null
wait
"""
_CHUNK_BYTES: Final = 256 * 1024


def _carry(relay: Script, client: socket.socket) -> None:
    """Copy in both directions until the connection ends."""
    with suppress(OSError):  # The client sees that its connection has closed.
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        relay.socket.sendall(b"\n")
        threading.Thread(target=_copy, args=(relay.socket, client), daemon=True).start()
        _copy(client, relay.socket)


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):  # A reset ends the connection as a close does.
        while data := source.recv(_CHUNK_BYTES):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Tunnel:
    """A port on loopback that leads to a member. Each connection chooses its own, so a command outlives a restart."""

    def __init__(self, cluster: Cluster) -> None:
        self.failure = ""  # Why the last connection reached no member.
        self._cluster = cluster
        self._member: LocalMember | None = None
        self._relays: set[Script] = set()
        self._unused: list[Script] = []  # The first connection takes the relay that has read the login.

    def __enter__(self) -> "Tunnel":
        return self

    def __exit__(self, *_: object) -> None:
        for relay in list(self._relays):
            relay.close()

    def open(self) -> LocalMember:
        """Return the port's address and the administrator's login, or raise PluginError."""
        if self._member is None:
            self._unused.append(relay := self._start_relay())
            pairs = (each.split(b":") for each in relay.first_line.split())
            files = {name.decode(): base64.b64decode(data) for name, data in pairs}
            # The variables are meant for other clusters, and would override this one's login or virtual host.
            for name in [each for each in os.environ if each.startswith("SYB_")]:
                del os.environ[name]
            user, password = (trim(files.get(f"admin/{key}", b"").decode()) for key in ("username", "password"))
            self._member = LocalMember(self._listen(), user, password, _build_certificates(files), connect_s=CALL_S)
        return self._member

    def _start_relay(self) -> Script:
        self._relays.add(relay := start_script(self._cluster, _RELAY, self._cluster.list_members()))
        return relay

    def _listen(self) -> str:
        server = ThreadingTCPServer(("127.0.0.1", 0), lambda client, *_: self._serve(client))  # type: ignore[arg-type]  # any callable can be the handler
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return f"127.0.0.1:{server.server_address[1]}"

    def _serve(self, client: socket.socket) -> None:
        try:
            relay = self._take_relay()
        except PluginError as error:
            self.failure = str(error)
            return
        self.failure = ""
        _carry(relay, client)
        relay.close()
        self._relays.discard(relay)

    def _take_relay(self) -> Script:
        with suppress(IndexError):
            return self._unused.pop()
        return self._start_relay()


def _build_certificates(files: dict[str, bytes]) -> Certificates | None:
    """Return what the member's own commands would use. No file of it is written on this machine."""
    if "tls/tls.crt" not in files:
        return None
    certificate, key = files["tls/tls.crt"], files.get("tls/tls.key", b"")
    try:
        name = parse_server_name(certificate, Path("tls.crt"))
    except TlsFileError as error:
        raise PluginError(f"the member's {error}") from error
    return Certificates(files.get("tls/ca.crt", b""), certificate if key else b"", key, name)
