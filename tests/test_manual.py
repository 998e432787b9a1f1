"""The manual is complete. tests/integration/test_reading_order.py runs its examples."""

from pathlib import Path
from typing import Final

from docs.hooks.permission_table import list_rows
from sybline.state_machine.permissions.actions import OPERATIONS, Action

DOCS: Final = Path(__file__).resolve().parents[1] / "docs"
MODEL_PAGES: Final = ("queues.md", "publishing.md", "routing.md", "consuming.md", "dead-letters.md")
PAGES_WITHOUT_PYTHON: Final = ("virtual-hosts.md", "policies.md")
FEATURE_PAGES: Final = (
    "ttl.md",
    "delayed-messages.md",
    "retries.md",
    "overflow.md",
    "priorities.md",
    "ordering.md",
    "temporary-queues.md",
    "request-reply.md",
)


def test_each_feature_page_has_a_file_of_example_tests() -> None:
    tested = {path.stem.removeprefix("test_").replace("_", "-") for path in (DOCS.parent / "tests/features").iterdir()}
    pages = MODEL_PAGES + FEATURE_PAGES + PAGES_WITHOUT_PYTHON
    assert [page for page in pages if page.removesuffix(".md") not in tested] == []


def test_every_action_is_explained() -> None:
    page = str(list(list_rows())) + (DOCS / "permissions.md").read_text(encoding="utf-8")
    assert [action for action in Action if f"`{action}`" not in page or action not in OPERATIONS] == []


def test_the_generated_table_of_permissions_has_what_rabbitmq_documents() -> None:
    rows = {title: rest for title, *rest in list_rows()}
    assert rows["Bind"][1] == "`write` on `QUEUE`, and `read` on `EXCHANGE`"
    assert rows["Change policies"][1:] == ["", "`administrator` or `policymaker`"]
    assert all(map(any, rows.values()))
