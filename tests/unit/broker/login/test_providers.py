"""The manual's table of providers against mocks of their tokens, and the causes of a failed sign-on."""

import argparse
import json
import re
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest

from sybline.auth.claims import LoginRejectedError
from sybline.auth.https import HttpsClient, ProviderError
from sybline.cli.commands import console
from sybline.client.connections.access import Access
from sybline.clock import SystemClock
from sybline.config import ConfigError, validate_settings_tree
from sybline.config.login_settings import load_token_verifier
from sybline.console.app import Console
from sybline.console.gateway import Gateway
from sybline.console.single_sign_on import SignOnOptions, SingleSignOn
from tests.support.certificates import Authority
from tests.support.client import Client
from tests.support.cluster import ADMIN, ROOT
from tests.support.console_requests import ask
from tests.support.issuer import Issuer
from tests.support.refusals import refused
from tests.unit.broker.login.login_site import OK, REJECTED, WORKER, Site, serving_logins

pytestmark = pytest.mark.slow

OPS, ENTRA = ["ops"], {"scope": "api://API/use"}
ADFS = {"iss": "http://adfs.example/adfs/services/trust", "aud": "API", "sub": None}
# The claims of an application, those of a person, and what the authorization request needs to get the latter.
PROVIDERS: dict[str, tuple[dict[str, Any], dict[str, Any], dict[str, str]]] = {
    "Entra ID, v2 tokens": ({"aud": "API"}, {"aud": "API", "scp": "use", "roles": OPS}, ENTRA),
    "Entra ID, v1 tokens": ({"aud": "API"}, {"aud": "api://API", "scp": "use", "roles": OPS}, ENTRA),
    "Okta": ({"aud": "API"}, {"aud": "API", "scp": ["openid"], "groups": OPS}, {}),
    "Auth0": ({"aud": "API"}, {"aud": ["API", "userinfo"], "https://example.com/groups": OPS}, {"audience": "API"}),
    "Cognito": ({"aud": None, "client_id": "APP"}, {"aud": None, "client_id": "CONSOLE", "cognito:groups": OPS}, {}),
    "Google": ({"aud": "API"}, {"aud": "CONSOLE"}, {"access_type": "offline"}),
    "ADFS": (ADFS | {"appid": "APP"}, ADFS | {"appid": "CONSOLE", "upn": "ann", "group": "ops"}, {"resource": "API"}),
    "Dex": ({"aud": "API"}, {"aud": "CONSOLE", "groups": OPS}, {"scope": "groups"}),
    "Authentik": ({"aud": "CONSOLE"}, {"aud": "CONSOLE", "groups": OPS}, {"scope": "profile"}),
}


def read_flags(provider: Issuer, flags: str = "") -> SignOnOptions:
    provider.discovery |= {"authorization_endpoint": f"{provider.url}/auth", "token_endpoint": f"{provider.url}/token"}
    console.add_to((parser := argparse.ArgumentParser()).add_subparsers())
    line = f"console --oidc-issuer {provider.url} --oidc-client-id CONSOLE --oidc-ca {provider.ca_file} {flags}"
    return console._load_sso_options(parser.parse_args(line.split()))


def query_of(url: str) -> dict[str, str]:
    return dict(parse_qsl(urlsplit(url).query))


@pytest.mark.parametrize("name", PROVIDERS)
async def test_documented_oidc_settings_of_each_provider_accept_its_application_and_console_tokens(
    tmp_path: Path, name: str
) -> None:
    (application, person, needed), clock = PROVIDERS[name], SystemClock()
    page = (ROOT / "docs/reference/login.md").read_text(encoding="utf-8")
    with Issuer(tmp_path) as provider:
        [row] = (each for each in page.splitlines() if each.startswith(f"| {name} |"))
        settings, flags = row.replace("https://HOST", provider.url).split("|")[2:4]
        oidc = provider.as_provider() | dict(re.findall(r"`(\w+): (\S+)`", settings))
        oidc |= {"issuer": person.get("iss", provider.url), "roles": "ops=ROOT", "scope_permissions": False}
        verifier = load_token_verifier(validate_settings_tree({"development": True, "oidc": oidc}, under=""), clock)
        sign_on = SingleSignOn(read_flags(provider, flags.replace("`", "")), clock)
        asked = query_of(await sign_on.build_login_url("https://console.example/", "verifier"))
        assert all(value in asked[key].split() for key, value in needed.items())
        provider.token_response = {"id_token" if name == "Google" else "access_token": provider.token(**person)}
        found = await verifier.verify((await sign_on.redeem_code("", "verifier", asked | {"code": "c"})).jwt)
        assert (found.identity.subject, len(found.claimed.roles)) == ("ann", name != "Google")
        assert (await verifier.verify(provider.token(**{"sub": "APP"} | application))).identity.subject == "APP"
        for other in ("other", None):
            with pytest.raises(LoginRejectedError, match="has the audience"):
                await verifier.verify(provider.token(**person | {"aud": other, "client_id": other}))


@pytest.mark.parametrize(
    "wrong",
    [
        {"jwks_url": "http://login.example/keys"},
        {"extra_audiences": "a,,b"},
        {"scopes_claim": "scp", "scope_permissions": False},
    ],
)
def test_invalid_settings_are_rejected(wrong: dict[str, Any]) -> None:
    oidc = {"issuer": "https://login.example", "audience": "a"} | wrong
    with pytest.raises(ConfigError, match=next(iter(wrong))):
        validate_settings_tree({"development": True, "oidc": oidc}, under="settings")


