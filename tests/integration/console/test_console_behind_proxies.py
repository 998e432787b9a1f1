"""The console in Chromium behind a real nginx: the configurations of docs/console.md, and ones that people write."""

import base64
import hashlib
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from playwright.async_api import Page, expect

from tests.integration.clients.nginx import nginx
from tests.support.api_server import CLUSTER_ID, serving_api
from tests.support.browsers import chromium, open_page
from tests.support.certificates import Authority, write_material
from tests.support.console_scene import log_in, serve_console
from tests.support.ports import free_port
from tests.support.repository import ROOT

pytestmark = pytest.mark.integration

HOST = "console.example.com"  # Browsers trust loopback names, which would hide what fails by plain HTTP.
MANUAL = ROOT / "docs" / "console.md"
UPSTREAM = "http://127.0.0.1:8080"
FORWARDED = "proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Proto $scheme;"
# The address that the user types, and the location in nginx.
BY_PLAIN_HTTP = (
    ("/", f"location / {{ proxy_pass {UPSTREAM}; }}"),
    ("/host/", f"location /host/ {{ proxy_pass {UPSTREAM}/; proxy_set_header Host $host; }}"),
    ("/api/forwarded/", f"location /api/forwarded/ {{ proxy_pass {UPSTREAM}; {FORWARDED} }}"),
    ("/kept", f"location /kept {{ proxy_pass {UPSTREAM}; proxy_set_header Host $http_host; }}"),
    ("/stripped", f"location /stripped {{ proxy_pass {UPSTREAM}/; }}"),
)


@asynccontextmanager
async def behind_nginx(directory: Path, servers: str, port: int, *flags: str, is_secure: bool) -> AsyncIterator[Page]:
    """Serve a console behind nginx, and yield an empty page. The cluster has the queue `orders` with one message."""
    async with (
        serving_api() as api,
        api.client() as client,
        serve_console(api, is_secure=is_secure) as console,
        chromium(f"--host-resolver-rules=MAP {HOST} 127.0.0.1", "--no-proxy-server", *flags) as browser,
    ):
        await client.create_queue("orders")
        await client.publish("orders", b"line\r\n" * 5_000)
        with nginx(directory / "nginx", servers.replace(UPSTREAM, console), port):
            yield await open_page(browser, console)


async def log_in_and_open_the_queue(page: Page, address: str) -> None:
    await page.goto(address)
    await expect(page).to_have_title(f"Log in · {CLUSTER_ID} · Sybline")
    await log_in(page)
    await page.get_by_role("link", name="orders").click()
    await page.reload()
    await expect(page).to_have_url(f"{address.rstrip('/')}/queues?name=orders")
    await expect(page.locator("button.body")).to_be_visible()  # It comes from a POST.


async def test_documented_nginx_configurations_work(tmp_path: Path) -> None:
    own_host, location = re.findall(r"```nginx\n(.*?)```", MANUAL.read_text(), re.S)
    under_a_path = re.sub(r"location / {.*?}", location, own_host, flags=re.S)
    authority = Authority()
    files = write_material(tmp_path, authority.issue(hosts=[HOST]), authority)
    ports = free_port(), free_port()
    servers = "".join(
        text.replace("listen 443", f"listen 127.0.0.1:{port}")
        .replace("/etc/nginx/tls.crt", str(files.certificate))
        .replace("/etc/nginx/tls.key", str(files.key))
        for text, port in zip((own_host, under_a_path), ports, strict=True)
    )
    plain = free_port()
    servers += f"server {{ listen 127.0.0.1:{plain}; location / {{ proxy_pass {UPSTREAM}; }} }}"
    # Chromium would cache no file if it merely ignored the errors of a certificate.
    key = x509.load_pem_x509_certificate(files.certificate.read_bytes()).public_key()
    digest = hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
    trust = f"--ignore-certificate-errors-spki-list={base64.b64encode(digest).decode()}"
    async with behind_nginx(tmp_path, servers, plain, trust, is_secure=True) as page:
        await log_in_and_open_the_queue(page, f"https://{HOST}:{ports[0]}/")
        await log_in_and_open_the_queue(page, f"https://{HOST}:{ports[1]}/sybline")
        cookies = await page.context.cookies()
        assert {(each["path"], each["secure"]) for each in cookies} == {("/", True), ("/sybline/", True)}
        for link in await page.locator("#nav li a").all():
            title = await link.inner_text()
            await page.goto(await link.evaluate("(link) => link.href"))
            await expect(page).to_have_title(f"{title} · {CLUSTER_ID} · Sybline")
            await expect(link).to_have_attribute("aria-current", "page")
        await page.get_by_role("button", name="Log out").click()
        await expect(page.get_by_role("heading", level=1)).to_have_text(f"Log in to {CLUSTER_ID}")
        assert [each["path"] for each in await page.context.cookies()] == ["/"]

        await page.goto(f"http://{HOST}:{plain}/")
        await expect(page.get_by_role("alert")).to_contain_text("This page was opened by plain HTTP")
        await expect(page.get_by_label("Password")).to_have_count(0)


async def test_common_proxy_setups_work_over_http_and_reject_cross_origin_writes(tmp_path: Path) -> None:
    port, other = free_port(), free_port()
    servers = f"server {{ listen 127.0.0.1:{port}; {' '.join(location for _, location in BY_PLAIN_HTTP)} }}"
    servers += f"server {{ listen 127.0.0.1:{other}; default_type text/html; return 200 'another site'; }}"
    async with behind_nginx(tmp_path, servers, port, is_secure=False) as page:
        for path, _ in BY_PLAIN_HTTP:
            await log_in_and_open_the_queue(page, f"http://{HOST}:{port}{path}")

        await page.locator("button.body").click()
        await page.get_by_role("button", name="Copy").click()
        await expect(page.get_by_role("button", name="Copied")).to_be_visible()
        await page.evaluate("addEventListener('paste', (e) => { window.pasted = e.clipboardData.getData('text') })")
        await page.keyboard.press("ControlOrMeta+V")
        assert await page.evaluate("window.pasted") == "line\r\n" * 5_000

        # Another port is the same site, so the browser sends the cookie of "/". It is valid wherever Host is passed on.
        await page.goto(f"http://{HOST}:{other}/")
        post = "([url, options]) => fetch(url, { method: 'POST', credentials: 'include', ...options }).catch(() => {})"
        delete, body = f"http://{HOST}:{port}/kept/api/call/Queues/DeleteQueue", '{"name": "orders"}'
        await page.evaluate(post, [delete, {"body": body, "mode": "no-cors"}])
        await page.evaluate(post, [delete, {"body": body, "headers": {"Sybline-Console": f"http://{HOST}:{other}/"}}])
        await page.goto(f"http://{HOST}:{port}/queues?name=orders")
        await expect(page.locator("button.body")).to_be_visible()
