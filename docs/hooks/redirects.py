"""An MkDocs hook that sends a browser from former pages and anchors to their targets."""

import json
import posixpath
from pathlib import Path
from typing import Any, Final

import yaml

_TABLE: Final = yaml.safe_load((Path(__file__).parents[1] / "generate/redirects.yaml").read_text(encoding="utf-8"))
_MOVED: Final = [page for page, targets in _TABLE.items() if "" in targets]
_SCRIPT: Final = """\
<script>{ const map = new Map(%s), to = map.get(location.hash.slice(1)) ?? map.get("")
if (to) location.replace(to) }</script>"""
_PAGE: Final = (
    '<!doctype html><meta charset="utf-8"><title>Moved</title>{script}<a href="{to}">This page has moved.</a>'
)


def on_files(files: Any, **_: object) -> None:
    """Keep the files that stand in for moved pages in the repository out of the site and its search."""
    for file in filter(None, map(files.get_file_from_path, _MOVED)):
        files.remove(file)


def on_page_content(html: str, page: Any, **_: object) -> str:
    """Add the script to a page from which a section has moved."""
    targets = _list_targets(page.file.src_uri)
    return html + _format_script(targets) if targets else html


def on_post_build(config: Any) -> None:
    """Write a redirect in the place of each page that has moved as a whole."""
    for page in _MOVED:
        targets = _list_targets(page)
        text = _PAGE.format(script=_format_script(targets), to=targets[""])
        Path(config.site_dir, _to_html(page)).write_text(text, encoding="utf-8")


def _list_targets(page: str) -> dict[str, str]:
    folder = posixpath.dirname(page) or "."
    return {anchor: posixpath.relpath(_to_html(target), folder) for anchor, target in _TABLE.get(page, {}).items()}


def _format_script(targets: dict[str, str]) -> str:
    return _SCRIPT % json.dumps(list(targets.items()))


def _to_html(link: str) -> str:
    return link.replace("README.md", "index.md").replace(".md", ".html")
