"""Reads the `Authorization` header: `Bearer token`, or `Basic` with a user name and a token or a password."""

import base64
from dataclasses import dataclass, field

from starlette.requests import Request

from sybline.auth.tokens import has_token_format
from sybline.service.call import TOKEN_KEY, USERNAME_KEY


class AuthorizationError(Exception):
    """The `Authorization` header is missing or malformed. The messages match the original Sybline's."""


@dataclass(frozen=True, slots=True)
class Authorization:
    """A request's credentials: the gRPC metadata of a token, or a user name and a password."""

    metadata: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    password: tuple[str, str] | None = field(default=None, repr=False)


def read_authorization(request: Request) -> Authorization:
    """Return a request's credentials.

    Raises:
        AuthorizationError: The header is missing or malformed.
    """
    shown = request.headers.get("authorization")
    if shown is None:
        raise AuthorizationError("Unauthorized")
    scheme, _, value = shown.partition(" ")
    if scheme.lower() == "bearer" and value:
        return Authorization((("authorization", f"Bearer {value.strip()}"),))
    if scheme.lower() != "basic":
        raise AuthorizationError("Invalid Authorization header")
    try:
        pair = base64.b64decode(value.strip(), validate=True).decode()
    except ValueError as error:
        raise AuthorizationError("Invalid base64 encoding") from error
    username, colon, secret = pair.partition(":")
    if not colon:
        raise AuthorizationError("Invalid credentials format")
    # An expired token is never tried as a password, because it would count as a failed login and lock its user out.
    # Neither is anything from a web page: a browser may add a remembered password to the requests of any site.
    if has_token_format(secret) or _is_from_browser(request):
        return Authorization(((USERNAME_KEY, username), (TOKEN_KEY, secret)))
    return Authorization(password=(username, secret))


def www_authenticate_header(request: Request, realm: str = "Sybline") -> dict[str, str]:
    """Return the challenge header for a 401. Browsers get no password prompt, so they cache no password."""
    is_browser = _is_from_browser(request) or "text/html" in request.headers.get("accept", "")
    return {"www-authenticate": f'{"Bearer" if is_browser else "Basic"} realm="{realm}"'}


def _is_from_browser(request: Request) -> bool:
    """Return whether a browser sent the request.

    A GET from a link or an image has no `Origin` header, but could still fetch messages.
    """
    return "origin" in request.headers or "sec-fetch-site" in request.headers
