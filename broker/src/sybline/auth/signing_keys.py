"""Fetches and caches the public keys of an issuer."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

import jwt
import structlog
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from sybline.auth.https import DISCOVERY_PATH, HttpsClient, ProviderError, parse_json_object
from sybline.clock import Clock
from sybline.tls.files import TlsFileError, read_file
from sybline.util.text import quote_for_log

log = structlog.get_logger(__name__)

REFRESH_S: Final = 60.0  # A withdrawn key is accepted for this long.
RETRY_S: Final = 5.0  # The pause after a failure, and between two refreshes that tokens cause.
_LOGIN_WAIT_S: Final = 3.0
_ISSUER_NAMES_MAX: Final = 3
_RSA_BITS_MIN: Final = 2_048
_RSA_ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
_CURVE_ALGORITHMS: Final = {"secp256r1": "ES256", "secp384r1": "ES384", "secp521r1": "ES512"}
ALGORITHMS: Final = (*_RSA_ALGORITHMS, *_CURVE_ALGORITHMS.values(), "EdDSA")

KeySource: TypeAlias = Callable[[], Awaitable[tuple[str, Mapping[str, Any]]]]  # Returns the issuer and its JWKS.


class SigningKey(NamedTuple):
    kid: object
    algorithms: tuple[str, ...]
    key: Any


def parse_keys(jwks: Mapping[str, Any]) -> tuple[SigningKey, ...]:
    """Return the usable keys of a JWKS. Providers list others too, such as keys for encryption (RFC 7517)."""
    if not isinstance(listed := jwks.get("keys"), list):
        raise ProviderError("the JSON Web Key Set has no `keys` array")
    return tuple(key for each in listed if isinstance(each, dict) for key in _parse_key(each))


def _parse_key(jwk: dict[str, Any]) -> Iterator[SigningKey]:
    if "alg" in jwk and jwk["alg"] not in ALGORITHMS:
        return
    try:
        key = jwt.PyJWK(jwk).key
    except jwt.PyJWTError, ValueError, TypeError, KeyError:
        return
    fitting: tuple[str, ...] = ()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size >= _RSA_BITS_MIN:
        fitting = _RSA_ALGORITHMS
    elif isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVE_ALGORITHMS:
        fitting = (_CURVE_ALGORITHMS[key.curve.name],)
    elif isinstance(key, ed25519.Ed25519PublicKey):
        fitting = ("EdDSA",)
    if jwk.get("use", "sig") == "sig" and (allowed := tuple(each for each in fitting if jwk.get("alg", each) == each)):
        yield SigningKey(jwk.get("kid"), allowed, key)


# --- sources ---
async def read_key_file(issuer: str, path: Path) -> tuple[str, Mapping[str, Any]]:
    """Read the keys from a file."""
    return issuer, parse_json_object(await asyncio.to_thread(read_file, path), path)


async def fetch_keys(issuer: str, url: str, client: HttpsClient) -> tuple[str, Mapping[str, Any]]:
    """Fetch the JWKS at `url` or, without one, at the URL in the issuer's discovery document."""
    return issuer, await client.request(url or (await client.discover(issuer)).get("jwks_uri"))


async def fetch_kubernetes_keys(
    api_url: str, client: HttpsClient, token_file: Path, audience: str
) -> tuple[str, Mapping[str, Any]]:
    """Fetch the ServiceAccount issuer and its JWKS from the Kubernetes API server.

    The advertised `jwks_uri` is ignored, because this member's token must not be sent to any other server.
    """
    token, base = (await asyncio.to_thread(read_file, token_file)).decode(errors="replace").strip(), api_url.rstrip("/")
    try:
        own = jwt.decode(token, options={"verify_signature": False}).get("aud")
    except jwt.PyJWTError as error:
        raise ProviderError(f"{token_file}: not the token of a ServiceAccount") from error
    issuer = (await client.request(base + DISCOVERY_PATH, authorization=f"Bearer {token}")).get("issuer")
    if not isinstance(issuer, str):
        raise ProviderError(f"{base}: the discovery document names no issuer")
    if audience in (issuer, *(own if isinstance(own, list) else [own])):
        raise ProviderError(
            f"service_accounts.audience {quote_for_log(audience)} must differ from the API server's audience"
        )
    return issuer, await client.request(f"{base}/openid/v1/jwks", authorization=f"Bearer {token}")


class KeyCache:
    """Caches an issuer's latest keys. They stay in use while refreshing fails."""

    def __init__(self, name: str, source: KeySource, clock: Clock, *, refresh_s: float = REFRESH_S) -> None:
        self.name = name  # The issuer as a `ClientIdentity` has it.
        self.issuer = ""  # The issuer as tokens have it. It is empty until the source has responded.
        self.issuers: tuple[str, ...] = ()  # That and its former names, whose tokens Kubernetes still accepts.
        self.keys: tuple[SigningKey, ...] = ()  # The same object for as long as the keys are the same.
        self.problem = "the keys have not been fetched yet"  # It is empty after a success.
        self._source, self._clock, self._refresh_s = source, clock, refresh_s
        self._loaded: object = None
        self._demanded_s = -math.inf
        self._loading: asyncio.Task[None] | None = None

    async def refresh_forever(self) -> None:
        """Refresh the keys until cancelled."""
        while True:
            await self._begin_loading()
            await asyncio.sleep(RETRY_S if self.problem else self._refresh_s)

    async def refresh_on_demand(self) -> None:
        """Refresh the keys after a token failed verification, at most once per RETRY_S."""
        if (now_s := self._clock.monotonic_s()) - self._demanded_s >= RETRY_S:
            self._demanded_s = now_s
            self._begin_loading()
        if self._loading is not None and not self._loading.done():
            await asyncio.wait([self._loading], timeout=_LOGIN_WAIT_S)

    def _begin_loading(self) -> "asyncio.Task[None]":
        if self._loading is None or self._loading.done():
            self._loading = asyncio.create_task(self._load_keys(), name="signing keys")
        return self._loading

    async def _load_keys(self) -> None:
        try:
            loaded = await self._source()
            if is_new := loaded != self._loaded:
                self.issuer, self.keys, self._loaded = loaded[0], parse_keys(loaded[1]), loaded
                self.issuers = tuple(dict.fromkeys((self.issuer, *self.issuers)))[:_ISSUER_NAMES_MAX]
            if not self.keys:
                raise ProviderError("the JSON Web Key Set has no usable public key")
        except (ProviderError, TlsFileError) as error:
            if self.problem != str(error):
                log.warning("signing_keys_unavailable", issuer=self.name, reason=str(error), known=len(self.keys))
            self.problem = str(error)
            return
        if is_new or self.problem:
            log.info("signing_keys_loaded", issuer=self.name, keys=[each.kid for each in self.keys])
        self.problem = ""
