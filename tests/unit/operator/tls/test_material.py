"""Validation, issuing and renewal of certificates in the operator."""

import base64
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_der_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline.tls import signing
from sybline.tls.certificates import parse_certificates
from sybline.tls.files import TlsFileError
from sybline.tls.signing import is_signed_by, new_ca_name, sign_ca
from sybline_operator.manifests.certificates import certificate, host_names, required_host_names
from sybline_operator.tls.checking import SOURCE_AUTHORITIES_MAX, check_usable, is_valid_for_host
from sybline_operator.tls.material import TlsKeyMaterial, key_material_from_secret_data
from sybline_operator.tls.self_signed import (
    CertificateParameters,
    ca_from_secret_data,
    ca_to_secret_data,
    find_due_renewals,
    generate_ca,
    issue_member_certificate,
)
from tests.support.certificates import DAY_S, PEM_SPELLINGS, Authority, Pair
from tests.unit.operator.desired import NAMES, wanted

WILDCARD = "*.orders-peers.shop.svc"
HOSTS = (NAMES.client_host, WILDCARD)
CA = Authority()
OTHER = Authority()
OLD_KEY = (
    "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgPpCNbw/cSOjUstLagrPJYvc8eNXvaIp5xJ6N5yeh4kGhRANCAAT6"
    "xmzFFmYiO3g7sa5z2sHWGZrUo5qbaPKUpZJoSgmDZ/IdIclZ7+v/GdO6X5OfmGHwJ8+rHLATM3uYo/QG+X3H"
)
OLD_ROOT = (
    "MIIBGjCBwQIULAQ8X7S3BHgbt2bWx0QzwekgyeYwCgYIKoZIzj0EAwIwDzENMAsGA1UEAwwEcm9vdDAgFw0yNjEyMjMwNzA0MjNa"
    "GA8yMTI2MTEyOTA3MDQyM1owDzENMAsGA1UEAwwEcm9vdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABPrGbMUWZiI7eDuxrnPa"
    "wdYZmtSjmpto8pSlkmhKCYNn8h0hyVnv6/8Z07pfk5+YYfAnz6scsBMze5ij9Ab5fccwCgYIKoZIzj0EAwIDSAAwRQIgEt5QK1/1"
    "dw4NAaE6jUJgL8OmnJyYsChHH0D4Y0rnnLICIQCXZguwdMxhN0YfxPM1YP3zvga7eF4Bx5AZgirsQnuA0Q=="
)


def data(pair: Pair, *authorities: Authority) -> dict[str, str]:
    found = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": b"".join(each.pem for each in authorities)}
    return {key: base64.b64encode(value).decode() for key, value in found.items()}


def issue(ca: Authority = CA, **changes: object) -> Pair:
    said = {"hosts": HOSTS, "identity": NAMES.peer_identity, **changes}
    return ca.issue(**said)


def check(found: dict[str, str]) -> TlsKeyMaterial:
    material = key_material_from_secret_data(found)
    check_usable(
        material,
        identity=NAMES.peer_identity,
        hosts=required_host_names(wanted()),
        now_s=datetime.now(UTC).timestamp(),  # noqa: TID251 - OpenSSL looks at the real time, too
    )
    return material


def test_valid_secret_is_accepted_unchanged() -> None:
    pair = issue()
    material = check(data(pair, CA))
    assert material.leaf.serial == pair.serial
    assert len(material.anchors) == 1


@pytest.mark.parametrize(
    ("found", "reason"),
    [
        (
            lambda: {**data(issue(), CA), "tls.key": data(issue(), CA)["tls.key"]},
            "tls.key: the private key does not match",
        ),
        (lambda: {k: v for k, v in data(issue(), CA).items() if k != "ca.crt"}, "ca.crt: is missing"),
        (lambda: {**data(issue(), CA), "tls.crt": ""}, "tls.crt: is missing"),
        (lambda: {**data(issue(), CA), "tls.crt": "bm9uc2Vuc2U="}, "tls.crt: does not hold PEM"),
        (lambda: {**data(issue(), CA), "tls.crt": "%"}, "tls.crt: is "),
        (lambda: data(issue(ends_s=-60.0), CA), "tls.crt: the certificate expired"),
        (lambda: data(issue(starts_s=DAY_S), CA), "tls.crt: the certificate is not valid before"),
        (lambda: data(issue(), OTHER), "tls.crt: failed verification against the CA in ca.crt"),
        (
            lambda: data(issue(identity="sybline://shop.others/peer"), CA),
            "needs the subject alternative name URI:sybline://shop.orders/peer",
        ),
        (
            lambda: data(issue(hosts=(NAMES.client_host,)), CA),
            "lacks the subject alternative names orders-0.orders-peers.shop.svc, ",
        ),
        (lambda: data(issue(hosts=(WILDCARD,)), CA), "lacks the subject alternative names orders.shop.svc$"),
        (lambda: data(issue(purposes=(ExtendedKeyUsageOID.SERVER_AUTH,)), CA), "tls.crt: failed verification"),
        (
            lambda: data(issue(), CA, *(Authority() for _ in range(SOURCE_AUTHORITIES_MAX))),
            "it has 9 CAs, but may have 8 at most",
        ),
    ],
)
def test_unusable_certificates_are_rejected(found: Callable[[], dict[str, str]], reason: str) -> None:
    with pytest.raises(TlsFileError, match=reason):
        check(found())


