"""Serves `/api/v1/try`, a static page that reads `openapi.json` and can call any method."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from starlette.requests import Request
from starlette.responses import FileResponse, Response
from starlette.routing import Route

_STATIC: Final = Path(__file__).parent / "static"
_FILES: Final = {"/try": "index.html", "/try.js": "try.js", "/try.css": "try.css"}
_HEADERS: Final = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "x-content-type-options": "nosniff",
    "cache-control": "no-cache",  # The next request may reach a member of another release.
}


def page_routes() -> Iterator[Route]:
    """Yield the routes of the page and its files."""
    for path, name in _FILES.items():
        yield Route(path, partial(_serve_static_file, name), methods=["GET"])


async def _serve_static_file(name: str, _: Request) -> Response:
    return FileResponse(_STATIC / name, headers=_HEADERS)
