"""Builds the verifiers for tokens and client certificates. Their modules take 10 MB of RAM, so imports are lazy."""

from functools import partial
from typing import TYPE_CHECKING

from sybline.clock import Clock
from sybline.config.settings import OidcSection, ServiceAccountsSection, Settings
from sybline.config.values import split_claim_values, split_role_mappings
from sybline.conventions.identities import KUBERNETES
from sybline.tls.files import TlsFileError, read_file

if TYPE_CHECKING:
    from sybline.auth.client_certificates import CertificateReader
    from sybline.auth.issuers import TokenVerifier, TrustedIssuer
    from sybline.tls.member_tls import MemberTls


def load_token_verifier(settings: Settings, clock: Clock) -> "TokenVerifier | None":
    """Return the JWT verifier, or None if no issuer is configured. This makes no network request.

    Raises:
        TlsFileError: a file is missing, or cannot be used.
    """
    issuers = [_load_oidc_issuer(settings.oidc, clock)] if settings.oidc.issuer else []
    if settings.service_accounts.audience:
        issuers.append(_load_kubernetes_issuer(settings.service_accounts, clock))
    if not issuers:
        return None
    from sybline.auth.issuers import TokenVerifier

    return TokenVerifier(issuers, clock)


def _load_oidc_issuer(oidc: OidcSection, clock: Clock) -> "TrustedIssuer":
    from sybline.auth import claims, https, issuers, signing_keys
    from sybline.tls.certificates import parse_certificates

    if oidc.ca_file is not None:
        parse_certificates(read_file(oidc.ca_file), oidc.ca_file)
    if (path := oidc.jwks_file) is None:
        source = partial(signing_keys.fetch_keys, oidc.issuer, oidc.jwks_url, https.HttpsClient(oidc.ca_file))
        keys = signing_keys.KeyCache(oidc.issuer, source, clock)
    else:
        try:
            signing_keys.parse_keys(https.parse_json_object(read_file(path), "oidc.jwks_file"))
        except https.ProviderError as error:
            raise TlsFileError(f"{path}: {error}") from error
        source = partial(signing_keys.read_key_file, oidc.issuer, path)
        keys = signing_keys.KeyCache(oidc.issuer, source, clock, refresh_s=signing_keys.RETRY_S)
    prefix = "" if oidc.scope_prefix == "none" else oidc.scope_prefix or f"{oidc.audience}."
    roles = [claims.RoleMapping(*each) for each in split_role_mappings(oidc.roles)]
    rules = claims.ClaimRules(
        prefix, oidc.scopes_claim, oidc.username_claim, oidc.roles_claim, roles, oidc.scope_permissions
    )
    audiences, subject_claims = split_claim_values(oidc.extra_audiences), split_claim_values(oidc.subject_claims)
    return issuers.TrustedIssuer(keys, (oidc.audience, *audiences), rules, oidc.audience_claim, subject_claims)


def _load_kubernetes_issuer(section: ServiceAccountsSection, clock: Clock) -> "TrustedIssuer":
    from sybline.auth import https, issuers, signing_keys

    client = https.HttpsClient(section.directory / "ca.crt", uses_proxy=False)
    token_file, audience = section.directory / "token", section.audience
    source = partial(signing_keys.fetch_kubernetes_keys, section.api_url, client, token_file, audience)
    keys = signing_keys.KeyCache(KUBERNETES, source, clock)
    return issuers.TrustedIssuer(keys, (audience,), outlives_token=section.outlive_token)


def build_certificate_reader(settings: Settings, tls: "MemberTls | None") -> "CertificateReader | None":
    """Return the reader of client certificate identities, or None if certificate login is off."""
    if tls is None or settings.tls.client_login == "none":
        return None
    from sybline.auth.client_certificates import CertificateReader

    return CertificateReader(
        settings.tls.client_login, tls.peer_identities, lambda: [each.material.pem for each in tls.stores]
    )
