"""The manual's recipe for Keycloak, with the real server and Chromium: `make test SUITE=logins`."""

import asyncio
import contextlib
import json
import os
import re
import signal
import ssl
import subprocess
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from playwright.async_api import Browser, Page, expect

import sybline
from sybline.auth.https import HttpsClient, ProviderError
from tests.interop.logins.real_provider import listening
from tests.support.browsers import chromium, open_page
from tests.support.certificates import Authority, write_material
from tests.support.cluster import ROOT, STEADY, SYBLINE, Cluster
from tests.support.ports import free_port
from tests.support.waiting import HANG_S, wait_for, wait_until

VERSION = "26.5.6"
START_S = 600.0
PASSWORD = "a password for the test"
GRANTING = "sybline.tag:administrator"


def install() -> Path:
    """Return the start script of Keycloak, from Maven Central."""
    place = ROOT / "build" / "keycloak"
    artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
    if not (installed := place / f"installed-{VERSION}").exists():
        place.mkdir(parents=True, exist_ok=True)
        download = ["mvn", "-q", "-B", "dependency:copy", artifact, f"-DoutputDirectory={place}"]
        for command in (download, ["tar", "xf", f"keycloak-quarkus-dist-{VERSION}.tar.gz"]):
            subprocess.run(command, cwd=place, check=True, timeout=START_S)
        installed.touch()
    return place / f"keycloak-{VERSION}" / "bin" / "kc.sh"


class Keycloak:
    def __init__(self, port: int, ca: Path) -> None:
        self.url, self.ca = f"https://127.0.0.1:{port}", ca

    async def fetch_token(self, realm: str, **form: str) -> str:
        endpoint = f"{self.url}/realms/{realm}/protocol/openid-connect/token"
        return str((await HttpsClient(self.ca).request(endpoint, form=form))["access_token"])

    async def try_admin_login(self) -> str | None:
        form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": PASSWORD}
        with contextlib.suppress(ProviderError):
            return await self.fetch_token("master", **form)
        return None

    async def call(self, method: str, path: str, body: object = None) -> Any:
        """Call the API that Keycloak's own console uses."""
        token = await wait_until(self.try_admin_login, what="Keycloak serves", deadline_s=START_S, poll_s=2)
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/admin/realms{path}", data, headers, method=method)
        context = ssl.create_default_context(cafile=self.ca)  # noqa: TID251 - as in an application
        with await asyncio.to_thread(urllib.request.urlopen, request, timeout=2 * HANG_S, context=context) as response:
            return json.loads(response.read() or "null")

    async def find_id(self, path: str) -> str:
        return str((await self.call("GET", f"/acme/{path}"))[0]["id"])


@pytest.fixture
async def keycloak(tmp_path: Path) -> AsyncIterator[Keycloak]:
    authority, port = Authority(), free_port()
    files = write_material(tmp_path / "tls", authority.issue(identity=""), authority)
    flags = f"start-dev --db=dev-mem --http-host=127.0.0.1 --http-port={free_port()} --https-port={port}"
    flags += f" --https-certificate-file={files.certificate} --https-certificate-key-file={files.key}"
    environment = os.environ | {
        "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
        "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD,
        "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1",
    }
    with subprocess.Popen([install(), *flags.split()], env=environment, process_group=0) as process:
        try:
            yield Keycloak(port, files.ca)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def read_recipe(provider: str, console: str) -> tuple[dict[str, Any], dict[str, Any], list[str]]:
    """Return the manual's file for Keycloak, its settings and its command, with the addresses of the test."""
    page = (ROOT / "docs/login.md").read_text(encoding="utf-8").partition("### Keycloak\n")[2]
    assert f"Keycloak {VERSION}" in page
    page = page.replace("https://login.example.com", provider).replace("https://console.example.com/", console)
    imported, settings, command = re.findall(r"```\w+\n(.*?)```", page, flags=re.DOTALL)[:3]
    arguments = command.split()[1:]
    return json.loads(imported), yaml.safe_load(settings)["oidc"], arguments


async def sign_on(browser: Browser, console: str, name: str) -> Page:
    page = await open_page(browser, console)
    await page.goto("users")
    await page.get_by_role("button", name="Use single sign-on").click()
    await page.locator("#username").fill(name)
    await page.locator("#password").fill(PASSWORD)
    await page.locator("#kc-login").click()
    return page


