"""The console's HTTP responses, tested without a browser."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from typing import Any

import pytest

from sybline.client.connections.access import Access
from sybline.client.job_views import queues as job_queues
from sybline.console.app import Console
from sybline.console.gateway import Gateway
from sybline.console.single_sign_on import SignOnOptions
from tests.support.api_server import CLUSTER_ID, serving_api
from tests.support.cluster import ADMIN
from tests.support.console_requests import LOGIN, ask, log_in
from tests.support.manual_clock import ManualClock
from tests.support.python_client import connect


@pytest.fixture
async def gateway() -> AsyncIterator[Gateway]:
    async with serving_api() as api:
        opened = Gateway(Access((api.address,), "", ""))
        yield opened
        await opened.close()


@pytest.fixture
def app(gateway: Gateway) -> Any:
    return Console(gateway, ManualClock(), is_secure=False).build_app()


async def test_consoles_on_different_ports_have_separate_logins(gateway: Gateway) -> None:
    app = Console(gateway, ManualClock(), is_secure=False).build_app()
    cookies = [await log_in(app, f"localhost:{port}") for port in (8080, 8081)]
    assert [cookie.key for cookie in cookies] == ["sybline-8080", "sybline-8081"]


async def test_cookie_is_http_only_and_same_site(app: Any) -> None:
    cookie = await log_in(app, "console.example")
    assert cookie.key == "sybline"
    assert (cookie["httponly"], cookie["samesite"], cookie["path"], cookie["domain"]) == (True, "strict", "/", "")


@pytest.mark.parametrize("path", ["/api/login", "/api/logout", "/api/call/Queues/ListQueues"])
async def test_cross_origin_writes_are_rejected(gateway: Gateway, path: str) -> None:
    app = Console(gateway, ManualClock(), is_secure=False).build_app()
    for foreign in ({"origin": "http://other.example"}, {"origin": "null"}, {"sec-fetch-site": "cross-site"}):
        assert (await ask(app, path, LOGIN, **foreign))[0] == 403, foreign
    own = {"origin": "http://console.example", "sec-fetch-site": "same-origin"}
    assert (await ask(app, path, LOGIN if path == "/api/login" else {}, **own))[0] != 403


async def test_every_response_has_a_strict_content_security_policy(gateway: Gateway) -> None:
    app = Console(gateway, ManualClock(), is_secure=False).build_app()
    for method, path in (("GET", "/"), ("GET", "/assets/main.js"), ("GET", "/assets/none"), ("POST", "/api/logout")):
        policy = (await ask(app, path, {}, method=method)).headers["content-security-policy"]
        assert policy.startswith("default-src 'none'; script-src 'self'; "), path
        assert "unsafe" not in policy


async def test_only_assets_with_the_current_hash_in_their_url_are_cached_as_immutable(app: Any) -> None:
    index = await ask(app, "/queues", {}, method="GET")
    [script] = re.findall(r"assets-\w+/main.js", index.body.decode())
    assert index.headers["cache-control"] == "no-cache"
    for path, is_kept in ((f"/prefix/{script}", True), (f"/assets-{'0' * 12}/main.js", False)):
        response = await ask(app, path, {}, method="GET")
        assert (response.status, "immutable" in response.headers["cache-control"]) == (200, is_kept)


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "https://public.example:8443", "sec-fetch-site": "same-origin"},
        {"origin": "http://public.example:81", "x-forwarded-host": "public.example:81, inner.example"},
        {"origin": "http://public.example", "sybline-console": "http://public.example/sybline/"},
    ],
)
async def test_login_works_behind_a_proxy_that_rewrites_the_host_header(app: Any, headers: dict[str, str]) -> None:
    assert (await ask(app, "/api/login", LOGIN, host="127.0.0.1:8080", **headers)).status == 200


@pytest.mark.parametrize(
    ("headers", "named"),
    [
        ({"origin": "http://public.example"}, "Origin is 'http://public.example', but Host is 'console.example'"),
        ({"origin": "null"}, "X-Forwarded-Host is missing"),
        ({"origin": "http://a.example", "sybline-console": "http://a.example.com/"}, "Origin"),
        ({"origin": "http://a", "sybline-console": "http://a/", "sec-fetch-site": "same-site"}, "Sec-Fetch-Site"),
    ],
)
async def test_cross_site_rejection_names_the_offending_request_headers(
    app: Any, headers: dict[str, str], named: str
) -> None:
    response = await ask(app, "/api/login", LOGIN, **headers)
    assert response.status == 403
    assert named in json.loads(response.body)["message"]


@pytest.mark.parametrize("header", [{"x-forwarded-proto": "https"}, {"sybline-console": "https://public.example/"}])
async def test_the_cookie_is_secure_whenever_the_browser_uses_https(app: Any, header: dict[str, str]) -> None:
    cookie = await log_in(app, "console.example", **header)
    assert (cookie.key, cookie["secure"]) == ("__Host-sybline", True)


@pytest.mark.parametrize(("host", "status"), [("console.example", 400), ("localhost:8080", 200), ("[::1]:80", 200)])
async def test_with_https_a_login_by_plain_http_works_only_on_loopback(
    gateway: Gateway, host: str, status: int
) -> None:
    app = Console(gateway, ManualClock(), is_secure=True).build_app()
    for headers in ({}, {"origin": f"http://{host}", "sybline-console": f"http://{host}/"}):
        response = await ask(app, "/api/login", LOGIN, host=host, **headers)
        assert (response.status, b"--no-https" in response.body) == (status, status == 400)
        assert "secure" not in response.headers.get("set-cookie", "").lower(), "Safari drops that even on loopback"


async def test_single_sign_on_by_plain_http_is_rejected_too(gateway: Gateway) -> None:
    app = Console(gateway, ManualClock(), is_secure=True, sign_on=SignOnOptions("https://127.0.0.1:1", "c")).build_app()
    for route in ("begin", "finish", "refresh"):
        assert json.loads((await ask(app, f"/api/sso-{route}", b"")).body)["reason"] == "HTTPS_REQUIRED"


@pytest.mark.parametrize(("name", "shown"), [("", CLUSTER_ID), ("Production", "Production")])
async def test_cluster_name_is_shown_with_and_without_a_session(gateway: Gateway, name: str, shown: str) -> None:
    app = Console(gateway, ManualClock(), is_secure=False, name=name).build_app()
    for cookie in ("", "sybline=expired", "sybline=ä", f"sybline={(await log_in(app, 'console.example')).value}"):
        assert json.loads((await ask(app, "/api/me", {}, method="GET", cookie=cookie)).body)["cluster"] == shown


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/api/login", b'{"user": "a", "user": "b", "password": "c"}', 400),
        ("/api/login", {**LOGIN, "remember": True}, 400),
        ("/api/login", {"user": ADMIN, "password": 123}, 400),
        ("/api/login", b"", 400),
        ("/api/login", b'{"user": [' + b"{}," * 500_000 + b"{}]}", 400),
        ("/api/login?user=a", LOGIN, 400),
        ("/api/call/Queues/PurgeQueue?ids=7", {"name": "q", "all": True}, 400),
        ("/api/call/Queues/PurgeQueue", b"not even parsed" * 10_000, 401),
        ("/api/me", {}, 405),
    ],
    ids=lambda value: str(value)[:30],
)
async def test_malformed_or_unauthenticated_api_requests_get_a_json_error(
    app: Any, path: str, body: object, status: int
) -> None:
    response = await ask(app, path, body)
    assert response.status == status
    assert json.loads(response.body)["message"]


@pytest.mark.parametrize("base", ["http://a:port/", "http://a/x;Domain=b/", "http://[/", "nothing"])
async def test_a_malformed_base_url_is_rejected(app: Any, base: str) -> None:
    assert (await ask(app, "/api/login", LOGIN, **{"sybline-console": base})).status == 400


async def test_open_pages_leave_scans_to_other_programs(monkeypatch: pytest.MonkeyPatch) -> None:
    async def note_overlap(*values: Any) -> Any:
        async with scans:
            overlaps.append(scans.locked())
            return await count_retries(*values)

    count_retries, scans, overlaps = job_queues.count_retries, asyncio.Semaphore(2), list[bool]()
    monkeypatch.setattr(job_queues, "count_retries", note_overlap)
    async with serving_api() as api, connect(api) as broker:
        await broker.create_queue("pay")
        await broker.publish("pay", b"job")
        gateway = Gateway(Access((api.address,), "", ""))
        app = Console(gateway, ManualClock(), is_secure=False).build_app()
        cookie = (await log_in(app, "console.example")).OutputString([])
        polls = (ask(app, "/api/retries?name=pay", b"", method="GET", cookie=cookie) for _ in range(20))
        responses = await asyncio.gather(*polls)
        await gateway.close()
    assert all(json.loads(each.body)["is_complete"] for each in responses)
    assert overlaps == [False] * 20
