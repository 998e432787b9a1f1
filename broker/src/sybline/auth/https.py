"""Requests to an identity provider: over verified TLS, without redirects, and bounded in time and size."""

import asyncio
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

import aiohttp

from sybline import limits
from sybline.tls.outgoing import outgoing_context
from sybline.util.text import quote_for_log

REQUEST_S: Final = 5.0
DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
_RESPONSE_BYTES_MAX: Final = limits.MIB
_DESCRIPTION_CHARACTERS_MAX: Final = 600
_SECRET_FIELDS: Final = ("code", "code_verifier", "refresh_token")
_JWT_START: Final = re.compile(r"eyJ[\w.-]+")


class ProviderError(Exception):
    """A provider cannot be reached, or its response cannot be used. The message never contains a token."""


def describe_error(response: Mapping[str, Any], secrets: Iterable[str] = ()) -> str:
    """Return a provider's error (RFC 6749, 5.2). Its description may quote the request, so secrets are removed."""
    text = str(response.get("error_description") or "")
    for each in filter(None, secrets):
        text = text.replace(each, "[hidden]")
    text = _JWT_START.sub("[hidden]", text)[:_DESCRIPTION_CHARACTERS_MAX]
    return quote_for_log(response.get("error")) + (f": {text!a}" if text else "")


def parse_json_object(raw: bytes, source: object) -> dict[str, Any]:
    """Parse `raw` as a JSON object, or raise a ProviderError that names `source`."""
    try:
        found = json.loads(raw)
    except (ValueError, RecursionError) as error:
        raise ProviderError(f"{source}: not JSON") from error
    if not isinstance(found, dict):
        raise ProviderError(f"{source}: not a JSON object")
    return found


def _find_proxy(url: str) -> str | None:
    """Return the proxy of the variables `https_proxy` and `no_proxy`, which may lack a scheme.

    aiohttp's `trust_env` would ignore such a proxy, and send the passwords of `~/.netrc`.
    """
    proxy = None if proxy_bypass(urlsplit(url).netloc) else getproxies().get("https")
    return proxy and "http://" + proxy.split("://", 1)[-1]


class HttpsClient:
    """An HTTPS client for identity providers. Every method raises ProviderError on failure."""

    def __init__(self, ca_file: Path | None, *, uses_proxy: bool = True, secrets: Sequence[str] = ()) -> None:
        """Without `ca_file`, the system's CAs are trusted. The file is read for each request, so it may change."""
        self._ca_file = ca_file
        self._uses_proxy = uses_proxy
        self._secrets = secrets  # No error may repeat them.

    async def discover(self, issuer: str) -> dict[str, Any]:
        """Return the discovery document of an issuer."""
        found = await self.request(issuer.rstrip("/") + DISCOVERY_PATH)
        if found.get("issuer") != issuer:
            raise ProviderError(
                f"the provider reports the issuer {quote_for_log(found.get('issuer'))}, not {quote_for_log(issuer)}"
            )
        return found

    async def request(
        self, url: object, *, authorization: str = "", form: Mapping[str, str] | None = None
    ) -> dict[str, Any]:
        """Return the JSON object from a GET, or from a POST of `form`."""
        if not isinstance(url, str) or not url.startswith("https://"):
            raise ProviderError(f"{quote_for_log(url)} is not an https URL")
        try:
            async with asyncio.timeout(REQUEST_S):
                body = await self._send(url, authorization, form)
        except TimeoutError as error:
            raise ProviderError(f"{url}: no response within {REQUEST_S:g} s") from error
        except aiohttp.ClientHttpProxyError as error:  # Its text has the proxy's URL.
            raise ProviderError(f"{url}: HTTP status {error.status} from the proxy") from None
        except aiohttp.InvalidURL:  # Its text may have the proxy's password.
            raise ProviderError(f"{url}: this URL or that of the proxy is invalid") from None
        except (aiohttp.ClientError, OSError, ValueError, ProviderError) as error:
            raise ProviderError(f"{url}: {error}") from error
        return parse_json_object(body, url)

    async def _send(self, url: str, authorization: str, form: Mapping[str, str] | None) -> bytes:
        # No `Accept` names JSON, because Kubernetes rejects `application/json` for its keys.
        headers = {"User-Agent": "Sybline", **({"Authorization": authorization} if authorization else {})}
        tls = await asyncio.to_thread(outgoing_context, ca_file=self._ca_file)
        method, proxy = "GET" if form is None else "POST", _find_proxy(url) if self._uses_proxy else None
        async with aiohttp.request(
            method, url, data=form, headers=headers, ssl=tls, proxy=proxy, allow_redirects=False
        ) as response:
            body = b""
            async for chunk in response.content.iter_any():
                if len(body := body + chunk) > _RESPONSE_BYTES_MAX:
                    raise ProviderError(f"the response exceeds {_RESPONSE_BYTES_MAX} bytes")
        if response.status != 200:
            status = f"HTTP status {response.status}"
            if form is None:
                raise ProviderError(status)
            secrets = (
                *self._secrets,
                authorization.partition(" ")[2],
                *(form.get(each, "") for each in _SECRET_FIELDS),
            )
            raise ProviderError(f"{status}, {describe_error(parse_json_object(body, status), secrets)}")
        return body
