"""Certificates, keys and CAs that would fail a handshake are rejected when they are loaded."""

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import ExtendedKeyUsageOID
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from sybline import limits
from sybline.clock import SystemClock
from sybline.config.settings import TlsSection
from sybline.config.tls_settings import client_files, peer_files
from sybline.tls.files import TlsFileError, TlsFiles
from sybline.tls.material import TlsRequirements
from sybline.tls.peers import PeerTls
from sybline.tls.store import TlsStore
from tests.support.certificates import DAY_S, IDENTITY, Authority, Pair, files_in, material, write_material

CLIENTS = TlsRequirements("clients", ssl.TLSVersion.TLSv1_2, ssl.CERT_OPTIONAL)
PEERS = TlsRequirements("peers", ssl.TLSVersion.TLSv1_3, ssl.CERT_REQUIRED, (IDENTITY,))


def load(files: TlsFiles, usage: TlsRequirements = PEERS) -> TlsStore:
    store = TlsStore(files, usage, SystemClock())
    store.load()
    return store


def reason(files: TlsFiles, usage: TlsRequirements = PEERS) -> str:
    with pytest.raises(TlsFileError) as error:
        load(files, usage)
    text = str(error.value)
    assert "\n" not in text
    return text


@pytest.fixture
def ca() -> Authority:
    return Authority()


@pytest.mark.parametrize("usage", [CLIENTS, PEERS], ids=lambda usage: usage.name)
def test_valid_certificates_are_accepted(tmp_path: Path, ca: Authority, usage: TlsRequirements) -> None:
    pair = ca.issue()
    now = load(write_material(tmp_path, pair, ca), usage).material
    assert now.certificate.serial == pair.serial
    assert now.certificate.uris == (IDENTITY,)
    assert len(now.trusted) == 1
    assert (now.listening.minimum_version, now.dialling.check_hostname) == (usage.minimum, True)


@pytest.mark.parametrize("usage", [CLIENTS, PEERS], ids=lambda usage: usage.name)
@pytest.mark.parametrize(
    ("times", "said"),
    [
        ({"starts_s": -2 * DAY_S, "ends_s": -60.0}, "the certificate expired on 20"),
        ({"starts_s": 3600.0}, "the certificate is not valid before 20"),
    ],
)
def test_certificate_outside_its_validity_period_is_rejected(
    tmp_path: Path, ca: Authority, usage: TlsRequirements, times: dict[str, float], said: str
) -> None:
    files = write_material(tmp_path, ca.issue(**times), ca)
    assert reason(files, usage).startswith(f"{files.certificate}: {said}")


@pytest.mark.parametrize("usage", [CLIENTS, PEERS], ids=lambda usage: usage.name)
def test_a_certificate_of_another_ca_is_rejected(tmp_path: Path, ca: Authority, usage: TlsRequirements) -> None:
    files = write_material(tmp_path, Authority().issue(), ca)
    assert reason(files, usage) == (
        f"{files.certificate}: failed verification against the CA in {files.ca}: unable to get local issuer certificate"
    )


def test_a_key_of_another_certificate_is_rejected(tmp_path: Path, ca: Authority) -> None:
    files = write_material(tmp_path, Pair(ca.issue().certificate, ca.issue().key), ca)
    assert reason(files) == f"{files.key}: the private key does not match the certificate"


def test_an_encrypted_key_is_rejected_and_no_password_is_asked_for(tmp_path: Path, ca: Authority) -> None:
    key = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"password"),
    )
    files = write_material(tmp_path, Pair(ca.issue().certificate, key), ca)
    assert reason(files) == f"{files.key}: the key is encrypted; an unencrypted one is needed"


def test_a_kind_of_key_that_grpc_cannot_use_is_rejected(tmp_path: Path, ca: Authority) -> None:
    key = ed25519.Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    files = write_material(tmp_path, Pair(ca.issue().certificate, key), ca)
    assert reason(files).startswith(f"{files.key}: unsupported key type or size; use P-256")


@pytest.mark.parametrize("name", ["ca-cert.pem", "cert.pem", "key.pem"])
@pytest.mark.parametrize(
    ("change", "said"),
    [
        (lambda path: path.unlink(), "No such file or directory"),
        (lambda path: path.write_bytes(b""), "does not hold"),
        (lambda path: path.write_bytes(path.read_bytes()[:-60]), "does not hold"),
        (lambda path: path.write_bytes(b"#" * (limits.TLS_FILE_BYTES_MAX + 1)), "larger than"),
    ],
)
def test_a_missing_or_damaged_file_is_reported(
    tmp_path: Path, ca: Authority, name: str, change: Callable[[Path], object], said: str
) -> None:
    files = write_material(tmp_path, ca.issue(), ca)
    change(tmp_path / name)
    assert reason(files).startswith(f"{tmp_path / name}: {said}")


def test_all_missing_files_are_reported_at_once(tmp_path: Path) -> None:
    missing = "No such file or directory"
    files = files_in(tmp_path)
    assert reason(files) == f"{files.certificate}: {missing}; {files.key}: {missing}; {files.ca}: {missing}"


