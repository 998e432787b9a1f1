"""Writes the generated parts of the manual: `make references`. They are committed, so the repository shows them.

Such a part stands between `<!-- generated: NAME -->` and `<!-- end of generated -->`. The rest of a page is kept.
"""

import re
from pathlib import Path
from typing import Final

from docs.generate.markdown import DOCS
from docs.generate.redirects import format_redirects, place_anchors, read_redirects
from docs.generate.references import REFERENCES

_PART: Final = re.compile(r"<!-- generated: ([\w-]+) -->\n.*?<!-- end of generated -->\n", re.DOTALL)


def list_stale_pages() -> dict[Path, str]:
    """Return the pages whose generated parts are not current, each with the text that it must have."""
    redirects = read_redirects()
    stale = {}
    for page in sorted({*DOCS.glob("*.md"), *DOCS.glob("*/*.md")}):
        present = page.read_text(encoding="utf-8")
        if (wanted := _generate(page, present, redirects.get(page, {}))) != present:
            stale[page] = wanted
    return stale


def _generate(page: Path, present: str, targets: dict[str, str]) -> str:
    if "" in targets:
        return f"# This page has moved\n\n{_mark('redirects', format_redirects(page, targets))}"
    text = _PART.sub(lambda part: _mark(part[1], "\n\n".join(REFERENCES[part[1]]())), present)
    return place_anchors(page, text, targets)


def _mark(name: str, text: str) -> str:
    return f"<!-- generated: {name} -->\n\n{text}\n\n<!-- end of generated -->\n"


if __name__ == "__main__":
    for path, wanted_text in list_stale_pages().items():
        path.write_text(wanted_text, encoding="utf-8")
