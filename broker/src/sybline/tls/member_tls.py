"""A member's certificates for client and peer connections, and the task that reloads them when files change."""

import asyncio
import ssl
from dataclasses import dataclass
from typing import Literal

from sybline.clock import Clock
from sybline.tls.files import ErrorCollector, TlsFiles
from sybline.tls.grpc_credentials import GrpcCredentials
from sybline.tls.material import TlsRequirements
from sybline.tls.peers import PeerTls
from sybline.tls.store import TlsStore
from sybline.util.fail_stop import Die, supervise
from sybline.util.tasks import Pause

ClientAuth = Literal["required", "optional", "none"]


@dataclass(frozen=True, slots=True)
class MemberTlsConfig:
    """The settings that concern TLS."""

    clients: TlsFiles
    peers: TlsFiles
    client_auth: ClientAuth
    metrics_need_certificate: bool
    identities: tuple[str, ...]  # URIs, one of which is in every member's certificate; new ones have the first
    check_s: float  # between two checks of the files


class MemberTls:
    """The certificates and TLS contexts of all listeners of a member. The constructor loads the files."""

    def __init__(self, plan: MemberTlsConfig, clock: Clock) -> None:
        """Load and validate the certificates, keys and CAs.

        Raises:
            TlsFileError: the files cannot be used.
        """
        self._plan = plan
        self.peer_identities = plan.identities
        asks = plan.client_auth != "none" or plan.metrics_need_certificate
        verify = ssl.CERT_OPTIONAL if asks else ssl.CERT_NONE
        clients = TlsRequirements("clients", ssl.TLSVersion.TLSv1_2, verify)
        peers = TlsRequirements("peers", ssl.TLSVersion.TLSv1_3, ssl.CERT_REQUIRED, plan.identities)
        self._clients = TlsStore(plan.clients, clients, clock)
        self._peers = TlsStore(plan.peers, peers, clock)
        refusals = ErrorCollector()
        for store in self.stores:
            with refusals:
                store.load()
        refusals.raise_if_any()
        self.peers = PeerTls(self._peers, plan.identities)
        self._watch: asyncio.Task[None] | None = None
        self._pause = Pause()

    @property
    def stores(self) -> tuple[TlsStore, TlsStore]:
        """Return the stores for clients and for peers, for metrics."""
        return self._clients, self._peers

    def grpc_credentials(self, *, is_login: bool = False) -> GrpcCredentials:
        """Return the credentials of the client port. With `is_login`, a client certificate can replace a password."""
        is_required = self._plan.client_auth == "required"
        return GrpcCredentials(
            lambda: self._clients.material.pem, require_client_certificate=is_required, is_login=is_login
        )

    def http_context(self) -> ssl.SSLContext:
        """Return the context for a new HTTP connection. It requires no client certificate: health probes have none."""
        return self._clients.material.listening

    def start(self, die: Die) -> None:
        """Start to watch the files."""
        self._watch = supervise(self._watch_files(), name="tls files", die=die)

    def stop(self) -> None:
        """Stop watching the files. This is a no-op if `start` was not called."""
        if self._watch is not None:
            self._watch.cancel()

    def check_now(self) -> None:
        """Check the files at once."""
        self._pause.end()

    async def _watch_files(self) -> None:
        while True:
            await self._pause.wait(self._plan.check_s)
            for store in self.stores:
                await asyncio.to_thread(store.check)
