"""The manual is complete. tests/integration/test_reading_order.py runs its examples."""

import re
from pathlib import Path
from typing import Final

import pytest

from docs.hooks.permission_table import list_rows
from sybline.state_machine.permissions.actions import OPERATIONS, Action
from tests.support import releases
from tests.support.repository import tracked

DOCS: Final = Path(__file__).resolve().parents[1] / "docs"


def test_every_permission_action_is_documented() -> None:
    page = str(list(list_rows())) + (DOCS / "reference/permissions.md").read_text(encoding="utf-8")
    assert [action for action in Action if f"`{action}`" not in page or action not in OPERATIONS] == []


def test_generated_permission_table_matches_rabbitmq_docs() -> None:
    rows = {title: rest for title, *rest in list_rows()}
    assert rows["Bind"][1] == "`write` on `QUEUE`, and `read` on `EXCHANGE`"
    assert rows["Change policies"][1:] == ["", "`administrator` or `policymaker`"]
    assert all(map(any, rows.values()))


def list_anchors(page: Path) -> set[str]:
    """Return the fragments that a link to a page can have, or nothing if the page is missing. "" is its top."""
    if not page.exists():
        return set()
    text = re.sub(r"^ *```.*?^ *```", "", page.read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^##+ (.*)", text, re.MULTILINE)
    slugs = (re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)
    return {"", *slugs, *re.findall(r'<a id="(.*?)">', text)}


@pytest.mark.slow
def test_links_into_the_manual_of_the_last_release_still_work() -> None:
    """Installed programs and alerts have such links. A moved section leaves `<a id>` and a link in its old page."""
    released = releases.installed(releases.LATEST).source / "docs"
    pages = [page.relative_to(released) for page in released.rglob("*.md")]
    lost = [
        f"{page}#{anchor}"
        for page in pages
        if page.parts[0] not in ("adr", "internals")
        for anchor in list_anchors(released / page) - list_anchors(DOCS / page)
    ]
    assert pages != []
    assert sorted(lost) == []


def test_error_texts_alerts_and_examples_name_sections_that_exist() -> None:
    named = {
        link
        for path in tracked("broker/*.py", "operator/*.py", "charts/*.yaml", "examples/*.yaml")
        for link in re.findall(r"\bdocs/([\w/.-]+\.md)#?([\w-]*)", path.read_text(encoding="utf-8"))
    }
    assert any(anchor for _, anchor in named)
    assert sorted((page, anchor) for page, anchor in named if anchor not in list_anchors(DOCS / page)) == []
