"""The operator's probes and metrics, and their documentation."""

import re

import aiohttp
import pytest

from sybline_operator.metrics import Metrics
from sybline_operator.process.probes import serve
from tests.support.operator_specs import KEY, operator_metrics
from tests.support.ports import free_port, has_ipv6


async def fetch(port: int, path: str, *, host: str = "127.0.0.1") -> tuple[int, str]:
    async with aiohttp.ClientSession() as session, session.get(f"http://{host}:{port}{path}") as answer:
        return answer.status, await answer.text()


@pytest.mark.parametrize(("ready", "status"), [(True, 200), (False, 503)])
async def test_readyz_follows_operator_readiness_while_livez_and_metrics_always_return_200(
    ready: bool, status: int
) -> None:
    async with serve("127.0.0.1:0", Metrics(), lambda: {"ready": ready, "acts": True}) as port:
        assert await fetch(port, "/livez") == (200, "ok\n")
        code, text = await fetch(port, "/readyz")
        assert code == status
        assert '"acts": true' in text
        code, text = await fetch(port, "/metrics")
        assert code == 200
        assert "sybline_operator_build_info" in text


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
async def test_probes_listen_on_ipv4_and_ipv6_by_default() -> None:
    async with serve(f":{free_port()}", Metrics(), lambda: {"ready": True}) as port:
        for host in ("127.0.0.1", "[::1]"):
            assert await fetch(port, "/livez", host=host) == (200, "ok\n")


def test_condition_and_certificate_metrics_exist_until_the_cluster_is_deleted() -> None:
    metrics = operator_metrics()
    text = metrics.render().decode()
    where = 'cluster="orders"'
    assert re.search(rf'cluster_condition{{{where},condition="Available",.*}} 1\.0', text)
    assert re.search(rf'cluster_condition{{{where},condition="Degraded",.*}} 0\.0', text)
    assert re.search(r"not_after_seconds{.*kind=\"certificate\".*} 1\.7672256e\+09", text)
    assert 'kind="ca"' not in text
    assert 'api_requests_total{code="none",verb="get"} 1.0' in text
    metrics.clusters.forget(KEY)
    assert "cluster_condition{" not in metrics.render().decode()