@pytest.mark.parametrize("spelling", PEM_SPELLINGS)
def test_user_provided_pem_is_normalized(spelling: str) -> None:
    plain = data(issue(), CA)
    spell = PEM_SPELLINGS[spelling]
    spelt = {key: base64.b64encode(spell(base64.b64decode(value))).decode() for key, value in plain.items()}
    assert spelt != plain
    assert check(spelt).to_data() == plain


def test_errors_do_not_mention_temporary_files() -> None:
    with pytest.raises(TlsFileError) as refused:
        check(data(issue(ends_s=-60.0), CA))
    assert "/" not in str(refused.value)


def test_secret_may_contain_additional_cas() -> None:
    material = check(data(issue(), CA, OTHER))
    assert len(material.authorities) == 2
    assert len(material.anchors) == 1


@pytest.mark.parametrize(
    ("host", "has_it"),
    [
        ("orders.shop.svc", True),
        ("ORDERS.shop.svc", True),
        ("orders-2.orders-peers.shop.svc", True),
        ("a.orders-2.orders-peers.shop.svc", False),
        ("orders-peers.shop.svc", False),
        ("10.1.2.3", True),
        ("10.1.2.4", False),
    ],
)
def test_certificate_host_matching_ignores_case_and_supports_single_label_wildcards_and_ips(
    host: str, has_it: bool
) -> None:
    pair = issue(hosts=(*HOSTS, "10.1.2.3"))
    assert is_valid_for_host(x509.load_pem_x509_certificate(pair.certificate), host) is has_it


def test_cert_manager_request_has_all_required_names() -> None:
    names = ["mq.test", "10.0.0.7"]
    desired = wanted(tls={"mode": "CertManager", "issuerRef": {"name": "ca"}, "extraNames": names})
    spec = certificate(desired)["spec"]
    assert spec["secretName"] == "orders-issued"
    assert spec["issuerRef"] == {"name": "ca", "kind": "Issuer", "group": "cert-manager.io"}
    assert spec["uris"] == ["sybline://shop.orders/peer"]
    assert {"orders.shop.svc", WILDCARD, "mq.test"} <= set(spec["dnsNames"])
    assert spec["ipAddresses"] == ["10.0.0.7"]


# --- our own CA ---
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def terms(duration: int = 100, renew_before: int = 30, ca_duration: int = 1_000) -> CertificateParameters:
    """Return certificate lifetimes, given in hours."""
    return CertificateParameters(
        "Sybline member",
        host_names(wanted()),
        NAMES.peer_identity,
        timedelta(hours=duration),
        timedelta(hours=renew_before),
        timedelta(hours=ca_duration),
    )


def test_operator_issued_certificates_are_valid_for_members() -> None:
    now = datetime.now(UTC)  # noqa: TID251 - OpenSSL looks at the real time, too
    authority = generate_ca(terms(), now)
    material = issue_member_certificate(authority, terms(), now)
    check(material.to_data())


def test_non_ca_certificate_is_rejected_as_the_cluster_ca() -> None:
    """cert-manager makes such a certificate without `isCA`. Members would accept no certificate that it signed."""
    with pytest.raises(TlsFileError, match=r"tls\.crt: the certificate is not a CA certificate"):
        ca_from_secret_data(data(issue(), CA))


