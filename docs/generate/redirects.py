"""Keeps the links of earlier releases working, in the repository and on the site, by the table in redirects.yaml."""

import os
from collections import defaultdict
from pathlib import Path
from typing import Final

import yaml

from docs.generate.markdown import DOCS, list_headings, read_title

TABLE: Final = Path(__file__).with_suffix(".yaml")


def read_redirects() -> dict[Path, dict[str, str]]:
    """Return for each page its former anchors with their targets. The anchor "" means that the whole page is gone."""
    table = yaml.safe_load(TABLE.read_text(encoding="utf-8"))
    return {DOCS / page: anchors for page, anchors in table.items()}


def format_redirects(page: Path, targets: dict[str, str]) -> str:
    """Return the paragraph at the end of a page at which its former anchors arrive."""
    anchors: defaultdict[str, str] = defaultdict(str)
    for anchor, target in targets.items():
        anchors[target] += f'<a id="{anchor}"></a>' if anchor else ""
    return "Moved:\n" + ",\n".join(ids + _format_link(page, target) for target, ids in anchors.items()) + "."


def _format_link(page: Path, target: str) -> str:
    name, _, anchor = target.partition("#")
    titles = {"": read_title(DOCS / name), **list_headings((DOCS / name).read_text(encoding="utf-8"))}
    if anchor not in titles:
        raise LookupError(f"{TABLE} leads to {target}, which is no section")
    return f"[{titles[anchor]}]({os.path.relpath(DOCS / name, page.parent)}{'#' if anchor else ''}{anchor})"
