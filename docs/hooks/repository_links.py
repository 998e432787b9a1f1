"""An MkDocs hook for links that leave the site. They work in the repository; the site shows their path instead."""

import posixpath
import re
from typing import Any, Final

_LINK: Final = re.compile(r"\[([^\[\]]+)\]\(([\w./-]+)(?:#[^)]*)?\)")
_FOR_CONTRIBUTORS: Final = ("docs/adr/", "docs/internals/")  # mkdocs.yml excludes these.


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    """Replace each link that leaves the site by its text and the path in the repository."""

    def replace(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page.file.src_uri), link[2]))
        if path.startswith("docs/") and not path.startswith(_FOR_CONTRIBUTORS):
            return link[0]
        return link[1] if link[1].strip("`") == path else f"{link[1]} (`{path}`)"

    return _LINK.sub(replace, markdown)
