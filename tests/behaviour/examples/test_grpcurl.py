"""Runs the manual's grpcurl examples in a shell, as part of `make test SUITE=examples`."""

import shutil
from pathlib import Path

import pytest

from tests.support import needs
from tests.support.cluster import Cluster
from tests.support.pages import session, type_in

pytestmark = pytest.mark.integration


async def test_a_message_is_published_and_queues_are_listed_with_grpcurl(tmp_path: Path) -> None:
    if shutil.which("grpcurl") is None:
        needs.missing("no grpcurl in PATH")
    with Cluster(tmp_path / "cluster", members=1) as cluster:
        await cluster.start_and_wait()
        lines = (
            "export SYB_PASSWORD=$(cat dev_data/admin-password)",
            "sybline queues create orders --server localhost:2221",
            session("docs/clients.md", "grpcurl -plaintext localhost:2221 list"),
        )
        printed = await type_in("\n".join(lines), cluster[1], tmp_path)
    assert "sybline.v1.Queues\n" in printed
    assert '"status": true' in printed
    assert '"ready": "1"' in printed
