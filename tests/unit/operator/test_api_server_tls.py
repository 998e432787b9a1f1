"""Both of the operator's connections to the API server, its own and kopf's, follow the kubeconfig's TLS settings."""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import aiohttp
import kopf
import pytest
from kubernetes import client
from kubernetes.config import kube_config

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi, new_client
from sybline_operator.metrics import Metrics
from sybline_operator.process import handlers
from sybline_operator.process.reconcile_queue import ReconcileQueue
from tests.support.certificates import Authority
from tests.support.tls_server import ACCEPTED, KINDS, TlsServer, serving_tls

pytestmark = pytest.mark.slow
type Configure = Callable[..., None]
type Request = Callable[[], Awaitable[None]]


@pytest.fixture
def configure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Configure:
    """Return a function that writes the kubeconfig for a server."""
    path = tmp_path / "kubeconfig"
    for name in ("KUBERNETES_SERVICE_HOST", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("KUBECONFIG", str(path))
    monkeypatch.setattr(kube_config, "KUBE_CONFIG_DEFAULT_LOCATION", str(path))
    monkeypatch.setattr(client.Configuration, "_default", None)  # kopf's login changes it.

    def write(server: TlsServer, cluster: dict[str, object] | None = None, user: dict[str, str] | None = None) -> None:
        cluster = {"server": server.url, "certificate-authority": str(server.files.trusted), **(cluster or {})}
        config = {
            "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": user or {"token": "valid"}}],
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "current-context": "a",
        }
        path.write_text(json.dumps(config))

    return write


async def get(api: KubernetesApi) -> None:
    with suppress(ApiError):
        await asyncio.to_thread(api.get, "v1", "Pod", "here", "a")


async def own_request() -> None:
    await get(KubernetesApi(new_client()))


async def kopf_request() -> None:
    memo = handlers.Memo(ReconcileQueue(lambda *_: None, Metrics()))
    login = await handlers.log_in(memo, logger=logging.getLogger(), settings=kopf.OperatorSettings())
    with suppress(aiohttp.ClientError):
        async with login.aiohttp_session as session, session.get(login.server) as response:
            await response.read()


both = pytest.mark.parametrize("send", [own_request, kopf_request])


@both
@pytest.mark.parametrize("kind", KINDS)
async def test_lax_ca_is_accepted_but_no_invalid_certificate(
    send: Request, kind: str, configure: Configure, tmp_path: Path
) -> None:
    async with serving_tls(tmp_path, *KINDS[kind]()) as server:
        configure(server)
        await send()
    assert server.was_trusted() == (kind in (*ACCEPTED, "intermediate CA"))
    assert all(b"Bearer valid" in each for each in server.requests)


@both
async def test_verification_can_be_turned_off(send: Request, configure: Configure, tmp_path: Path, recwarn) -> None:
    """urllib3 warns of it, which `recwarn` allows."""
    async with serving_tls(tmp_path, *KINDS["wrong CA"]()) as server:
        configure(server, {"insecure-skip-tls-verify": True})
        await send()
    assert server.was_trusted()


@both
async def test_client_certificate_logs_in(send: Request, configure: Configure, tmp_path: Path) -> None:
    async with serving_tls(tmp_path, *KINDS["CA without key usage"](), is_mutual=True) as server:
        configure(
            server, user={"client-certificate": str(server.files.certificate), "client-key": str(server.files.key)}
        )
        await send()
    assert server.was_trusted()


async def test_server_name_of_the_kubeconfig_is_verified(configure: Configure, tmp_path: Path) -> None:
    async with serving_tls(tmp_path, *KINDS["wrong name"]()) as server:
        configure(server, {"tls-server-name": "other.test"})
        await own_request()
    assert server.was_trusted()


async def test_proxy_with_a_lax_ca_is_used(
    configure: Configure, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pair, ca = KINDS["CA without key usage"]()
    async with serving_tls(tmp_path, pair, ca) as proxy, serving_tls(tmp_path, pair, ca) as server:
        configure(server)
        monkeypatch.setenv("HTTPS_PROXY", proxy.url)
        for name in ("NO_PROXY", "no_proxy"):
            monkeypatch.delenv(name, raising=False)
        await own_request()
    assert [each.split()[0] for each in (*proxy.requests, *server.requests)] == [b"CONNECT", b"GET"]


async def test_new_connection_reads_the_ca_again(configure: Configure, tmp_path: Path) -> None:
    pair, ca = KINDS["no key identifiers"]()
    async with serving_tls(tmp_path, pair, Authority()) as server:
        configure(server)
        await get(api := KubernetesApi(new_client()))
        assert not server.was_trusted()
        server.files.trusted.write_bytes(ca.pem)
        await get(api)
    assert server.was_trusted()
