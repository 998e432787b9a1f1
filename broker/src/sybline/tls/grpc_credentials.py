"""TLS credentials of the gRPC port. New connections get the latest certificate."""

import ssl
from collections.abc import Callable
from typing import Final

import grpc

from sybline.tls.files import Pem
from sybline.tls.material import TlsRequirements, build_listening_context

ALPN_HTTP2: Final = "h2"
_HTTP2_CIPHERS: Final = "ECDHE+AESGCM:ECDHE+CHACHA20"  # For TLS 1.2 (RFC 9113 §9.2.2).


class GrpcCredentials:
    """The TLS 1.2 and 1.3 credentials of the client port."""

    def __init__(self, current: Callable[[], Pem], *, require_client_certificate: bool, is_login: bool = False) -> None:
        """`current` returns the PEM contents, and must return the same object until the files are reloaded.

        With `is_login` (certificate login is enabled), a client certificate is requested even if none is required.
        """
        self._current = current
        self._requires_certificate = require_client_certificate
        self._unless_required = ssl.CERT_OPTIONAL if is_login else ssl.CERT_NONE
        self._built: tuple[Pem, ssl.SSLContext] | None = None

    def for_grpcio(self) -> grpc.ServerCredentials:
        """Return the credentials for grpcio's own TLS, which either requires a certificate or requests none."""
        given = self._current()

        def fetch_rotated_certificate() -> grpc.ServerCertificateConfiguration | None:
            """Return the new configuration after a reload, else None. gRPC calls this serially from its threads."""
            nonlocal given
            previous, given = given, self._current()
            return None if given is previous else _grpc_certificate_config(given)

        return grpc.dynamic_ssl_server_credentials(
            _grpc_certificate_config(given),
            fetch_rotated_certificate,  # type: ignore[arg-type]  # None means "unchanged", which the stubs do not know
            require_client_authentication=self._requires_certificate,
        )

    def context(self) -> ssl.SSLContext:
        """Return the context for the next connection.

        Raises:
            OSError: the system is out of memory or file descriptors.
        """
        pem = self._current()
        if self._built is None or self._built[0] is not pem:
            verify = ssl.CERT_REQUIRED if self._requires_certificate else self._unless_required
            context = build_listening_context(pem, TlsRequirements("clients", ssl.TLSVersion.TLSv1_2, verify))
            context.set_alpn_protocols([ALPN_HTTP2])
            context.set_ciphers(_HTTP2_CIPHERS)
            self._built = pem, context
        return self._built[1]


def _grpc_certificate_config(pem: Pem) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration([(pem.key, pem.certificate)], root_certificates=pem.trusted)
