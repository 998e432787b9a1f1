"""The console as a client of an OpenID Connect provider: the authorization code flow with PKCE (RFC 7636).

The console only obtains the JWT. A cluster member verifies it, like any other client's token.
"""

import asyncio
import base64
import hashlib
import hmac
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus, urlencode

from sybline.auth.https import HttpsClient, ProviderError, describe_error
from sybline.clock import Clock
from sybline.conventions.identities import is_jwt

_DISCOVERY_S: Final = 300.0
_REQUESTS_MAX: Final = 16  # Anyone can cause a request to the provider.


@dataclass(frozen=True, slots=True)
class SignOnOptions:
    """The single sign-on settings, from the console's `--oidc-…` flags."""

    issuer: str
    client_id: str
    read_secret: Callable[[], str] = field(default=str, repr=False)  # It returns "" for a public client.
    scopes: tuple[str, ...] = ()
    token: str = "access"  # noqa: S105 - or "id"
    ca_file: Path | None = None
    parameters: tuple[tuple[str, str], ...] = ()  # Of the authorization request.

    @property
    def scope(self) -> str:
        return " ".join(dict.fromkeys(("openid", *self.scopes)))


class Tokens(NamedTuple):
    jwt: str
    refresh_token: str  # It is empty if the provider has issued none.


def _sha256_base64url(text: str) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")


class SingleSignOn:
    """A stateless OIDC client: the browser keeps the PKCE verifier in a cookie. Methods raise ProviderError."""

    def __init__(self, options: SignOnOptions, clock: Clock) -> None:
        self._options, self._clock = options, clock
        self._discovered: Mapping[str, Any] = {}
        self._discovered_s = -math.inf
        self._slots = asyncio.Semaphore(_REQUESTS_MAX)

    async def build_login_url(self, redirect_uri: str, verifier: str) -> str:
        """Return the provider's authorization URL, to which the browser is redirected."""
        query = {
            "response_type": "code",
            "client_id": self._options.client_id,
            "redirect_uri": redirect_uri,
            "scope": self._options.scope,
            "state": _sha256_base64url(f"state {verifier}"),
            "code_challenge": _sha256_base64url(verifier),
            "code_challenge_method": "S256",
        }
        endpoint = await self._find_endpoint("authorization_endpoint")
        return f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode([*query.items(), *self._options.parameters])}"

    async def redeem_code(self, redirect_uri: str, verifier: str, returned: Mapping[str, str]) -> Tokens:
        """Exchange the authorization code in the provider's redirect for tokens."""
        if not verifier or not hmac.compare_digest(
            returned.get("state", "").encode(), _sha256_base64url(f"state {verifier}").encode()
        ):
            raise ProviderError("the login has expired, or was not started in this browser; try again")
        if "code" not in returned:
            raise ProviderError(f"the identity provider returned {describe_error(returned)}")
        return await self._request_tokens(
            grant_type="authorization_code", code=returned["code"], redirect_uri=redirect_uri, code_verifier=verifier
        )

    async def refresh(self, refresh_token: str) -> Tokens:
        """Exchange a refresh token for new tokens."""
        form = {"grant_type": "refresh_token", "refresh_token": refresh_token}
        if self._options.scopes:  # Entra ID needs them again.
            try:
                return await self._request_tokens(**form, scope=self._options.scope)
            except ProviderError as error:
                if "'invalid_scope'" not in str(error):  # A provider that has granted fewer says so (RFC 6749, 6).
                    raise
        return await self._request_tokens(**form)

    def _new_client(self) -> HttpsClient:
        return HttpsClient(self._options.ca_file, secrets=(self._options.read_secret(),))

    async def _request_tokens(self, **form: str) -> Tokens:
        options, authorization = self._options, ""
        if secret := options.read_secret():
            pair = f"{quote_plus(options.client_id)}:{quote_plus(secret)}"
            authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
        else:
            form["client_id"] = options.client_id
        endpoint = await self._find_endpoint("token_endpoint")
        async with self._request_semaphore_unless_full():
            found = await self._new_client().request(endpoint, authorization=authorization, form=form)
        if not is_jwt(token := str(found.get(f"{options.token}_token"))):
            raise ProviderError(
                f"the {options.token} token is not a JWT; configure the provider, or change --oidc-token"
            )
        return Tokens(token, str(found.get("refresh_token") or form.get("refresh_token", "")))

    async def _find_endpoint(self, name: str) -> str:
        if self._clock.monotonic_s() - self._discovered_s >= _DISCOVERY_S:
            async with self._request_semaphore_unless_full():
                self._discovered = await self._new_client().discover(self._options.issuer)
            self._discovered_s = self._clock.monotonic_s()
        if not (endpoint := str(self._discovered.get(name))).startswith("https://"):
            raise ProviderError(f"the provider's {name} is not an https URL")
        return endpoint

    def _request_semaphore_unless_full(self) -> asyncio.Semaphore:
        if self._slots.locked():
            raise ProviderError("too many logins are waiting for the identity provider; try again")
        return self._slots
