"""The OpenAPI description of the original Sybline's routes."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from sybline.rest.openapi import DEFAULT_RESPONSE, describe_body, describe_message
from sybline.rest.original import CHANGES
from sybline.v1 import mq_pb2

_TEXT: Final = {"type": "string"}
_TEXTS: Final = {"type": "array", "items": _TEXT}


def _object_schema(**fields: Any) -> dict[str, Any]:
    return {"type": "object", "properties": fields, "required": list(fields), "additionalProperties": False}


def _array_schema(item: Any) -> dict[str, Any]:
    return {"type": "array", "items": item}


_ROLES: Final = _object_schema(Roles=_array_schema(_object_schema(name=_TEXT, raw=_TEXT)))
_READS: Final[Mapping[str, Any]] = {  # GET routes and their response schemas.
    "/queue/fetch": _array_schema(
        _object_schema(id={"type": "string", "format": "uuid"}, data={"type": "string", "format": "byte"})
    ),
    "/info/isLeader": _object_schema(isLeader={"type": "boolean"}),
    "/info/routing": _object_schema(keys=_TEXTS),
    "/info/routing/{key}": _object_schema(queues=_TEXTS),
    "/info/queues": _array_schema(_object_schema(name=_TEXT)),
    "/info/all": _array_schema(_object_schema(key=_TEXT, queues=_TEXTS)),
    "/info/accounts": _object_schema(accounts=_TEXTS),
    "/info/roles": _ROLES,
    "/info/accounts/roles/{username}": _ROLES,
}
_QUERIES: Final = {
    "/queue/fetch": (
        {"name": "queue", "in": "query", "required": True, "schema": {"type": "string", "minLength": 1}},
        {"name": "amount", "in": "query", "schema": {"type": "integer", "minimum": 1, "maximum": (1 << 32) - 1}},
    )
}


def describe_original_routes(prefix: str, schemas: dict[str, Any]) -> dict[str, Any]:
    """Return the OpenAPI paths, and add the schemas that they refer to."""
    paths: dict[str, Any] = {}
    for change in CHANGES:
        in_path = re.findall(r"{(\w+)}", change.path)
        body = describe_message(change.message.DESCRIPTOR, schemas) if change.takes is None else change.takes
        paths.setdefault(prefix + change.path, {})[change.method.lower()] = {
            **_describe_operation(change.method, change.path),
            **({} if in_path else describe_body(body, is_required=change.call != "LogOut")),
            "responses": {
                str(change.status): _describe_response(change.text, "text/plain", _TEXT),
                "default": DEFAULT_RESPONSE,
            },
        }
    for path, response in _READS.items():
        paths.setdefault(prefix + path, {})["get"] = {
            **_describe_operation("GET", path),
            "responses": {
                "200": _describe_response("Success", "application/json", response),
                "default": DEFAULT_RESPONSE,
            },
        }
    paths[f"{prefix}/info/isLeader"]["get"]["security"] = []
    paths[f"{prefix}/login"] = {
        "post": {
            **_describe_operation("POST", "/login"),
            **describe_body(describe_message(mq_pb2.Credentials.DESCRIPTOR, schemas), is_required=True),
            "security": [],
            "responses": {
                "200": _describe_response("Success", "application/json", _object_schema(token=_TEXT)),
                "default": DEFAULT_RESPONSE,
            },
        },
        "get": {
            **_describe_operation("GET", "/login"),
            "responses": {
                "200": _describe_response("The token is valid", "text/plain", _TEXT),
                "default": DEFAULT_RESPONSE,
            },
        },
    }
    return paths


def _describe_operation(method: str, path: str) -> dict[str, Any]:
    return {
        "operationId": f"original.{method} {path}",
        "tags": ["routes of the original"],
        "parameters": [*_path_parameters(path), *_QUERIES.get(path, ())],
    }


def _path_parameters(path: str) -> Iterator[dict[str, Any]]:
    for name in re.findall(r"{(\w+)}", path):
        yield {"name": name, "in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}


def _describe_response(text: str, kind: str, schema: Any) -> dict[str, Any]:
    return {"description": text, "content": {kind: {"schema": schema}}}