@pytest.mark.parametrize("name", ["ca-cert.pem", "cert.pem"])
def test_file_truncated_after_its_first_certificate_is_rejected(tmp_path: Path, ca: Authority, name: str) -> None:
    """Otherwise a member would silently trust fewer CAs than intended."""
    files = write_material(tmp_path, ca.issue(), ca)
    path = tmp_path / name
    path.write_bytes(path.read_bytes() + Authority().pem[:200])
    assert reason(files) == f"{path}: is truncated: a PEM block in it has no END line"


def test_a_certificate_of_an_unknown_version_is_rejected(tmp_path: Path, ca: Authority) -> None:
    pair = ca.issue()
    der = ssl.PEM_cert_to_DER_cert(pair.certificate.decode())
    changed = der.replace(b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x21", 1)
    pem = ssl.DER_cert_to_PEM_cert(changed).encode()
    files = write_material(tmp_path, Pair(pem, pair.key), ca)
    assert reason(files) == f"{files.certificate}: does not hold PEM certificates"


@pytest.mark.parametrize("identity", ["", "sybline://other/peer", "sybline://sybline/client"])
def test_peer_certificate_without_the_clusters_uri_in_its_subject_alt_names_is_rejected(
    tmp_path: Path, ca: Authority, identity: str
) -> None:
    files = write_material(tmp_path, ca.issue(identity=identity), ca)
    assert "needs the subject alternative name URI:sybline://sybline/peer" in reason(files)
    assert load(files, CLIENTS).material.certificate.uris == ((identity,) if identity else ())


@pytest.mark.parametrize("purpose", [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
def test_member_certificate_needs_client_and_server_usage(tmp_path: Path, ca: Authority, purpose: object) -> None:
    files = write_material(tmp_path, ca.issue(purposes=[purpose]), ca)
    assert "unsuitable certificate purpose" in reason(files) or "unsupported" in reason(files)


def test_client_ca_may_differ_from_the_server_ca(tmp_path: Path, ca: Authority) -> None:
    clients = Authority()
    write_material(tmp_path, ca.issue(), ca)
    (tmp_path / "clients.pem").write_bytes(clients.pem)
    section = TlsSection(directory=tmp_path, client_ca_file=tmp_path / "clients.pem")
    store = load(client_files(section), CLIENTS)
    assert store.material.pem.trusted == clients.pem
    assert load(peer_files(section)).material.pem.trusted == ca.pem


def test_peer_tls_paths_default_to_the_client_paths_and_then_to_the_tls_directory(tmp_path: Path) -> None:
    assert client_files(TlsSection(directory=tmp_path)) == files_in(tmp_path)
    assert peer_files(TlsSection(directory=tmp_path)) == files_in(tmp_path)
    section = TlsSection(directory=tmp_path, cert_file=Path("c"), key_file=Path("k"), peer_ca_file=Path("p"))
    ca = tmp_path / "ca-cert.pem"
    assert client_files(section) == TlsFiles(Path("c"), Path("k"), ca, ca)
    assert peer_files(section) == TlsFiles(Path("c"), Path("k"), Path("p"), Path("p"))


@pytest.mark.parametrize(
    ("names", "is_member"),
    [
        ((("URI", IDENTITY),), True),
        ((("DNS", "localhost"), ("URI", "x:y"), ("URI", IDENTITY)), True),
        ((("URI", IDENTITY + "/"),), False),
        ((("URI", IDENTITY.upper()),), False),
        ((("DNS", IDENTITY),), False),
        ((), False),
    ],
)
def test_member_uri_in_the_subject_alt_names_must_match_exactly(
    names: tuple[tuple[str, str], ...], is_member: bool, tmp_path: Path, ca: Authority
) -> None:
    tls = PeerTls(load(write_material(tmp_path, ca.issue(), ca)), (IDENTITY,))
    assert (tls.rejection_reason({"subjectAltName": names}) == "") == is_member
    assert tls.rejection_reason({}) == tls.rejection_reason(None) != ""


# --- foreign bytes ---
_CA = Authority()
_GOOD = material(_CA.issue(), _CA)


# What is still parsed today, with a warning, will be an error of parsing one day: either is right.
@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
@settings(max_examples=150, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(name=st.sampled_from(sorted(_GOOD)), at=st.floats(0, 1, exclude_max=True), flip=st.integers(1, 255))
def test_corrupt_byte_never_causes_an_unexpected_exception(tmp_path: Path, name: str, at: float, flip: int) -> None:
    for each, content in _GOOD.items():
        changed = bytearray(content)
        if each == name:
            changed[int(at * len(content))] ^= flip
        (tmp_path / each).write_bytes(changed)
    store = TlsStore(files_in(tmp_path), PEERS, SystemClock())
    try:
        store.load()
    except TlsFileError as error:
        assert str(tmp_path) in str(error)  # noqa: PT017 - either outcome is right
