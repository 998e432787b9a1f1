"""Requests to an identity provider: over verified TLS, without redirects, and bounded in time and size."""

import asyncio
import json
import re
import threading
import urllib.request
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Future
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

from sybline import limits
from sybline.tls.outgoing import outgoing_context

REQUEST_S: Final = 5.0
DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
_RESPONSE_BYTES_MAX: Final = limits.MIB
_SHOWN_CHARACTERS_MAX: Final = 200
_DESCRIPTION_CHARACTERS_MAX: Final = 600
_SECRET_FIELDS: Final = ("code", "code_verifier", "refresh_token")
_JWT_START: Final = re.compile(r"eyJ[\w.-]+")


class ProviderError(Exception):
    """A provider cannot be reached, or its response cannot be used. The message never contains a token."""


def quote_for_log(value: object) -> str:
    """Return a value that a client or a provider has sent, shortened and escaped for a log."""
    return ascii(value)[:_SHOWN_CHARACTERS_MAX]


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
        outcome: Future[bytes] = Future()
        outcome.set_running_or_notify_cancel()

        def run() -> None:
            try:
                outcome.set_result(self._send(url, authorization, form))
            except (OSError, HTTPException, ValueError, ProviderError) as error:
                outcome.set_exception(ProviderError(f"{url}: {error}"))

        # A thread of a pool would delay the exit of the process while a provider or a name server hangs.
        threading.Thread(target=run, name="identity provider", daemon=True).start()
        try:
            return parse_json_object(await asyncio.wait_for(asyncio.wrap_future(outcome), REQUEST_S), url)
        except TimeoutError as error:
            raise ProviderError(f"{url}: no response within {REQUEST_S:g} s") from error

    def _send(self, url: str, authorization: str, form: Mapping[str, str] | None) -> bytes:
        opener = urllib.request.OpenerDirector()  # It knows neither redirects nor other schemes.
        opener.add_handler(urllib.request.ProxyHandler(None if self._uses_proxy else {}))
        opener.add_handler(urllib.request.HTTPSHandler(context=outgoing_context(ca_file=self._ca_file)))
        # There is no `Accept`, because Kubernetes rejects `application/json` for its keys.
        opener.addheaders = [("User-Agent", "Sybline"), *([("Authorization", authorization)] if authorization else [])]
        with opener.open(url, None if form is None else urlencode(form).encode(), REQUEST_S) as response:
            body: bytes = response.read(_RESPONSE_BYTES_MAX + 1)
        if len(body) > _RESPONSE_BYTES_MAX:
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
