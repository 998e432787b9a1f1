"""An MkDocs hook for links to files outside docs/. They work in the repository; the site shows their path instead."""

import posixpath
import re
from typing import Any, Final

_LINK: Final = re.compile(r"\[([^\[\]]+)\]\((\.\./[^)#\s]+)[^)]*\)")


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    """Replace each link that leaves docs/ by its text and the path in the repository."""

    def replace(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page.file.src_uri), link[2]))
        if path.startswith("docs/"):
            return link[0]
        return link[1] if link[1].strip("`") in path else f"{link[1]} (`{path}`)"

    return _LINK.sub(replace, markdown)
