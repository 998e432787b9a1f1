"""The manual is complete. tests/integration/test_reading_order.py runs its examples."""

from pathlib import Path
from typing import Final

from docs.hooks.permission_table import list_rows
from sybline.state_machine.permissions.actions import OPERATIONS, Action

DOCS: Final = Path(__file__).resolve().parents[1] / "docs"


def test_every_permission_action_is_documented() -> None:
    page = str(list(list_rows())) + (DOCS / "permissions.md").read_text(encoding="utf-8")
    assert [action for action in Action if f"`{action}`" not in page or action not in OPERATIONS] == []


def test_generated_permission_table_matches_rabbitmq_docs() -> None:
    rows = {title: rest for title, *rest in list_rows()}
    assert rows["Bind"][1] == "`write` on `QUEUE`, and `read` on `EXCHANGE`"
    assert rows["Change policies"][1:] == ["", "`administrator` or `policymaker`"]
    assert all(map(any, rows.values()))
