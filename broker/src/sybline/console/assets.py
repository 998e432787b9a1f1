"""The console's static files. Their URLs contain a content digest, so a browser fetches them once per release."""

import gzip
import hashlib
import json
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response

from sybline.queue_options import FEATURE_FIELDS, LIMITS
from sybline.queue_options.combinations import RETENTION_OPTIONS
from sybline.queue_options.flow_keys import (
    FLOW_KEYS,
)
from sybline.state_machine.declared import policy_keys

_STATIC: Final = Path(__file__).parent / "static"
_TYPES: Final = {".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
_FOREVER: Final = "max-age=31536000, immutable"


class Assets:
    """The console's static files, held in memory."""

    def __init__(self) -> None:
        self._files = {path.name: path.read_bytes() for path in sorted(_STATIC.iterdir()) if path.suffix in _TYPES}
        self._files["queue_fields.js"] = _render_queue_fields_js().encode()
        self._folder = f"assets-{hashlib.sha256(b''.join(self._files.values())).hexdigest()[:12]}"
        self._index = (_STATIC / "index.html").read_text().replace('"assets/', f'"{self._folder}/')

    def index(self) -> Response:
        """Return index.html, which all pages share."""
        return HTMLResponse(self._index)

    async def serve(self, request: Request) -> Response:
        """Serve a static file. It is cacheable only if the URL has this release's content digest."""
        name = request.path_params["name"]
        if (content := self._files.get(name)) is None:
            raise HTTPException(404, "there is no such file")
        headers = {"cache-control": _FOREVER} if request.url.path == f"/{self._folder}/{name}" else {}
        if "gzip" in request.headers.get("accept-encoding", ""):
            content, headers = _compress(content), {**headers, "content-encoding": "gzip", "vary": "Accept-Encoding"}
        return Response(content, headers=headers, media_type=_TYPES[Path(name).suffix])


@cache
def _compress(content: bytes) -> bytes:
    return gzip.compress(content, mtime=0)


def _render_queue_fields_js() -> str:
    """Return the tables of queue options and of policies as a JavaScript module."""
    limit_keys = ("name", "key", "flag", "setting", "label", "help", "unit", "minimum", "maximum")
    tables = {
        "LIMITS": [{name: getattr(each, name) for name in limit_keys} for each in LIMITS],
        "POLICY": [
            {name: value for name, value in asdict(each).items() if name != "since"}
            | {"kind": type(each).__name__, "flag": each.flag, "help": each.help}
            for each in FEATURE_FIELDS
        ],
        "APPLY_TO": list(policy_keys.APPLY_TO),
        "POLICY_KEYS": [
            *policy_keys.QUEUE_KEYS,
            policy_keys.CONSUMER_TIMEOUT,
            policy_keys.ALTERNATE,
            policy_keys.MAX_AGE,
            *FLOW_KEYS,
        ],
        "RETENTION": RETENTION_OPTIONS,
    }
    return "".join(f"export const {name} = {json.dumps(table)};\n" for name, table in tables.items())
