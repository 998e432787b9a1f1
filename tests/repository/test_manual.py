"""The manual is complete. tests/integration/manual/test_reading_order.py runs its examples."""

import re
from pathlib import Path

import pytest

from docs.generate.markdown import DOCS, list_headings
from docs.generate.pages import list_stale_pages
from docs.generate.permission_table import list_rows
from docs.generate.redirects import read_redirects
from sybline.state_machine.permissions.actions import OPERATIONS, Action
from tests.support import releases
from tests.support.repository import tracked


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
    text = page.read_text(encoding="utf-8")
    return {"", *list_headings(text), *re.findall(r'<a id="(.*?)">', text)}


def test_generated_parts_of_the_manual_are_current() -> None:
    assert [str(page) for page in list_stale_pages()] == [], "run `make references`, and commit these pages"


def test_no_redirect_hides_a_section() -> None:
    for page, targets in read_redirects().items():
        assert targets.keys() & list_headings(page.read_text(encoding="utf-8")).keys() == set(), page


def test_links_between_pages_lead_to_sections_and_not_to_redirects() -> None:
    texts = {page: page.read_text(encoding="utf-8") for page in tracked("*.md")}
    sections = {page: {"", *list_headings(text)} for page, text in texts.items()}
    sections |= {page: set() for page, targets in read_redirects().items() if "" in targets}
    broken = [
        (str(page), name, anchor)
        for page, text in texts.items()
        for name, anchor in re.findall(r"\]\((?=[^)])([\w./-]+\.md)?(?:#([\w-]+))?\)", text)
        if anchor not in sections.get((page.parent / name).resolve() if name else page, ())
    ]
    assert broken == []


@pytest.mark.slow
def test_links_into_the_manual_of_the_last_release_still_work() -> None:
    """Installed programs and alerts have such links. A moved section needs a line in docs/generate/redirects.yaml."""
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