def test_x509_v1_root_is_accepted_as_a_ca() -> None:
    """This one was made by `openssl x509 -req -signkey`, and ends in 2126. No library of these tests can make one."""
    key = load_der_private_key(base64.b64decode(OLD_KEY), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    ca = x509.load_der_x509_certificate(base64.b64decode(OLD_ROOT))
    assert ca.version is x509.Version.v1
    now = datetime.now(UTC)  # noqa: TID251 - OpenSSL looks at the real time, too
    authority = ca_from_secret_data(ca_to_secret_data(signing.Authority(ca, key)))
    check(issue_member_certificate(authority, terms(), now).to_data())


def test_ca_certificate_and_key_round_trip_through_secret_data() -> None:
    authority = generate_ca(terms(), NOW)
    again = ca_from_secret_data(ca_to_secret_data(authority))
    assert again.certificate == authority.certificate
    assert again.key.private_numbers() == authority.key.private_numbers()


def test_user_ca_may_have_a_key_type_that_members_do_not_support() -> None:
    """gRPC cannot sign with a P-521 key, but it verifies certificates that a P-521 CA has signed."""
    key = ec.generate_private_key(ec.SECP521R1())
    now = datetime.now(UTC)  # noqa: TID251 - OpenSSL looks at the real time, too
    ca = sign_ca(key, new_ca_name(), now=now, ends=now + timedelta(days=9))
    authority = ca_from_secret_data(ca_to_secret_data(signing.Authority(ca, key)))
    check(issue_member_certificate(authority, terms(), now).to_data())


@pytest.mark.parametrize(
    ("changed", "hours", "asked", "settled", "due"),
    [
        (terms(), 0, False, True, (False, False)),
        (terms(), 69, False, True, (False, False)),
        (terms(), 70, False, True, (False, True)),  # 30 hours are left
        (terms(), 0, True, True, (True, True)),
        (terms(), 0, True, False, (False, False)),  # another replacement is under way
        (terms(duration=50), 0, False, True, (False, True)),  # it lasts longer than the terms say
        (terms(duration=1_000, ca_duration=2_000), 70, False, True, (True, True)),  # it would outlive the CA
        (terms(duration=1_000, ca_duration=2_000), 70, False, False, (False, True)),
        (terms(), 1_000, False, False, (True, True)),  # the CA ended
    ],
)
def test_certificate_renewal_is_triggered_by_age_or_by_changed_settings_or_on_request(
    changed: CertificateParameters, hours: int, asked: bool, settled: bool, due: tuple[bool, bool]
) -> None:
    authority = generate_ca(terms(), NOW)
    issued = issue_member_certificate(authority, terms(), NOW)
    found = find_due_renewals(
        authority, issued, changed, NOW + timedelta(hours=hours), is_asked=asked, may_rotate=settled
    )
    assert (found.authority, found.leaf) == due


def test_certificate_is_reissued_when_names_or_ca_change() -> None:
    authority, other = generate_ca(terms(), NOW), generate_ca(terms(), NOW)
    issued = issue_member_certificate(authority, terms(), NOW)
    more = CertificateParameters(
        "Sybline member",
        [*host_names(wanted()), "mq.test"],
        NAMES.peer_identity,
        terms().duration,
        terms().renew_before,
        terms().ca_duration,
    )
    assert find_due_renewals(authority, issued, more, NOW, is_asked=False, may_rotate=True).leaf
    assert find_due_renewals(other, issued, terms(), NOW, is_asked=False, may_rotate=True).leaf


def test_certificate_that_expires_with_its_ca_is_not_reissued_repeatedly() -> None:
    authority = generate_ca(terms(duration=60, ca_duration=80), NOW)
    later = NOW + timedelta(hours=50)
    issued = issue_member_certificate(authority, terms(), later)
    due = find_due_renewals(authority, issued, terms(), later + timedelta(minutes=1), is_asked=False, may_rotate=False)
    assert not due.leaf


@pytest.mark.slow
@settings(max_examples=30, deadline=None)
@given(
    duration=st.integers(10, 100),
    share=st.integers(1, 9),
    factor=st.integers(11, 60),
    steps=st.lists(st.integers(1, 100), min_size=5, max_size=40),
)
def test_with_regular_reconciles_no_certificate_expires_or_outlives_its_ca(
    duration: int, share: int, factor: int, steps: list[int]
) -> None:
    """Each step is a share of the time in which a renewal is due."""
    renew_before = max(1, duration * share // 10)
    given_terms = terms(duration, renew_before, max(duration + 1, duration * factor // 10))
    now = NOW
    authority = generate_ca(given_terms, now)
    issued = issue_member_certificate(authority, given_terms, now)
    for step in steps:
        now += timedelta(hours=renew_before) * step / 101
        due = find_due_renewals(authority, issued, given_terms, now, is_asked=False, may_rotate=True)
        if due.authority:
            authority = generate_ca(given_terms, now)
        if due.leaf:
            issued = issue_member_certificate(authority, given_terms, now)
        leaf, *_ = parse_certificates(issued.certificate, Path("tls.crt"))
        assert is_signed_by(leaf, authority.certificate)
        assert now < leaf.not_valid_after_utc <= authority.certificate.not_valid_after_utc
