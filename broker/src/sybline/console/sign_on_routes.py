"""The routes of single sign-on.

The identity provider redirects to the console's start page, whose script posts the result back. So every route is a
same-origin POST, and all cookies can be `SameSite=Strict` and `HttpOnly`.
"""

import secrets
from collections.abc import Callable
from typing import Final
from urllib.parse import parse_qsl

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from sybline.console.browser import BASE_HEADER, SessionCookie, read_login_body
from sybline.console.gateway import Gateway
from sybline.console.single_sign_on import SingleSignOn, Tokens
from sybline.service.validation import invalid
from sybline.util.rate_limited_warnings import RateLimitedWarnings

REFRESH_SUFFIX: Final = "-refresh"  # Of the name of a cookie.
_VERIFIER_SUFFIX: Final = "-verifier"
_LOGIN_S: Final = 900  # How long a person may take at the provider.


class SignOnRoutes:
    """The handlers for the single sign-on routes."""

    def __init__(
        self, provider: SingleSignOn, gateway: Gateway, find_cookie: Callable[[Request], SessionCookie]
    ) -> None:
        self._provider, self._gateway, self._find_cookie = provider, gateway, find_cookie

    async def begin(self, request: Request) -> Response:
        """Return the URL of the provider's login page."""
        cookie, verifier = self._find_cookie(request), secrets.token_urlsafe(48)
        response = JSONResponse({"url": await self._provider.build_login_url(_read_redirect_uri(request), verifier)})
        response.set_cookie(cookie.name + _VERIFIER_SUFFIX, verifier, max_age=_LOGIN_S, **cookie.attributes)
        return response

    async def finish(self, request: Request) -> Response:
        """Complete a single sign-on. The request body is the query string of the identity provider's redirect."""
        cookie, returned = self._find_cookie(request), (await read_login_body(request)).decode(errors="replace")
        verifier = request.cookies.get(cookie.name + _VERIFIER_SUFFIX, "")
        tokens = await self._provider.redeem_code(_read_redirect_uri(request), verifier, dict(parse_qsl(returned)))
        response = await self._log_in(cookie, tokens)
        response.delete_cookie(cookie.name + _VERIFIER_SUFFIX, **cookie.attributes)
        return response

    async def refresh(self, request: Request) -> Response:
        """Log in again with the refresh token, if there is one, after the JWT has expired."""
        cookie = self._find_cookie(request)
        if not (refresh_token := request.cookies.get(cookie.name + REFRESH_SUFFIX)):
            return JSONResponse({"is_logged_in": False})
        return await self._log_in(cookie, await self._provider.refresh(refresh_token))

    async def _log_in(self, cookie: SessionCookie, tokens: Tokens) -> Response:
        response = JSONResponse({"is_logged_in": True})
        response.set_cookie(cookie.name, await self._gateway.log_in("single-sign-on", tokens.jwt), **cookie.attributes)
        response.set_cookie(cookie.name + REFRESH_SUFFIX, tokens.refresh_token, **cookie.attributes)
        return response


def _read_redirect_uri(request: Request) -> str:
    """Return the console's base URL as the OAuth redirect URI, which must be registered with the provider."""
    if not (base := request.headers.get(BASE_HEADER)):
        raise invalid("request", f"single sign-on needs the header {BASE_HEADER}; a proxy must pass it on")
    return base


async def report_provider_error(warnings: RateLimitedWarnings, request: Request, error: Exception) -> Response:
    """Log a ProviderError, and return the response for it."""
    warnings.warn("sign_on_failed", address=request.client.host if request.client else "", reason=str(error))
    return JSONResponse({"message": f"Single sign-on failed: {error}", "reason": "SINGLE_SIGN_ON"}, status_code=400)
