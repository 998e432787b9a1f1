"""A real Prometheus that scrapes real members."""

import asyncio
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

from tests.support import needs
from tests.support.cluster import Cluster, http_get
from tests.support.ports import free_port
from tests.support.waiting import wait_until


@contextmanager
def prometheus(cluster: Cluster, directory: Path, *rules: Path) -> Iterator[str]:
    """Scrape the members with the labels that a PodMonitor gives them, and yield the URL for queries."""
    program = shutil.which("prometheus") or needs.missing("no prometheus in PATH")
    targets = [
        {
            "targets": [f"127.0.0.1:{cluster[member].http_port}"],
            "labels": {"namespace": "shop", "sybline_io_cluster": "orders", "pod": f"orders-{member - 1}"},
        }
        for member in cluster.members
    ]
    job = {"job_name": "sybline", "scrape_interval": "1s", "static_configs": targets}
    settings = {"global": {"evaluation_interval": "1s"}, "rule_files": list(map(str, rules)), "scrape_configs": [job]}
    (directory / "prometheus.yaml").write_text(json.dumps(settings))
    address = f"127.0.0.1:{free_port()}"
    options = ["--config.file=prometheus.yaml", f"--web.listen-address={address}", "--storage.tsdb.path=tsdb"]
    with subprocess.Popen([program, *options], cwd=directory) as server:
        try:
            yield f"http://{address}/api/v1/query"
        finally:
            server.kill()


async def expect(url: str, query: str, values: list[int]) -> None:
    """Wait until a query has this result."""

    async def has_them() -> bool:
        status, text = await asyncio.to_thread(http_get, f"{url}?{urlencode({'query': query})}", None)
        return status == 200 and [int(each["value"][1]) for each in json.loads(text)["data"]["result"]] == values

    await wait_until(has_them, what=f"{query} is {values}", poll_s=0.2)