async def test_with_scope_permissions_disabled_only_groups_grant_access(tmp_path: Path) -> None:
    async with serving_logins(tmp_path, oidc={"scope_permissions": False, "roles": "ops=PRODUCER"}) as site:
        await site.expect(OK, site.provider.token(groups=OPS))
        async with Client(site.api.address) as client:
            with refused("UNAUTHENTICATED"):
                await client.login(ADMIN, site.provider.token(scope="sybline.tag:administrator sybline.read:*/*"))
        assert "oidc.scope_permissions is false" in site.causes()


def test_scopes_grant_nothing_by_default() -> None:
    oidc = {"issuer": "https://login.example", "audience": "a"}
    assert validate_settings_tree({"development": True, "oidc": oidc}, under="").oidc.scope_permissions is False


def test_console_rejects_invalid_oidc_parameters(tmp_path: Path) -> None:
    with Issuer(tmp_path) as provider:
        for each in ("state=1", "audience"):
            with pytest.raises(SystemExit):
                read_flags(provider, f"--oidc-parameter {each}")


async def test_token_refresh_sends_scopes_and_retries_without_them_on_invalid_scope(tmp_path: Path) -> None:
    with Issuer(tmp_path) as provider:
        sign_on = SingleSignOn(read_flags(provider, "--oidc-scope use"), SystemClock())
        provider.token_response = {"access_token": provider.token()}
        await sign_on.refresh("token")
        provider.status, provider.token_response = 400, {"error": "invalid_scope"}
        with pytest.raises(ProviderError):
            await sign_on.refresh("token")
        assert [query_of(each).get("scope") for each in provider.requests[1:]] == ["openid use", "openid use", None]


async def test_provider_tls_verifies_with_only_an_intermediate_ca_in_the_ca_file(tmp_path: Path) -> None:
    with Issuer(tmp_path, Authority(Authority())) as provider:
        assert provider.ca_file.read_text().count("BEGIN") == 1
        assert await HttpsClient(provider.ca_file).discover(provider.url) == provider.discovery


async def test_the_console_logs_the_providers_error_without_secrets(site: Site) -> None:
    provider, gateway = site.provider, Gateway(Access((site.api.address,), "", ""))
    app = Console(gateway, site.api.clock, is_secure=False, sign_on=read_flags(provider)).build_app()
    page = {"sybline-console": "http://console.example/"}
    begun = await ask(app, "/api/sso-begin", b"", **page)
    provider.status = 400
    provider.token_response = {"error": "invalid_request", "error_description": f"AADSTS9 c0de {provider.token()}"}
    returned = f"code=c0de&state={query_of(json.loads(begun.body)['url'])['state']}".encode()
    await ask(app, "/api/sso-finish", returned, cookie=begun.headers["set-cookie"].partition(";")[0], **page)
    await gateway.close()
    [reason] = (each["reason"] for each in site.amqp.logs if each["event"] == "sign_on_failed")
    assert reason.endswith("'invalid_request': 'AADSTS9 [hidden] [hidden]'")


async def test_rejected_oidc_login_logs_its_cause_without_the_token(site: Site) -> None:
    token = site.provider.token
    for secret, cause in (
        (token(scope="openid", groups=["/ops"]), "has ['/ops'], and oidc.roles maps ['senders', 'ops', 'eu', 'own']"),
        (token(scope="mq.read:*/*"), "['mq.read:*/*'], and oidc.scope_prefix is 'sybline.'"),
        (token(scope=None, scp=["sybline.read:*/*"]), "set oidc.scopes_claim"),
        (token(scope=None, _claim_names={"groups": "src1"}), "group overage"),
        (token(scope=None, groups=["own"]), "there is no role late"),
        (f"Bearer {token()}", '"Bearer " in front'),
        ("2YotnFZFEjr1zCsicMWpAA", "opaque token"),
    ):
        assert (await (await site.amqp.dial()).log_in("app", secret)).name == "connection.close"
        assert cause in site.causes().splitlines()[-1]
        assert secret[-20:] not in str(site.amqp.logs)


async def test_token_with_too_many_routing_key_scopes_for_the_same_exchange_is_rejected(site: Site) -> None:
    def token(exchange: str) -> str:
        scopes = (f"sybline.write:*/{exchange.format(at)}/orders.europe.created.number-{at}.*" for at in range(100))
        return site.provider.token(scope=" ".join(scopes), groups=["senders"])

    await site.expect(OK, token("events-{}"))
    for overlapping in ("events", "*-{}*"):
        await site.expect(REJECTED, token(overlapping))
    assert "too complex" in site.causes()


async def test_tokens_stay_valid_when_the_kubernetes_issuer_url_changes(site: Site) -> None:
    await site.bind("worker", "PRODUCER")
    await site.expect(OK, former := site.kubernetes.token(sub=WORKER))
    site.kubernetes.discovery["issuer"] = "https://new.example"
    site.allow_refresh()
    await site.expect(OK, site.kubernetes.token(sub=WORKER, iss="https://new.example"))
    await site.expect(OK, former)
    await site.expect(REJECTED, site.kubernetes.token(sub=WORKER, iss="https://other.example"))
