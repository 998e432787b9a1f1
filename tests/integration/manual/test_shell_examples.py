"""Runs the manual's `curl` and `sybline` examples in a shell."""

import re
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

import pytest

from tests.support import needs
from tests.support.cluster import ADMIN_PASSWORD, ROOT, Cluster, Member
from tests.support.pages import session, type_in

pytestmark = pytest.mark.integration

PAGE: Final = "docs/administration.md"
_MESSAGING = 'curl -u "sybline:$SYB_PASSWORD" $SYB/Messaging/'


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[Member]:
    with Cluster(tmp_path / "cluster", members=1) as cluster:
        await cluster.start_and_wait()
        yield cluster[1]


async def test_message_is_published_fetched_and_acked_with_curl(member: Member, tmp_path: Path) -> None:
    if shutil.which("curl") is None:
        needs.missing("no curl in PATH")
    printed = await type_in(session("docs/rest.md", "export SYB="), member, tmp_path)
    assert '"data":"aGVsbG8="' in printed
    assert printed.count("Accepted") == 2, "published, and settled"
    printed = await type_in(
        session("docs/rest.md", "export SYB=").splitlines()[0] + "\n" + session("docs/rest.md", _MESSAGING),
        member,
        tmp_path,
    )
    assert '"group":"customer-7"' in printed
    assert '{"status":true}' in printed, "acked"


async def test_an_administrator_logs_in_and_applies_the_example_file(member: Member, tmp_path: Path) -> None:
    (tmp_path / "shop.txt").write_text("battery staple")
    (tmp_path / "admin.txt").write_text(ADMIN_PASSWORD)
    printed = await type_in(f"sybline login --server {member.address} --password-file admin.txt", member, tmp_path)
    assert "is logged in" in printed
    example = re.search(r"```yaml\n(queues:.*?)```", (ROOT / PAGE).read_text(encoding="utf-8"), flags=re.DOTALL)
    assert example is not None
    (tmp_path / "cluster.yaml").write_text(example[1])
    again = await type_in(
        "sybline definitions apply cluster.yaml; sybline definitions apply cluster.yaml", member, tmp_path
    )
    assert again.endswith("nothing to change\n")
