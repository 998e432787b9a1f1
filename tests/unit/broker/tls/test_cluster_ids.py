"""Every cluster id that the settings allow gets certificates that members accept and that Go's TLS can read."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from sybline import limits
from sybline.cli.main import main
from sybline.clock import SystemClock
from sybline.config.settings import Settings
from sybline.config.tls_settings import load_tls
from sybline.tls.member_tls import MemberTls
from sybline.tls.peers import peer_identities, peer_identity
from tests.support.certificates import Authority, write_material

IDS = st.text("ab1._-", min_size=1, max_size=limits.CLUSTER_ID_BYTES_MAX)
ODD_IDS = ["orders.", ".a", "a..b", "..", "a" * 64]


@pytest.mark.slow
@given(IDS)
@example("orders.")
@example("a" * 64)
def test_host_of_the_certificate_uri_has_only_dns_labels_of_1_to_63_characters(cluster_id: str) -> None:
    """Go's crypto/x509 refuses empty labels; some releases also refuse labels of more than 63 characters."""
    host = urlsplit(peer_identity(cluster_id)).netloc
    assert not host or all(1 <= len(label) <= 63 for label in host.split("."))


@pytest.mark.slow
@given(IDS, IDS)
@example("a", "peer:a")
def test_different_cluster_ids_never_share_a_certificate_san_uri(one: str, other: str) -> None:
    assert (one == other) == bool(set(peer_identities(one)) & set(peer_identities(other)))


def test_ordinary_cluster_ids_keep_the_certificate_san_uri_of_release_0_1() -> None:
    for cluster_id in ("sybline", "orders-prod", "shop.orders", "my_cluster", "-a"):
        assert peer_identities(cluster_id) == (f"sybline://{cluster_id}/peer",)


def load(directory: Path, cluster_id: str) -> MemberTls:
    tls = {"enabled": True, "directory": directory}
    loaded = load_tls(Settings.model_validate({"member": {"cluster_id": cluster_id}, "tls": tls}), SystemClock())
    assert loaded is not None
    return loaded


@pytest.mark.slow
@pytest.mark.parametrize("cluster_id", ODD_IDS)
def test_current_and_release_0_1_certificates_interoperate_if_the_cluster_id_has_special_characters(
    tmp_path: Path, cluster_id: str
) -> None:
    assert main(["tls", "init", str(tmp_path), "--members=1", f"--cluster-id={cluster_id}"]) == 0
    ca = Authority()
    write_material(tmp_path / "old", ca.issue(identity=f"sybline://{cluster_id}/peer"), ca)
    new, old = load(tmp_path / "member-1", cluster_id), load(tmp_path / "old", cluster_id)
    for one, other in [(new, old), (old, new)]:
        uris = other.stores[1].material.certificate.uris
        assert one.peers.rejection_reason({"subjectAltName": [("URI", uri) for uri in uris]}) == ""
    assert "lacks the name URI:" in new.peers.rejection_reason({"subjectAltName": [("URI", "sybline://other/peer")]})