async def expect_nothing(page: Page) -> None:
    await expect(page.get_by_role("alert")).to_contain_text("not accepted")
    await page.reload()
    await expect(page.get_by_role("button", name="Use single sign-on")).to_be_visible()


async def expect_refresh(page: Page, status: int) -> None:
    async with page.expect_response(lambda each: each.url.endswith("sso-refresh") and each.status == status):
        pass


async def test_documented_keycloak_setup_grants_access_only_to_the_mapped_group(
    keycloak: Keycloak, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    console = f"http://localhost:{(port := free_port())}/"
    imported, oidc, arguments = read_recipe(keycloak.url, console)
    await keycloak.call("POST", "", {"realm": "acme", "enabled": True, "accessTokenLifespan": 15})
    await keycloak.call("POST", "/acme/partialImport", imported | {"ifResourceExists": "FAIL"})
    for name, groups in (("ann", ["/platform"]), ("bob", [])):
        person = dict.fromkeys(("username", "firstName", "lastName"), name) | {"email": f"{name}@acme.test"}
        login = {"enabled": True, "credentials": [{"type": "password", "value": PASSWORD}], "groups": groups}
        await keycloak.call("POST", "/acme/users", person | login)
    application = {"clientId": "billing", "secret": PASSWORD, "serviceAccountsEnabled": True}
    mappers = imported["clients"][0]["protocolMappers"]
    await keycloak.call("POST", "/acme/clients", application | {"protocolMappers": mappers})
    client = await keycloak.find_id("clients?clientId=billing")
    account = (await keycloak.call("GET", f"/acme/clients/{client}/service-account-user"))["id"]
    await keycloak.call("PUT", f"/acme/users/{account}/groups/{await keycloak.find_id('groups')}")

    settings = {f"SYBLINE_OIDC__{key.upper()}": str(value) for key, value in (oidc | {"ca_file": keycloak.ca}).items()}
    with Cluster(tmp_path / "cluster", members=1, settings=STEADY | settings) as cluster:
        await cluster.start_and_wait()
        member, form = cluster[1], {"client_id": "billing", "client_secret": PASSWORD}
        token = await keycloak.fetch_token("acme", grant_type="client_credentials", **form)
        async with sybline.connect(member.address, password=token) as broker:
            await broker.create_queue("invoices")
        arguments += f"--listen 127.0.0.1:{port} --server {member.address} --oidc-ca {keycloak.ca}".split()
        async with chromium("--ignore-certificate-errors") as browser:
            async with listening(port, SYBLINE, *arguments):
                await expect_nothing(await sign_on(browser, console, "bob"))
                cause = "its claim groups has [], and oidc.roles maps ['/platform']"
                await wait_for(lambda: cause in member.log_text(), what="the cause is logged")
                page = await sign_on(browser, console, "ann")
                await expect(page.locator("main")).to_contain_text("oidc:ann")
                await expect_refresh(page, 200)
                await page.evaluate(f"localStorage.setItem('used {console}', Date.now() - 31 * 60_000)")
                await expect(page.locator("form.login")).to_contain_text("not used for 30 minutes")
                await page.reload()
                await expect(page.locator("form.login")).to_be_visible()

            # The provider gives this scope to everybody, and by default it grants nothing.
            scope = {"id": "granting", "name": GRANTING, "protocol": "openid-connect"}
            await keycloak.call("POST", "/acme/client-scopes", scope)
            client = await keycloak.find_id("clients?clientId=sybline-console")
            await keycloak.call("PUT", f"/acme/clients/{client}/optional-client-scopes/granting")
            async with listening(port, SYBLINE, *arguments, "--oidc-scope", GRANTING):
                await expect_nothing(await sign_on(browser, console, "bob"))
                await wait_for(lambda: GRANTING in member.log_text(), what="the scope has arrived")
                page = await sign_on(browser, console, "ann")
                await expect(page.locator("main")).to_contain_text("oidc:ann")
                await expect_refresh(page, 200)
                ann = await keycloak.find_id("users?username=ann")
                await keycloak.call("PUT", f"/acme/users/{ann}", {"enabled": False})
                await expect(page.locator("form.login")).to_contain_text("invalid_grant")
        logs = capfd.readouterr().err + member.log_text()
    assert [each in logs for each in ("sign_on_failed", "eyJ")] == [True, False]
