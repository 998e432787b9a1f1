"""Metrics about the certificates in use: their serial numbers, expiry and reloads."""

from collections.abc import Sequence
from typing import Final, Protocol

from sybline import limits
from sybline.telemetry.exposition import Family, label_text, render_family


class Certificate(Protocol):
    """The fields of a certificate that the metrics show."""

    @property
    def serial(self) -> str:
        """The serial number, in hexadecimal."""

    @property
    def not_after_s(self) -> float:
        """The expiry, as a Unix timestamp."""


class TlsMaterial(Protocol):
    """The certificates that handshakes use now."""

    @property
    def certificate(self) -> Certificate:
        """The member's own certificate."""

    @property
    def trusted(self) -> Sequence[Certificate]:
        """The CAs that are trusted to verify the remote side."""


class TlsSource(Protocol):
    """The TLS state for one purpose: client or peer connections."""

    @property
    def name(self) -> str:
        """The purpose: clients or peers."""

    @property
    def material(self) -> TlsMaterial:
        """The certificates in use."""

    @property
    def successful_reloads(self) -> int:
        """How often changed files were loaded."""

    @property
    def failed_reloads(self) -> int:
        """How often changed files were rejected."""


_CERTIFICATE: Final = Family(
    "sybline_tls_certificate_expiry_timestamp_seconds",
    "gauge",
    "Expiry of the certificate that is presented to new connections.",
)
_TRUSTED: Final = Family(
    "sybline_tls_trusted_ca_expiry_timestamp_seconds",
    "gauge",
    "Expiry of each trusted CA certificate.",
)
_REPLACED: Final = Family("sybline_tls_reloads_total", "counter", "Successful reloads of the TLS files.")
_REFUSED: Final = Family(
    "sybline_tls_reloads_refused_total",
    "counter",
    "Failed reloads of the TLS files. The previous certificates stay in use.",
)


def render_tls_metrics(sources: Sequence[TlsSource]) -> str:
    """Return the certificate metrics in the text format."""
    shown = [(each.name, each.material.certificate) for each in sources]
    trusted = [(each.name, ca) for each in sources for ca in each.material.trusted[: limits.TLS_CA_SERIES_MAX]]
    return "".join(
        (
            render_family(_CERTIFICATE, [_expiry_sample(*row) for row in shown]),
            render_family(_TRUSTED, dict(_expiry_sample(*row) for row in trusted).items()),
            render_family(_REPLACED, [(label_text(usage=s.name), s.successful_reloads) for s in sources]),
            render_family(_REFUSED, [(label_text(usage=s.name), s.failed_reloads) for s in sources]),
        )
    )


def _expiry_sample(usage: str, certificate: Certificate) -> tuple[str, float]:
    return label_text(usage=usage, serial=certificate.serial), certificate.not_after_s
