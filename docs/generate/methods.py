"""The methods and routes of the API reference, from the proto files and the REST routes."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import yaml

from docs.generate.markdown import Link, format_table
from sybline.rest.by_path import PATH_ROUTES
from sybline.rest.calls import SERVICES
from sybline.rest.original import CHANGES

_ORIGINAL: Final = "Messages"
_ORIGINAL_ROUTES: Final = {
    "Login": "`POST /login`",  # These three are not among CHANGES.
    "GetMessages": "`GET /queue/fetch`",
    "IsLeaderNode": "`GET /info/isLeader`",
    **{route.call: f"`{route.method} {route.path}`" for route in CHANGES},
}


def describe_short_routes() -> Iterator[str]:
    """Yield the table of the routes that name an object in their path."""
    rows = ((f"`{route.method} {route.path}`", f"`{route.call.replace('.', '/')}`") for route in PATH_ROUTES)
    yield format_table(("Route", "Method"), rows)


def describe_methods() -> Iterator[str]:
    """Yield a section for each service, with the commands that methods.yaml gives for its methods."""
    commands = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text(encoding="utf-8"))
    for name in dict.fromkeys((*commands, *SERVICES)):
        service = SERVICES[name]
        beside = _ORIGINAL_ROUTES if name == _ORIGINAL else commands[name]
        rows = [(methods.split(", "), text) for methods, text in beside.items()]
        named = {method for methods, _ in rows for method in methods}
        if others := [method.name for method in service.methods if method.name not in named]:
            rows.append((others, "none"))
        yield f"### {name}"
        yield f"[`{service.full_name}`](../../proto/{service.file.name}), `/api/v1/{name}/`"
        yield format_table(
            ("Method", "Route of the original Sybline" if name == _ORIGINAL else "Command"),
            ((", ".join(f"`{method}`" for method in methods), Link(text)) for methods, text in rows),
        )
