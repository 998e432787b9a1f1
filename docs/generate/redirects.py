"""Keeps the links of earlier releases working, in the repository and on the site, by the table in redirects.yaml."""

import os
import re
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
    """Return the text of a page that has moved as a whole."""
    anchors: defaultdict[str, str] = defaultdict(str)
    for anchor, target in targets.items():
        anchors[target] += f'<a id="{anchor}"></a>' if anchor else ""
    return "Moved:\n" + ",\n".join(ids + _format_link(page, target) for target, ids in anchors.items()) + "."


def place_anchors(page: Path, text: str, targets: dict[str, str]) -> str:
    """Return a page with each of its former anchors, invisibly, before the link that leads to its target.

    The site goes on to the target by itself (docs/hooks/redirects.py), which a repository's host cannot do.
    """
    for anchor in targets:
        text = text.replace(f'<a id="{anchor}"></a>', "")
    for anchor, target in targets.items():
        at = _find_place(page, text, target)
        text = f'{text[:at]}<a id="{anchor}"></a>{text[at:]}'
    return text


def _find_place(page: Path, text: str, target: str) -> int:
    name, _, anchor = target.partition("#")
    title, path = _read_target_title(target), re.escape(os.path.relpath(DOCS / name, page.parent))
    if DOCS / name == page:  # The first paragraph of that section.
        patterns = [rf"^#+ {re.escape(title)}\n(?:```.*?```|[^`]|`(?!``))*?^()(?=[\w\[<]|\*\*|`[^`])"]
    else:
        last = rf"#(?!.*\({path}#)"  # A guide ends with its most general link to the reference.
        patterns = [rf"()\[[^][]+\]\({path}{ending}" for ending in (rf"#{anchor}\)", r"\)", last)]
    for pattern in patterns:
        if found := re.search(pattern, text, re.MULTILINE | re.DOTALL):
            return found.start(1)
    raise LookupError(f"{page} needs a link to {target}, because one of its sections has moved there")


def _format_link(page: Path, target: str) -> str:
    return f"[{_read_target_title(target)}]({os.path.relpath(DOCS / target, page.parent)})"


def _read_target_title(target: str) -> str:
    name, _, anchor = target.partition("#")
    titles = {"": read_title(DOCS / name), **list_headings((DOCS / name).read_text(encoding="utf-8"))}
    if anchor not in titles:
        raise LookupError(f"{TABLE} leads to {target}, which is no section")
    return titles[anchor]
