"""Probes each member at its own address for the certificate that it serves and the CAs that it trusts.

A verified TLS handshake with the client port reveals the certificate served there. The member's metrics, read over a
second verified connection, identify the peer certificate and trusted CAs that its next handshakes will use.

The peer port is not probed, because the NetworkPolicy closes it to the operator. Also, under TLS 1.3 a member rejects a
certificate by closing the connection after the handshake, which looks like any other disconnect.
"""

import http.client
import socket
import ssl
import time
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from cryptography import x509
from prometheus_client.parser import text_string_to_metric_families

from sybline.tls.files import TlsFileError
from sybline.tls.material import load_key_pair
from sybline.tls.outgoing import outgoing_context
from sybline_operator import limits
from sybline_operator.names import CLIENT_PORT, HTTP_PORT
from sybline_operator.tls.material import Ca, CertificateId, TlsKeyMaterial, certificate_id
from sybline_operator.tls.replacement import MemberTls

_SHOWN: Final = "sybline_tls_certificate_expiry_timestamp_seconds"
_TRUSTED: Final = "sybline_tls_trusted_ca_expiry_timestamp_seconds"
_CHUNK_BYTES: Final = 64 * 1024


class _ProbeError(Exception):
    """A member's certificate and trusted CAs could not be determined from its response."""


@dataclass(frozen=True, slots=True)
class Probe:
    """Probes members' TLS state, verifying their certificates with `context` against the name `host`."""

    context: ssl.SSLContext
    host: str

    def probe_all(self, addresses: Mapping[str, str]) -> dict[str, MemberTls]:
        """Return what each member serves and trusts. `addresses` maps members to pod IPs, or to "" without one."""
        if not addresses:
            return {}
        workers = min(len(addresses), limits.CONCURRENT_CALLS_MAX)
        with ThreadPoolExecutor(workers, thread_name_prefix="probe") as threads:
            found = threads.map(self._probe_member, addresses.values())
        return dict(zip(addresses, found, strict=True))

    def _probe_member(self, address: str) -> MemberTls:
        if not address:
            return MemberTls(trouble="its pod does not run")
        try:
            shown = self._fetch_served_certificate(address)
            page = self._read_metrics(address)
            return _parse_metrics(page, shown)
        except ssl.SSLCertVerificationError as error:
            return MemberTls(trouble=f"its certificate is not valid: {error.verify_message}")
        except (_ProbeError, TlsFileError) as error:
            return MemberTls(trouble=str(error))
        except (OSError, http.client.HTTPException, ValueError) as error:
            return MemberTls(trouble=f"does not respond: {_describe_probe_error(error)}")

    def _connect(self, address: str, port: int) -> ssl.SSLSocket:
        plain = socket.create_connection((address, port), timeout=limits.CONNECT_TIMEOUT_S)
        try:
            return self.context.wrap_socket(plain, server_hostname=self.host)
        except BaseException:  # Close the socket on any exception, including an exit.
            plain.close()
            raise

    def _fetch_served_certificate(self, address: str) -> CertificateId:
        with self._connect(address, CLIENT_PORT) as connection:
            der = connection.getpeercert(binary_form=True)
        assert der is not None  # the context requires it
        return certificate_id(x509.load_der_x509_certificate(der))

    def _read_metrics(self, address: str) -> str:
        ends_s = time.monotonic() + limits.TLS_PROBE_TIMEOUT_S
        with self._connect(address, HTTP_PORT) as connection:
            asking = http.client.HTTPConnection(self.host)
            asking.sock = connection
            asking.request("GET", "/metrics", headers={"Connection": "close"})
            answer = asking.getresponse()
            if answer.status != http.HTTPStatus.OK:
                raise _ProbeError(f"its metrics endpoint returns status {answer.status}")
            page = bytearray()
            while chunk := answer.read(_CHUNK_BYTES):
                page += chunk
                if len(page) > limits.METRICS_PAGE_BYTES_MAX or time.monotonic() > ends_s:
                    raise _ProbeError("its metrics response is too large or too slow")
        return page.decode()


def ssl_context_for_probes(authorities: Iterable[Ca], pair: TlsKeyMaterial) -> ssl.SSLContext:
    """Return a context that trusts only these CAs, and presents `pair` as its client certificate."""
    context = outgoing_context(ca_pem=b"".join(ca.pem for ca in authorities).decode())
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["h2", "http/1.1"])
    load_key_pair(context, pair.certificate, pair.key)
    return context


def _parse_metrics(page: str, shown: CertificateId) -> MemberTls:
    """Return a member's TLS state from its metrics `page` and the certificate `shown` on its client port."""
    marks: dict[tuple[str, str], set[CertificateId]] = {}
    # Parse only these lines: the page may be long. Names that clients chose may contain other line breaks than "\n".
    ours = "\n".join(line for line in page.split("\n") if line.startswith((_SHOWN, _TRUSTED)))
    for family in text_string_to_metric_families(f"{ours}\n"):
        for sample in family.samples:
            labels = sample.labels  # members of other versions may have other labels
            mark = CertificateId(labels.get("serial", ""), int(sample.value))
            marks.setdefault((family.name, labels.get("usage", "")), set()).add(mark)
    seen = marks.get((_SHOWN, "clients"), set()) | marks.get((_SHOWN, "peers"), set())
    trusted = marks.get((_TRUSTED, "clients"), set()) & marks.get((_TRUSTED, "peers"), set())
    return MemberTls(frozenset({shown} | seen), frozenset(trusted))


def _describe_probe_error(error: Exception) -> str:
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.lower().replace("_", " ")
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) or type(error).__name__
