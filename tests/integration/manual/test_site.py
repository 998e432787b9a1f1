"""The built manual."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT

pytestmark = [pytest.mark.integration, pytest.mark.slow]
BUILD_S = 300


@pytest.mark.timeout(2 * BUILD_S)
def test_site_has_no_page_for_contributors_and_no_dead_link(tmp_path: Path) -> None:
    """Even a strict build accepts a link to an excluded page."""
    subprocess.run([sys.executable, "-m", "mkdocs", "build", "-qd", tmp_path], cwd=ROOT, check=True, timeout=BUILD_S)
    assert [name for name in ("adr", "internals") if (tmp_path / name).exists()] == []
    links = {
        (page, target)
        for page in tmp_path.rglob("*.html")
        for target in re.findall(r'<a [^>]*href="(?!/)([\w./-]+)["#]', page.read_text(encoding="utf-8"))
    }
    assert links
    assert [(page.name, target) for page, target in links if not (page.parent / target).exists()] == []
    assert "(<code>docs/internals/testing.md</code>)" in (tmp_path / "stability.html").read_text(encoding="utf-8")
