"""How the operator finds out what members serve and trust: from real listeners, by handshakes and metrics pages."""

import base64
import ssl
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from typing import Any

import pytest

from sybline.service.validation import check_queue_name
from sybline.telemetry.exposition import Family, label_text, render_family
from sybline.telemetry.tls_metrics import render_tls_metrics
from sybline.tls.certificates import CertificateInfo
from sybline.tls.material import load_key_pair
from sybline_operator import limits
from sybline_operator.names import CLIENT_PORT, HTTP_PORT
from sybline_operator.tls.material import CertificateId, TlsKeyMaterial, key_material_from_secret_data
from sybline_operator.tls.members import _SHOWN, Probe, ssl_context_for_probes
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.stub_server import StubServer
from tests.support.waiting import HANG_S

HOST = "orders.shop.svc"
OLD, NEW = Authority(), Authority()


@pytest.fixture(autouse=True)
def _long_probe_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use a long timeout for slow machines. A closed port still fails immediately."""
    for longest in ("CONNECT_TIMEOUT_S", "TLS_PROBE_TIMEOUT_S"):
        monkeypatch.setattr(limits, longest, HANG_S)


def free_address() -> str:
    """Return a loopback address that no other process of tests uses, because the ports of members are fixed."""
    high, low = divmod(free_port(), 256)
    return f"127.{high}.{low}.1"


def material(ca: Authority, *others: Authority, host: str = HOST) -> TlsKeyMaterial:
    pair = ca.issue(hosts=(host,))
    found = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": b"".join(each.pem for each in (ca, *others))}
    return key_material_from_secret_data({key: base64.b64encode(value).decode() for key, value in found.items()})


@dataclass(frozen=True)
class Shown:
    """The fields of one usage that the broker's metrics read."""

    name: str
    of: TlsKeyMaterial
    successful_reloads: int = 0
    failed_reloads: int = 0

    @property
    def material(self) -> "Shown":
        return self

    @property
    def certificate(self) -> CertificateInfo:
        return _facts(self.of.leaf)

    @property
    def trusted(self) -> tuple[CertificateInfo, ...]:
        return tuple(_facts(ca.mark) for ca in self.of.authorities)


def _facts(mark: CertificateId) -> CertificateInfo:
    return CertificateInfo(mark.serial, "", 0.0, float(mark.not_after_s), ())


def page(clients: TlsKeyMaterial, peers: TlsKeyMaterial) -> str:
    return render_tls_metrics([Shown("clients", clients), Shown("peers", peers)])


@contextmanager
def member(serves: TlsKeyMaterial, metrics: str, *, status: int = 200, tls: bool = True) -> Iterator[str]:
    """Run a port for clients and a page of metrics, and yield the address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status)
            self.end_headers()
            self.wfile.write(metrics.encode())

        def log_message(self, *_: Any) -> None:
            """Suppress the request log."""

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_key_pair(context, serves.certificate, serves.key)
    address = free_address()
    with ExitStack() as stack:
        for port in (CLIENT_PORT, HTTP_PORT):
            server = stack.enter_context(StubServer((address, port), Handler))
            if tls:
                server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
            thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
            thread.start()
            stack.callback(thread.join)
            stack.callback(server.shutdown)
        yield address


def probe(trusting: TlsKeyMaterial) -> Probe:
    return Probe(ssl_context_for_probes(trusting.authorities, trusting), HOST)


def test_probe_reports_served_certificates_and_trusted_cas() -> None:
    serves = material(OLD, NEW)
    with member(serves, page(serves, serves)) as address:
        seen = probe(serves).probe_all({"orders-0": address})["orders-0"]
    assert seen.trouble == ""
    assert seen.shown == {serves.leaf}
    assert seen.trusted == {ca.mark for ca in serves.authorities}


def test_probe_reports_both_client_and_peer_certificates() -> None:
    first, second = material(OLD), material(OLD)
    with member(first, page(first, second)) as address:
        seen = probe(first).probe_all({"orders-0": address})["orders-0"]
    assert seen.shown == {first.leaf, second.leaf}


def test_ca_counts_as_trusted_only_if_trusted_for_both_clients_and_peers() -> None:
    both, one = material(OLD, NEW), material(OLD)
    with member(both, page(both, one)) as address:
        seen = probe(both).probe_all({"orders-0": address})["orders-0"]
    assert seen.trusted == {ca.mark for ca in one.authorities}


@pytest.mark.parametrize(
    ("serves", "trouble"),
    [
        (material(NEW), "its certificate is not valid: unable to get local issuer certificate"),
        (material(OLD, host="others.shop.svc"), "its certificate is not valid: Hostname mismatch"),
    ],
)
def test_a_certificate_that_cannot_be_verified_is_reported(serves: TlsKeyMaterial, trouble: str) -> None:
    with member(serves, page(serves, serves)) as address:
        seen = probe(material(OLD)).probe_all({"orders-0": address})["orders-0"]
    assert seen.trouble.startswith(trouble)


def test_probe_reports_a_separate_error_for_each_failing_member() -> None:
    serves = material(OLD)
    with (
        member(serves, page(serves, serves)) as good,
        member(serves, "", tls=False) as plain,
        member(serves, "", status=403) as closed,
    ):
        addresses = {"a": good, "b": plain, "c": closed, "d": free_address(), "e": ""}
        seen = probe(serves).probe_all(addresses)
    assert {name: found.trouble for name, found in seen.items()} == {
        "a": "",
        "b": "does not respond: wrong version number",
        "c": "its metrics endpoint returns status 403",
        "d": "does not respond: Connection refused",
        "e": "its pod does not run",
    }


def test_queue_name_cannot_inject_metric_lines() -> None:
    name = f"a\u2028{_SHOWN} b\u2029{_SHOWN}{{"
    check_queue_name(name)
    serves = material(OLD)
    queues = render_family(Family("sybline_bytes", "gauge", "_"), [(label_text(queue=name), 0)])
    with member(serves, queues + page(serves, serves)) as address:
        seen = probe(serves).probe_all({"orders-0": address})["orders-0"]
    assert seen.trouble == ""
    assert seen.shown == {serves.leaf}


def test_probe_reports_no_trusted_ca_if_the_member_exports_no_certificate_metrics() -> None:
    serves = material(OLD)
    with member(serves, "sybline_raft_term 3\n") as address:
        seen = probe(serves).probe_all({"orders-0": address})["orders-0"]
    assert seen.trusted == set()
