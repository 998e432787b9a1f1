"""Resolves the TLS settings to the certificate files of a member's listeners."""

from typing import TYPE_CHECKING

from sybline.clock import Clock
from sybline.config.settings import Settings, TlsSection
from sybline.tls.files import CA_NAME, CERTIFICATE_NAME, KEY_NAME, TlsFiles

if TYPE_CHECKING:
    from sybline.tls.member_tls import MemberTls


def client_files(tls: TlsSection) -> TlsFiles:
    """Return the TLS file paths of the client listeners, by default those in `tls.directory`."""
    ca = tls.ca_file or tls.directory / CA_NAME
    return TlsFiles(
        certificate=tls.cert_file or tls.directory / CERTIFICATE_NAME,
        key=tls.key_file or tls.directory / KEY_NAME,
        ca=ca,
        trusted=tls.client_ca_file or ca,
        login=tls.login_ca_file,
    )


def peer_files(tls: TlsSection) -> TlsFiles:
    """Return the TLS file paths for connections between members. They default to those of the client listeners."""
    clients = client_files(tls)
    ca = tls.peer_ca_file or clients.ca
    return TlsFiles(
        certificate=tls.peer_cert_file or clients.certificate, key=tls.peer_key_file or clients.key, ca=ca, trusted=ca
    )


def load_tls(settings: Settings, clock: Clock) -> "MemberTls | None":
    """Return the certificates for the listeners, or None if TLS is off.

    Raises:
        TlsFileError: a file is missing, or cannot be used.
    """
    tls = settings.tls
    if not tls.enabled:
        return None
    from sybline.tls.member_tls import MemberTls, MemberTlsConfig  # The import costs 10 MB, so it is lazy.
    from sybline.tls.peers import peer_identities

    plan = MemberTlsConfig(
        clients=client_files(tls),
        peers=peer_files(tls),
        client_auth=tls.client_auth,
        metrics_need_certificate=settings.metrics.require_client_cert,
        identities=(tls.peer_identity,) if tls.peer_identity else peer_identities(settings.member.cluster_id),
        check_s=tls.check_s,
    )
    return MemberTls(plan, clock)
