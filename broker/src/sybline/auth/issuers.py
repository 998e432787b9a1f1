"""Verifies JWTs against the issuers that a member trusts (ADR-0033).

Before its signature is verified, a token only selects among the configured issuers and their keys.
"""

import time
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import jwt
import msgspec

from sybline import limits
from sybline.auth.claims import (
    ClaimedPermissions,
    ClaimRules,
    KeysUnavailableError,
    LoginRejectedError,
    check_identity_name,
)
from sybline.auth.signing_keys import ALGORITHMS, KeyCache, SigningKey
from sybline.auth.tokens import hash_token
from sybline.clock import Clock
from sybline.conventions.identities import KUBERNETES, SERVICE_ACCOUNT_PREFIX
from sybline.state_machine.commands import ClientIdentity
from sybline.util.text import quote_for_log
from sybline.util.turn_budget import UNDER_WAY

_SKEW_MS: Final = 10_000  # An issuer's clock may be ahead by this much. An expiry gets no such grace.
_TIME_S_MAX: Final = 10**12
_CACHED_MAX: Final = 512  # A bearer token comes with every request.
_UNVERIFIED: Final[Any] = {"verify_signature": False}


@dataclass(frozen=True, slots=True)
class TrustedIssuer:
    """A token issuer's signing keys, and the rules for validating its claims."""

    keys: KeyCache
    audiences: Sequence[str]  # A token must have one of them.
    rules: ClaimRules | None = None  # With None, its subjects must be bound to users.
    audience_claim: str = "aud"
    subject_claims: Sequence[str] = ("sub", "client_id")
    outlives_token: bool = False  # An AMQP connection stays open after its token has expired.


class VerifiedToken(NamedTuple):
    issuer: TrustedIssuer
    identity: ClientIdentity
    expires_at_ms: int
    claimed: ClaimedPermissions | None


class TokenVerifier:
    """Verifies tokens against the trusted issuers, and caches recent results."""

    def __init__(self, issuers: Sequence[TrustedIssuer], clock: Clock) -> None:
        self.issuers = issuers
        self._clock = clock
        self._cached: OrderedDict[bytes, tuple[VerifiedToken, tuple[SigningKey, ...]]] = OrderedDict()

    async def verify(self, token: str) -> VerifiedToken:
        """Return the verified content of a token, or raise LoginRejectedError."""
        if len(token) > limits.JWT_BYTES_MAX:
            raise LoginRejectedError(f"the token has {len(token)} bytes, and the limit is {limits.JWT_BYTES_MAX}")
        digest = hash_token(token)
        verified, keys = self._cached.get(digest, (None, None))
        if verified is None or keys is not verified.issuer.keys.keys:
            await UNDER_WAY.wait_for_loop_budget()
            verified = await self._verify_uncached(token)
            self._cached[digest] = verified, verified.issuer.keys.keys
            if len(self._cached) > _CACHED_MAX:
                self._cached.popitem(last=False)
        if verified.expires_at_ms <= self._clock.wall_ms():
            subject, when = quote_for_log(verified.identity.subject), _format_time(verified.expires_at_ms)
            raise LoginRejectedError(f"the token of {subject} expired at {when}")
        return verified

    async def _verify_uncached(self, token: str) -> VerifiedToken:
        header, claims = _decode_unverified(token)
        if header.get("alg") not in ALGORITHMS:
            raise LoginRejectedError(
                f"the algorithm {quote_for_log(header.get('alg'))} is not one of {', '.join(ALGORITHMS)}"
            )
        issuer = self._select_issuer(claims)
        if issuer.keys.issuers and claims.get("iss") not in issuer.keys.issuers:  # Kubernetes may have a new URL.
            await issuer.keys.refresh_on_demand()
        try:
            _check_signature(token, header, issuer.keys)
        except LoginRejectedError:  # The issuer may have a new key.
            await issuer.keys.refresh_on_demand()
            await UNDER_WAY.wait_for_loop_budget()
            _check_signature(token, header, issuer.keys)
        return self._validate_claims(claims, issuer)

    def _select_issuer(self, claims: Mapping[str, Any]) -> TrustedIssuer:
        """Select the token's issuer.

        Kubernetes tokens are recognised by their subject, because the issuer URL is unknown until the API server has
        responded.
        """
        named = claims.get("iss")
        own = next((each for each in self.issuers if each.keys.name == named != KUBERNETES), None)
        if str(claims.get("sub")).startswith(SERVICE_ACCOUNT_PREFIX):
            for each in self.issuers:
                if each.keys.name == KUBERNETES and (own is None or named in each.keys.issuers):
                    return each
        if own is None:
            trusted = ", ".join(each.keys.name for each in self.issuers)
            raise LoginRejectedError(f"the issuer {quote_for_log(named)} is not trusted; trusted: {trusted}")
        return own

    def _validate_claims(self, claims: Mapping[str, Any], issuer: TrustedIssuer) -> VerifiedToken:
        if claims.get("iss") not in issuer.keys.issuers:
            raise LoginRejectedError(
                f"the issuer {quote_for_log(claims.get('iss'))} is not {quote_for_log(issuer.keys.issuer)}"
            )
        if (claim := next((each for each in issuer.subject_claims if each in claims), None)) is None:
            expected = f"{'neither' if issuer.subject_claims[1:] else 'no'} {' nor '.join(issuer.subject_claims)}"
            raise LoginRejectedError(
                f"the token lacks a subject claim: it has {expected}, only {quote_for_log([*claims])}; "
                "see oidc.subject_claims"
            )
        if not isinstance(subject := claims[claim], str):
            raise LoginRejectedError(f"the token's claim {claim} must be a string, not {quote_for_log(subject)}")
        check_identity_name(subject, claim)
        about, audience = f"the token of {quote_for_log(subject)}", claims.get(issuer.audience_claim)
        if not any(each in issuer.audiences for each in (audience if isinstance(audience, list) else [audience])):
            expected = f"{' or '.join(map(quote_for_log, issuer.audiences))}, in the claim {issuer.audience_claim}"
            raise LoginRejectedError(f"{about} has the audience {quote_for_log(audience)}, not {expected}")
        expires_at_ms = _read_time_ms(claims.get("exp"), f"{about} has no valid exp")
        valid_from_ms = _read_time_ms(claims.get("nbf", 0), f"{about} has an invalid nbf")
        if valid_from_ms > self._clock.wall_ms() + _SKEW_MS:
            raise LoginRejectedError(f"{about} is not valid yet: its nbf is {_format_time(valid_from_ms)}")
        claimed = None if issuer.rules is None else issuer.rules.read(claims, subject)
        return VerifiedToken(issuer, ClientIdentity(issuer.keys.name, subject), expires_at_ms, claimed)


