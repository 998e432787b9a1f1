"""An MkDocs hook that sends a browser from a page's former anchors to their targets."""

import json
import posixpath
from pathlib import Path
from typing import Any, Final

import yaml

_TABLE: Final = yaml.safe_load((Path(__file__).parents[1] / "generate/redirects.yaml").read_text(encoding="utf-8"))
_SCRIPT: Final = "<script>{ const to = new Map(%s).get(location.hash.slice(1)); if (to) location.replace(to) }</script>"


def on_page_content(html: str, page: Any, **_: object) -> str:
    """Add the script to a page from which something has moved."""
    folder = posixpath.dirname(page.file.src_uri) or "."
    targets = [
        (anchor, posixpath.relpath(target.replace("README.md", "index.md").replace(".md", ".html"), folder))
        for anchor, target in _TABLE.get(page.file.src_uri, {}).items()
    ]
    return html + _SCRIPT % json.dumps(targets) if targets else html
