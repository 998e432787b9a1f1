"""Writes the generated parts of the manual: `make references`. They are committed, so the repository shows them.

Such a part stands between `<!-- generated: NAME -->` and `<!-- end of generated -->`. The rest of a page is kept.
"""

import re
from pathlib import Path
from typing import Final

from docs.generate.markdown import DOCS
from docs.generate.references import REFERENCES

_PART: Final = re.compile(r"<!-- generated: ([\w-]+) -->\n.*?<!-- end of generated -->\n", re.DOTALL)


def list_stale_pages() -> dict[Path, str]:
    """Return the pages whose generated parts are not current, each with the text that it must have."""
    stale = {}
    for page in sorted({*DOCS.glob("*.md"), *DOCS.glob("*/*.md")}):
        present = page.read_text(encoding="utf-8")
        if (wanted := _PART.sub(_generate, present)) != present:
            stale[page] = wanted
    return stale


def _generate(part: re.Match[str]) -> str:
    text = "\n\n".join(REFERENCES[part[1]]())
    return f"<!-- generated: {part[1]} -->\n\n{text}\n\n<!-- end of generated -->\n"


if __name__ == "__main__":
    for path, wanted_text in list_stale_pages().items():
        path.write_text(wanted_text, encoding="utf-8")