def _decode_unverified(token: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return a JWT's header and claims without verifying it.

    The claims are parsed with msgspec because it rejects lone surrogates, which the Raft log cannot store.
    """
    try:
        parts = jwt.api_jws.decode_complete(token, options=_UNVERIFIED)
        return parts["header"], msgspec.json.decode(parts["payload"], type=dict[str, Any])
    except jwt.PyJWTError, msgspec.DecodeError, ValueError, RecursionError:
        raise LoginRejectedError("the token is not a well-formed JWT") from None


def _check_signature(token: str, header: Mapping[str, Any], cache: KeyCache) -> None:
    if not cache.issuer:
        raise KeysUnavailableError(f"this member has no signing keys for {cache.name}: {cache.problem}")
    algorithm, kid = header["alg"], header.get("kid")
    keys = [each.key for each in cache.keys if algorithm in each.algorithms and (not kid or each.kid in (kid, None))]
    if not keys:
        stale = f"; the last refresh failed: {cache.problem}" if cache.problem else ""
        raise LoginRejectedError(f"{cache.name} has no signing key {quote_for_log(kid)} for {algorithm}{stale}")
    if not any(_is_signed_by(token, key, algorithm) for key in keys):
        raise LoginRejectedError(f"the signature does not match the key {quote_for_log(kid)} of {cache.name}")


def _is_signed_by(token: str, key: Any, algorithm: str) -> bool:
    try:
        jwt.api_jws.decode_complete(token, jwt.Key.load(key, algorithm))
    except jwt.PyJWTError:
        return False
    return True


def _read_time_ms(seconds: object, problem: str) -> int:
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 <= seconds < _TIME_S_MAX:
        raise LoginRejectedError(problem)
    return int(seconds * 1000)


def _format_time(time_ms: int) -> str:
    """Format an absolute time. A relative one would defeat the log's suppression of repeated messages."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time_ms // 1000))  # `datetime` ends with the year 9999.
