"""npm's oidc-provider, with RabbitMQ's Java client and with the console in Chromium: `make test SUITE=logins`."""

import asyncio
import base64
import contextlib
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from playwright.async_api import expect

import sybline
from sybline.auth.https import HttpsClient
from tests.interop.amqp_suites.programs import building
from tests.support.browsers import chromium, open_page
from tests.support.certificates import Authority, write_material
from tests.support.cluster import ADMIN_PASSWORD, STEADY, SYBLINE, Cluster
from tests.support.issuer import ALL_SCOPES
from tests.support.ports import free_port
from tests.support.processes import listens
from tests.support.waiting import wait_for, wait_until


@contextlib.asynccontextmanager
async def listening(port: int, *command: object) -> AsyncIterator[None]:
    with subprocess.Popen(list(map(str, command))) as process:
        try:
            await wait_for(lambda: listens(port), what=f"{command[:2]} listens")
            yield
        finally:
            process.kill()


class Scene:
    """A member, and the provider that it trusts. The provider is down at first."""

    def __init__(self, directory: Path) -> None:
        authority = Authority()
        self.ca = write_material(directory / "tls", authority.issue(identity=""), authority).ca
        self._port, self.console_port = free_port(), free_port()
        # Two host names make two sites, as cookies see it.
        self.issuer, self.console = f"https://127.0.0.1:{self._port}", f"http://localhost:{self.console_port}/mq/"
        oidc = {"ISSUER": self.issuer, "AUDIENCE": "sybline", "CA_FILE": str(self.ca), "ROLES": "ops=ROOT"}
        settings = {f"SYBLINE_OIDC__{key}": value for key, value in (oidc | {"SCOPE_PERMISSIONS": "true"}).items()}
        self.cluster = Cluster(directory / "cluster", members=1, amqp=True, settings=STEADY | settings)

    def provider(self) -> contextlib.AbstractAsyncContextManager[None]:
        return listening(
            self._port, *building.node("provider.js"), self._port, self.ca.parent, self.console, ALL_SCOPES
        )

    async def fetch_token(self) -> str:
        form, client = (
            {"grant_type": "client_credentials", "scope": ALL_SCOPES},
            base64.b64encode(b"long:secret").decode(),
        )
        found = await HttpsClient(self.ca).request(f"{self.issuer}/token", authorization=f"Basic {client}", form=form)
        return str(found["access_token"])

    async def accepts(self, secret: str) -> bool:
        try:
            async with sybline.connect(self.cluster[1].address, password=secret):
                return True
        except sybline.AuthenticationError:
            return False


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[Scene]:
    made = Scene(tmp_path)
    with made.cluster:
        await made.cluster.start_and_wait()
        yield made


async def test_oidc_logins_survive_a_provider_outage_and_a_signing_key_rotation(scene: Scene) -> None:
    status = [SYBLINE, "members", "status", "--server", scene.cluster[1].address]
    assert "cannot refresh the keys" in subprocess.check_output(status, env={"SYB_PASSWORD": ADMIN_PASSWORD}, text=True)
    async with scene.provider():
        first, unused = await scene.fetch_token(), await scene.fetch_token()
        assert await scene.accepts(first)
    assert await scene.accepts(unused)
    async with scene.provider():
        rotated = await scene.fetch_token()
        await wait_until(lambda: scene.accepts(rotated), what="the new key is known", poll_s=0.5)
        assert not await scene.accepts(first)


async def test_rabbitmqs_java_client_renews_its_token(scene: Scene) -> None:
    command = building.java("TokenRenewal", str(scene.cluster[1].amqp_port), f"{scene.issuer}/token", ALL_SCOPES)
    async with scene.provider():
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=120)
    assert "ready 30" in done.stdout, done.stdout + done.stderr


async def test_console_single_sign_on_session_lasts_until_logout(scene: Scene, tmp_path: Path) -> None:
    (secret := tmp_path / "secret").write_text("se:cr+et\n")
    flags = f"--listen 127.0.0.1:{scene.console_port} --server {scene.cluster[1].address} --oidc-issuer {scene.issuer}"
    flags += f" --oidc-client-id console --oidc-client-secret-file {secret} --oidc-ca {scene.ca}"
    async with (
        listening(scene.console_port, SYBLINE, "console", *flags.split()),
        chromium("--ignore-certificate-errors") as browser,
    ):
        page = await open_page(browser, scene.console)
        sign_on, alert = page.get_by_role("button", name="Use single sign-on"), page.get_by_role("alert")
        await page.goto("?code=stolen&state=other")
        await expect(alert).to_contain_text("was not started in this browser")
        await sign_on.click()
        await expect(alert).to_contain_text("Connection refused")
        async with scene.provider():
            await page.goto("users")
            await sign_on.click()
            await page.get_by_role("button", name="I am Ann").click()
            await expect(page.locator("main")).to_contain_text("oidc:ann")
            assert (page.url, await page.evaluate("document.cookie")) == (f"{scene.console}users", "")
            for _ in range(2):
                async with page.expect_response("**/sso-refresh") as refreshed:
                    pass
                assert await (await refreshed.value).json() == {"is_logged_in": True}
            await page.get_by_role("button", name="Log out").first.click()
            await expect(sign_on).to_be_visible()
            await page.reload()
            await expect(sign_on).to_be_visible()
