"""The console's part of the authorization code flow. `make test SUITE=logins` has a real provider and a browser."""

import base64
import hashlib
import json
from urllib.parse import parse_qsl, urlsplit

import pytest

from sybline.client.connections.access import Access
from sybline.console.app import Console
from sybline.console.gateway import Gateway
from sybline.console.single_sign_on import SignOnOptions
from tests.support.console_requests import ask
from tests.unit.broker.login.login_site import Site

BASE = "http://console.example/"


@pytest.mark.slow
async def test_only_the_browser_that_began_a_login_can_redeem_its_code(site: Site) -> None:
    provider, gateway = site.provider, Gateway(Access((site.api.address,), "", ""))
    provider.discovery |= {"authorization_endpoint": f"{provider.url}/auth", "token_endpoint": f"{provider.url}/token"}
    options, page = SignOnOptions(provider.url, "console", ca_file=provider.ca_file), {"sybline-console": BASE}
    app = Console(gateway, site.api.clock, is_secure=False, sign_on=options).build_app()
    own, other = [await ask(app, "/api/sso-begin", b"", **page) for _ in range(2)]
    asked = dict(parse_qsl(urlsplit(json.loads(own.body)["url"]).query))

    async def finish(cookie: str, token: str) -> int:
        provider.token_response, returned = {"access_token": token}, f"code=c&state={asked['state']}".encode()
        response = await ask(app, "/api/sso-finish", returned, cookie=cookie.partition(";")[0], **page)
        assert token not in str(response)
        return response[0]

    try:
        assert [await finish(each, provider.token()) for each in ("", other.headers["set-cookie"])] == [400, 400]
        tokens = ("opaque", provider.token(aud="other"), provider.token())
        assert [await finish(own.headers["set-cookie"], each) for each in tokens] == [400, 401, 200]
    finally:
        await gateway.close()
    sent = dict(parse_qsl(urlsplit(provider.requests[-1]).query))
    challenge = base64.urlsafe_b64encode(hashlib.sha256(sent["code_verifier"].encode()).digest()).decode().rstrip("=")
    assert (asked["code_challenge"], asked["redirect_uri"], sent["redirect_uri"]) == (challenge, BASE, BASE)
    assert site.counts()[1] == 1
