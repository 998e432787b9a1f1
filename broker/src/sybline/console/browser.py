"""Works out how a browser reaches the console through proxies, and whether a request comes from its own pages.

A proxy may rewrite the host, the port, the scheme and the path, and often does not say so. The pages therefore use only
relative URLs, and send their own base URL with every call in the header `Sybline-Console`.
"""

import asyncio
import re
import zlib
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final, Literal, TypedDict
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from sybline import limits
from sybline.rest.calls import read_body
from sybline.service.errors import quote
from sybline.service.validation import invalid

BASE_HEADER: Final = "Sybline-Console"
_ROUTE: Final = re.compile(r"/(assets(-[0-9a-f]{12})?/[^/]+\.\w+|api/[^/]+|api/call/[^/]+/[^/]+)$")
_COOKIE_PATH: Final = re.compile(r"/[!-:<-~]{0,1000}")  # printable ASCII without ";"


class CookieAttributes(TypedDict):
    """The arguments that setting and deleting the session cookie share."""

    path: str
    secure: bool
    httponly: bool
    samesite: Literal["strict"]


@dataclass(frozen=True, slots=True)
class SessionCookie:
    """The session cookie of the console at one base URL."""

    name: str
    attributes: CookieAttributes


def _find_base_url(headers: Headers) -> str:
    scheme = _first_forwarded(headers, "x-forwarded-proto") or "http"
    return headers.get(BASE_HEADER) or f"{scheme}://{headers.get('host', '')}/"


def find_cookie(headers: Headers) -> SessionCookie:
    """Return the session cookie for the base URL that the browser uses.

    Browsers send a cookie to all ports of a host and to all paths below its own. So port and path are part of the name;
    otherwise a login at the console of one cluster would end the login at another one.

    Raises:
        CallError: The base URL is malformed.
    """
    base = _find_base_url(headers)
    try:
        url = urlsplit(base)
        port = url.port
    except ValueError as error:
        raise invalid("request", f"the header {BASE_HEADER} or Host has no valid address: {{}}", base) from error
    if not _COOKIE_PATH.fullmatch(url.path):
        raise invalid("request", f"the header {BASE_HEADER} or Host has no valid path: {{}}", base)
    is_secure, is_root = url.scheme == "https", url.path == "/"
    name = "sybline" if port is None else f"sybline-{port}"
    if not is_root:
        name += f"-{zlib.crc32(url.path.encode()):08x}"
    if is_secure:
        name = ("__Host-" if is_root else "__Secure-") + name  # Browsers allow `__Host-` only with the path "/".
    return SessionCookie(name, CookieAttributes(path=url.path, secure=is_secure, httponly=True, samesite="strict"))


def https_required_message(headers: Headers) -> str:
    """Return an error message if the browser's credentials would cross a network in plain HTTP, else ""."""
    base = _find_base_url(headers)
    found = re.match(r"http://(\[[^\]]*\]|[^:/]*)", base)
    if found is None or _is_loopback(found[1].strip("[]")):  # As with `kubectl port-forward`.
        return ""
    return (
        f"This page was opened by plain HTTP ({quote(base)}), so others could read your login. Open it by HTTPS. On a "
        "network that you trust, start the console with --no-https, or set spec.console.ingress.https to false."
    )


async def read_login_body(request: Request) -> bytes:
    """Read the body of a login request. The sender is unauthenticated, so a size limit and a timeout apply."""
    try:
        async with asyncio.timeout(limits.UNAUTHENTICATED_REQUEST_S_MAX):
            return await read_body(request, limits.UNAUTHENTICATED_REQUEST_BYTES_MAX)
    except TimeoutError as error:
        raise invalid("request", "the request body did not arrive in time") from error


class SameOriginOnly:
    """Middleware that rejects cross-origin requests except GET and HEAD (CSRF). SameSite is a second defence."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        app = self._app
        if scope["method"] not in ("GET", "HEAD") and (why := _explain_cross_site(Headers(scope=scope))):
            app = JSONResponse({"message": f"cross-site request rejected: {why}", "reason": "CROSS_SITE"}, 403)
        await app(scope, receive, send)


def _explain_cross_site(headers: Headers) -> str:
    """Return why a request counts as cross-origin, or "" if it is same-origin or not from a browser."""
    site, origin = headers.get("sec-fetch-site", "none"), headers.get("origin")
    if site not in ("same-origin", "none"):
        return f"the header Sec-Fetch-Site is {quote(site)}"
    if site == "same-origin" or origin is None:  # Browsers send Origin with every POST.
        return ""
    # Browsers send no Sec-Fetch-Site by plain HTTP. But a page of another origin can set neither our header nor
    # X-Forwarded-Host without a CORS preflight, which the console never grants.
    host, forwarded = headers.get("host", ""), _first_forwarded(headers, "x-forwarded-host")
    if headers.get(BASE_HEADER, "").startswith(f"{origin}/") or origin.partition("://")[2] in {host, forwarded} - {""}:
        return ""
    return (
        f"the header Origin is {quote(origin)}, but Host is {quote(host)} and "
        f"X-Forwarded-Host is {quote(forwarded) if forwarded else 'missing'}; a proxy must pass on the header "
        f"{BASE_HEADER} or the browser's Host"
    )


class StripPathPrefix:
    """Middleware that removes whatever precedes `/api/…` and `/assets/…`, for proxies that keep their path prefix."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        found = _ROUTE.search(scope["path"])
        await self._app({**scope, "path": found[0]} if found else scope, receive, send)


def _first_forwarded(headers: Headers, name: str) -> str:
    """Return the first value of an `X-Forwarded-*` header, which the proxy nearest to the browser has set."""
    return headers.get(name, "").partition(",")[0].strip()


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
